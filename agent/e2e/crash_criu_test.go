package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/fault"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// programRun is a run of CRIU or runc during a migration. It starts right after a failpoint.
type programRun struct {
	program  string
	startsAt injection
	scenario scenario
	name     string
}

// programRuns lists the programs that can be killed. Where possible, a later failpoint aborts the migration to save
// time.
func programRuns() map[string]programRun {
	offline := scenario{name: "offline", mode: cluster.ModeOffline}
	lost := scenarios()[len(scenarios())-1]
	at := func(role, point string) injection { return injection{role, point, 1, fault.Hold} }
	return map[string]programRun{
		"dump": {
			"criu", at("source", "source.dump"),
			scenario{name: "dump", injections: []injection{{"source", "source.images", 1, fault.Fail}}},
			"criu, dumping",
		},
		"restore": {
			"criu", at("target", "target.restore"),
			scenario{name: "restore", injections: []injection{{"target", "target.held", 1, fault.Fail}}},
			"criu, restoring",
		},
		"create":       {"runc", at("target", "runc.creating"), offline, "runc create after an offline move"},
		"start":        {"runc", at("target", "runc.starting"), offline, "runc start after an offline move"},
		"create again": {"runc", at("source", "runc.creating"), lost, "runc create after the memory was lost"},
		"start again":  {"runc", at("source", "runc.starting"), lost, "runc start after the memory was lost"},
	}
}

// timedKill kills or stalls a program after it has done a fraction of its work.
type timedKill struct {
	programRun
	fraction float64
	stall    bool
}

func (s timedKill) String() string {
	how := "killed"
	if s.stall {
		how = "stalled"
	}
	return fmt.Sprintf("%s, %s at %.1f %%", s.name, how, 100*s.fraction)
}

// signal kills or stalls a process.
func (s timedKill) signal(pid int) error {
	p, err := os.FindProcess(pid)
	if err != nil {
		return err
	}
	if !s.stall {
		return p.Kill()
	}
	time.AfterFunc(fault.StallTime, func() { _ = p.Signal(unix.SIGCONT) })
	return p.Signal(unix.SIGSTOP)
}

// timedKills spreads n kills evenly over a program's run time.
func timedKills(w programRun, n int) (all []timedKill) {
	for i := range n {
		all = append(all, timedKill{programRun: w, fraction: (float64(i) + 0.5) / float64(n)})
	}
	return all
}

// TestCRIUIsKilledDuringDump kills CRIU at many moments of a dump. The container must resume on the source, with or
// without its connection, or be restarted from disk and report that. Exactly one copy runs.
func TestCRIUIsKilledDuringDump(t *testing.T) {
	testenv.NeedLong(t)
	runKillCampaign(t, "dump", timedKills(programRuns()["dump"], 200))
}

// TestProgramsAreKilledAtWork does the same to a restoring CRIU and to runc. It also stalls each program for a while.
func TestProgramsAreKilledAtWork(t *testing.T) {
	testenv.NeedLong(t)
	var all []timedKill
	for _, name := range []string{"restore", "create", "start", "create again", "start again"} {
		all = append(all, timedKills(programRuns()[name], 20)...)
	}
	for _, w := range programRuns() {
		for _, s := range timedKills(w, 5) {
			s.stall = true
			all = append(all, s)
		}
	}
	runKillCampaign(t, "work", all)
}

func runKillCampaign(t *testing.T, name string, all []timedKill) {
	campaign[timedKill]{
		name:    name,
		lab:     func(t *testing.T, name string) *crashLab { return newCrashLab(t, name, 3) },
		runCase: (*crashLab).killProgram,
	}.run(t, all)
}

// maxTries limits the migrations that may pass before a kill hits its program.
const maxTries = 20

// killProgram kills a program while it works. Attempts that come too late refine the estimate of its run time.
func (c *crashLab) killProgram(s timedKill) (outcome string) {
	c.t.Helper()
	for range maxTries {
		killed := 0
		if killed, outcome = c.tryKillProgram(s); killed > 0 {
			return outcome
		}
	}
	c.t.Fatalf("%s: the program was not running at that moment in any of %d migrations", s, maxTries)
	return ""
}

func (c *crashLab) tryKillProgram(s timedKill) (killed int, outcome string) {
	c.t.Helper()
	hostOf := c.assignRoles()
	c.detector.reset()
	defer c.disarm()
	for _, h := range s.scenario.injections {
		c.arm(hostOf, h)
	}
	c.arm(hostOf, s.startsAt)
	op := make(chan string, 1)
	go func() { op <- c.startMigration(hostOf, s.scenario.mode) }()
	cs := crashCase{scenario: s.scenario, injection: s.startsAt}
	if s.scenario.dead {
		c.killWhileFrozen(hostOf, cs)
	}
	reached := c.awaitPoint(hostOf, cs, op)
	c.release(hostOf, s.startsAt)
	if reached {
		killed = c.killAt(hostOf[s.startsAt.role], s)
	}
	return killed, c.waitForOutcome(s.String(), longStableTime)
}

// programStartTimeout is how long a program may take to start.
const programStartTimeout = 2 * time.Second

// killAt waits until a host's program runs and has done its fraction of the work, and then kills it.
func (c *crashLab) killAt(host string, s timedKill) (killed int) {
	usual, known := c.runTime[s.name] // the first run is only measured
	var started time.Time
	for waited := time.Now(); started.IsZero() || time.Since(started) < recoveryTimeout; time.Sleep(time.Millisecond) {
		pids := c.programPIDs(host, s.program, s.startsAt.role == "source")
		switch {
		case len(pids) == 0 && started.IsZero():
			if time.Since(waited) > programStartTimeout {
				return 0
			}
			continue
		case len(pids) == 0:
			// always shorten the estimate, or kills near the end never hit
			if c.runTime[s.name] = time.Since(started); known {
				c.runTime[s.name] = min((2*usual+time.Since(started))/3, usual*19/20)
			}
			return 0
		case started.IsZero():
			started = time.Now()
		}
		if known && time.Since(started) >= time.Duration(s.fraction*float64(usual)) {
			for _, pid := range pids {
				if s.signal(pid) == nil {
					killed++
				}
			}
			return killed
		}
	}
	return 0
}

// programPIDs returns the pids of a host's processes with that name, as seen from the test. With working, it omits
// the CRIU processes that wait for their request.
func (k *kit) programPIDs(host, program string, working bool) (pids []int) {
	k.t.Helper()
	init := k.hostInitPID(host)
	space, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/pid", init))
	if err != nil {
		return nil // the host is off
	}
	for _, pid := range k.processes(host) {
		dir := filepath.Join("/proc", pid)
		if name, err := os.ReadFile(filepath.Join(dir, "comm")); err != nil || string(name) != program+"\n" {
			continue
		}
		if in, _ := os.Readlink(filepath.Join(dir, "ns/pid")); in != space {
			continue // belongs to another host
		}
		if program == "criu" && working && !hasOpen(dir, "dump.log", "restore.log") {
			continue
		}
		if pid, err := strconv.Atoi(filepath.Base(dir)); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}

// hasOpen reports whether the process with a directory in /proc has a file with one of the names open.
func hasOpen(dir string, names ...string) bool {
	fds, _ := filepath.Glob(filepath.Join(dir, "fd", "*"))
	return slices.ContainsFunc(fds, func(fd string) bool {
		target, _ := os.Readlink(fd)
		return slices.Contains(names, filepath.Base(target))
	})
}

// processes returns the pids of a host's processes outside of its containers.
func (k *kit) processes(host string) []string {
	k.t.Helper()
	for _, pattern := range []string{
		"/sys/fs/cgroup/pids/vzlab-%s/%s/cgroup.procs", "/sys/fs/cgroup/vzlab-%s/%s/cgroup.procs",
	} {
		if b, err := os.ReadFile(fmt.Sprintf(pattern, k.lab.Name(), host)); err == nil {
			return strings.Fields(string(b))
		}
	}
	k.t.Fatalf("the processes of %s cannot be listed", host)
	return nil
}
