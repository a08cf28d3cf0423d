package e2e

import (
	"bufio"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// cost is the work of all agents for one command. Unlike its time, it does not depend on the machine's load.
type cost struct {
	programs int // that the agents start themselves
	commits  int // entries of the raft log
	flushes  int // calls of fsync, fdatasync and syncfs, except those for the raft log and the usage meter
}

func (c cost) least(other cost) cost {
	return cost{min(c.programs, other.programs), min(c.commits, other.commits), min(c.flushes, other.flushes)}
}

// costs is the committed table. A change that raises a figure must change it here, and say why in its commit.
var costs = []struct {
	command string
	most    cost
}{
	{"start c", cost{3, 6, 1}},
	{"exec c -- true", cost{1, 1, 0}},
	{"snapshot create c s", cost{0, 5, 19}},
	{"migrate c host2", cost{5, 13, 33}},
}

// Periodic work of the agents only adds to a count, so the lowest of a few runs is the command's own.
func TestCostsOfCommands(t *testing.T) {
	testenv.NeedPrograms(t, "strace")
	k := ownLab(t, "costs", 2)
	k.run("keeper", "busybox", "--host", "host2") // it brings the template there
	k.vz("stop", "--force", "keeper")
	lowest := map[string]cost{}
	var raised []string
	for range 10 {
		k.vz("run", "c", "--template", "busybox", "--host", "host1", "--ram", "64M", "--disk", "64M")
		k.vz("stop", "--force", "c")
		raised = nil
		for _, row := range costs {
			got, calls := k.costOf(row.command)
			t.Logf("%s: %+v", row.command, got)
			if had, ok := lowest[row.command]; ok {
				got = got.least(had)
			}
			lowest[row.command] = got
			if got.least(row.most) != got {
				raised = append(raised, fmt.Sprintf("%s costs %+v, not %+v:\n%s", row.command, got, row.most, calls))
			}
			if strings.HasPrefix(row.command, "snapshot") {
				k.vz("snapshot", "rm", "-y", "c", "s")
			}
		}
		if raised == nil {
			return
		}
		k.vz("destroy", "-y", "-f", "--now", "c")
	}
	t.Error(strings.Join(raised, "\n"))
}

// costOf runs a command. It also returns the system calls that it has counted.
func (k *kit) costOf(command string) (c cost, calls string) {
	before := k.quietIndex()
	stop := k.traceAgents()
	k.vz(strings.Fields(command)...)
	c.commits = k.quietIndex() - before
	for line := range strings.Lines(stop()) {
		switch {
		case strings.Contains(line, "execve("):
			c.programs++
		case flushCall.MatchString(line) && !periodicFlush.MatchString(line):
			c.flushes++
		default:
			continue
		}
		calls += line
	}
	return c, calls
}

var (
	flushCall     = regexp.MustCompile(`(sync|syncfs)\(`)
	periodicFlush = regexp.MustCompile(`/raft|meter\.json|/var/lib/vzcluster>`) // the last is the meter's directory
)

// quietIndex returns the raft index once it has stopped rising. The event and the usage of a command follow its answer.
func (k *kit) quietIndex() (index int) {
	const quiet = 400 * time.Millisecond
	var changed time.Time
	k.waitFor("a quiet raft log", recoveryTimeout, func() error {
		if now := k.raftIndex(); now != index {
			index, changed = now, time.Now()
		}
		if time.Since(changed) < quiet {
			return fmt.Errorf("it has just reached %d", index)
		}
		return nil
	})
	return index
}

func (k *kit) raftIndex() int {
	out, _ := k.on("host1", "curl -sS --noproxy '*' --unix-socket /run/vzcluster/agent.sock "+
		"http://localhost/metrics | sed -n 's/^[a-z_]*raft_commit_index.* //p'")
	index, err := strconv.Atoi(strings.TrimSpace(out))
	k.must(err)
	return index
}

// traceAgents records the calls that a cost counts, until stop returns them. It leaves the programs of an agent alone,
// because CRIU needs ptrace itself.
func (k *kit) traceAgents() (stop func() string) {
	file := filepath.Join(k.t.TempDir(), "calls")
	strace := exec.CommandContext(k.t.Context(), "strace", "-f", "-b", "execve", "-y", "-tt", "-o", file,
		"-e", "trace=execve,fsync,fdatasync,syncfs", "-e", "signal=none")
	for _, host := range k.lab.Hosts() {
		pid, err := k.lab.AgentPID(host)
		k.must(err)
		strace.Args = append(strace.Args, "-p", strconv.Itoa(pid))
	}
	messages, err := strace.StderrPipe()
	k.must(err)
	k.must(strace.Start())
	lines := bufio.NewScanner(messages)
	for range k.lab.Hosts() {
		if !lines.Scan() || !strings.Contains(lines.Text(), "attached") {
			k.t.Fatalf("strace has not attached: %s", lines.Text())
		}
	}
	return func() string {
		k.must(strace.Process.Kill()) // the kernel then detaches all threads; every line is flushed
		_ = strace.Wait()             // it ends by that signal
		return k.readFile(file)
	}
}
