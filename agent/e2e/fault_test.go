package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// faultSubject is a container that migrates while something is killed.
type faultSubject struct {
	*kit
	id     int
	name   string
	client *counter
	addr   string
	// fragile allows the connection to be lost, but not the memory. A CRIU that dies in a dump leaves sockets in a
	// state in which their first use breaks the connection.
	fragile bool
}

func (k *kit) newFaultSubject(name string) *faultSubject {
	k.t.Helper()
	c := k.run(name, "busybox")
	k.serve(c, "serve :"+port+" /var/log/counter")
	f := &faultSubject{kit: k, id: c.ID, name: name, addr: address(c) + ":" + port}
	f.client = k.count(f.addr)
	return f
}

// migrateWithFault starts a migration, calls inject, and waits until the cluster has recovered.
func (f *faultSubject) migrateWithFault(what string, inject func(source, target string, ended <-chan struct{})) {
	f.t.Helper()
	before := f.show(f.name)
	to := f.otherHost(before.Host)
	asked := f.otherHost(before.Host, to) // its agent may be killed too; its reply does not matter
	cmd := f.command(f.t.Context(), asked, "migrate", f.name, to)
	if err := cmd.Start(); err != nil {
		f.t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { _ = cmd.Wait(); close(ended) }()
	inject(before.Host, to, ended)
	injected := time.Now()
	f.waitForOutcome(what, before.Restarted)
	f.t.Logf("%s: recovered after %.1f s", what, time.Since(injected).Seconds())
	select {
	case <-ended:
	case <-time.After(recoveryTimeout):
		f.t.Errorf("%s: the command does not exit", what)
		_ = cmd.Process.Kill()
		<-ended
	}
}

// waitForOutcome waits for the only acceptable outcome of a fault. Exactly one copy runs, on the recorded host. It has
// continued or is reported as restarted. No other host has anything of it.
func (f *faultSubject) waitForOutcome(what string, restarted int) {
	f.t.Helper()
	var stable time.Time // healthy since then
	var from int64
	f.waitFor(what+": exactly one copy", recoveryTimeout, func() error {
		if err := f.checkSettled(); err != nil {
			stable = time.Time{}
			return err
		}
		if f.show(f.name).Restarted > restarted {
			return nil
		}
		if stable.IsZero() {
			stable, from = time.Now(), f.client.latest().Last
		}
		switch healthy, now := time.Since(stable), f.client.latest().Last; {
		case f.client.broken() && f.fragile && healthy > 3*longStableTime:
			return nil
		case f.client.broken():
			return errors.New("the connection is broken, and no restart is reported")
		case healthy < longStableTime || now <= from:
			return fmt.Errorf("healthy for %s; the counter went from %d to %d", healthy, from, now)
		}
		return nil
	})
	switch c := f.show(f.name); {
	case c.Restarted > restarted:
		f.t.Logf("%s: %s", what, c.Detail)
		f.serveCounter(c)
		f.client.abandon()
		f.client = f.count(f.addr)
	case f.client.broken():
		last := f.client.latest().Last
		f.client.abandon()
		f.client = f.count(f.addr)
		first := f.client.latest().First
		f.t.Logf("%s: the connection was lost after %d, the next one starts with %d", what, last, first)
		if first != last+1 && first != last+2 { // one reply may have been in flight
			f.t.Errorf("%s: the memory was lost too", what)
		}
	}
}

// longStableTime is like stableTime, for faults whose effect is delayed: the code that a killed CRIU leaves in a
// process may crash it a little later.
const longStableTime = time.Second

// checkSettled returns an error unless the container and all hosts are in a clean state.
func (f *faultSubject) checkSettled() error {
	r := f.at(f.otherHost(), nil, "show", f.name, "-o", "json")
	var c api.Container
	if err := json.Unmarshal([]byte(r.stdout), &c); err != nil || r.code != 0 {
		return fmt.Errorf("show failed: %v", r)
	}
	if copies := f.copies(f.id); len(copies) != 1 || copies[0] != c.Host {
		return fmt.Errorf("the container belongs to %s and runs on %v", c.Host, copies)
	}
	if c.State != cluster.Running || c.Operation != "" {
		return fmt.Errorf("the state is %s, operation %q", c.State, c.Operation)
	}
	for _, h := range f.lab.Hosts() {
		left := f.leftovers(h, f.id)
		if h == c.Host {
			left = f.leftMigrations(h)
		}
		if len(left) > 0 {
			return fmt.Errorf("%s, owned by %s, has left on %s: %s", f.name, c.Host, h, strings.Join(left, ", "))
		}
	}
	if left := f.strayCRIUs(); len(left) > 0 {
		return fmt.Errorf("CRIU or a half-restored process still runs: %v", left)
	}
	return f.checkReservations()
}

// strayCRIUs returns the lab's processes that are named criu. A half-restored process still has that name.
func (f *faultSubject) strayCRIUs() (pids []string) {
	f.t.Helper()
	all, err := filepath.Glob("/proc/[0-9]*/comm")
	if err != nil {
		f.t.Fatal(err)
	}
	for _, path := range all {
		if name, err := os.ReadFile(path); err != nil || string(name) != "criu\n" {
			continue
		}
		dir := filepath.Dir(path)
		if groups, err := os.ReadFile(filepath.Join(dir, "cgroup")); err == nil &&
			strings.Contains(string(groups), "/vzlab-"+f.lab.Name()+"/") {
			pids = append(pids, filepath.Base(dir))
		}
	}
	return pids
}

// rounds returns how often each fault is injected, each time at a different moment.
func rounds() int { return sized(1, 3) }

// seededRandom returns the random source for a test's faults.
func seededRandom(t *testing.T) *rand.Rand {
	t.Helper()
	return rand.New(rand.NewPCG(testenv.Seed(t), 0))
}

// measureMigration returns how long a migration takes without a fault.
func (f *faultSubject) measureMigration() time.Duration {
	return time.Duration(f.migrate(f.name).TotalMS * float64(time.Millisecond))
}

func TestAgentsAreKilledDuringMigration(t *testing.T) {
	k := ownLab(t, "kill", 3)
	f, random := k.newFaultSubject("wounded"), seededRandom(t)
	usual := f.measureMigration()
	for round := range rounds() {
		for _, victim := range []string{"source", "target", "leader", "both"} {
			after := time.Duration(random.Int64N(int64(usual)))
			what := fmt.Sprintf("round %d, %s killed after %s of usually %s", round, victim,
				after.Round(time.Millisecond), usual.Round(time.Millisecond))
			leader := k.leader()
			f.migrateWithFault(what, func(source, target string, _ <-chan struct{}) {
				victims := map[string][]string{
					"source": {source}, "target": {target}, "leader": {leader}, "both": {source, target},
				}[victim]
				<-time.After(after)
				for _, h := range victims {
					if err := k.lab.Kill(t.Context(), h, false); err != nil {
						t.Fatal(err)
					}
				}
			})
		}
	}
	f.client.stop()
}

func TestCRIUIsKilledDuringMigration(t *testing.T) {
	k := ownLab(t, "criu", 3)
	f, random := k.newFaultSubject("wounded"), seededRandom(t)
	f.measureMigration()
	for round := range rounds() {
		for _, side := range []string{"source", "target"} {
			after := time.Duration(random.Int64N(int64(80 * time.Millisecond)))
			what := fmt.Sprintf("round %d, criu of the %s killed %s after its start", round, side,
				after.Round(time.Millisecond))
			f.fragile = side == "source"
			f.migrateWithFault(what, func(source, target string, ended <-chan struct{}) {
				host := map[string]string{"source": source, "target": target}[side]
				if n := k.killCRIU(host, after, ended); n == 0 {
					t.Logf("%s: CRIU had already exited", what)
				}
			})
		}
	}
	f.client.stop()
}

// killCRIU waits until CRIU works on a container on the host, waits for after, and kills it.
func (k *kit) killCRIU(host string, after time.Duration, ended <-chan struct{}) (killed int) {
	for len(k.programPIDs(host, "criu", true)) == 0 {
		select {
		case <-ended:
			return 0
		case <-time.After(time.Millisecond):
		}
	}
	<-time.After(after)
	for _, pid := range k.programPIDs(host, "criu", true) {
		if unix.Kill(pid, unix.SIGKILL) == nil {
			killed++
		}
	}
	return killed
}
