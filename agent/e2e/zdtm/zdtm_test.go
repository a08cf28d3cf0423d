package zdtm

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

const (
	exitRefused = 7

	containersAtOnce = 2
	// The programs of "transition" keep a core busy, so fewer of them share a container.
	staticBatch, transitionBatch = 40, 5
)

// mode is an operation that the programs go through.
type mode struct {
	name, title string
	migrate     []string // the flags of migrate; nil: suspend and resume
	onlyMarked  string   // empty: all programs
}

var modes = []mode{
	{name: "migration", title: "Live migration", migrate: []string{}},
	{name: "post-copy", title: "Post-copy migration", migrate: []string{"--mode", "post-copy"}, onlyMarked: memory},
	{name: "suspend", title: "Suspend and resume"},
}

// choose returns the programs of a mode, with the results that they must have in it.
func (m mode) choose(table []program) (programs []program) {
	for _, p := range table {
		if p.result == leftOut || m.onlyMarked != "" && !p.has(m.onlyMarked) {
			continue
		}
		if m.migrate == nil && p.has(sharedKernel) {
			p.result, p.reason = passed, ""
		}
		programs = append(programs, p)
	}
	return programs
}

func TestZDTM(t *testing.T) {
	testenv.NeedLong(t)
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, append(tools, "make", "gcc")...)
	testenv.Reset()
	table := readTable(t)
	s := unpackSuite(t)
	s.checkTable(t, table)
	only := testenv.Only(t)
	table = slices.DeleteFunc(table, func(p program) bool { return p.result == leftOut || !only.MatchString(p.name) })
	if len(table) == 0 {
		t.Skipf("no program matches %s", only)
	}

	root := s.rootDirectory(t, table)
	bed := startTestbed(t)
	if said, code := bed.run(t, "template", "import", "zdtm", root); code != 0 {
		t.Fatal(said)
	}
	for _, m := range modes {
		t.Run(m.name, func(t *testing.T) {
			c := &campaign{t: t, bed: bed, mode: m, slots: make(chan bool, containersAtOnce), counts: map[result]int{}}
			for _, batch := range batches(m.choose(table)) {
				c.schedule(batch)
			}
			c.pending.Wait()
			for _, r := range slices.Sorted(maps.Keys(c.counts)) {
				t.Logf("%s: %d", r, c.counts[r])
			}
		})
	}
}

// batches divides programs among containers.
func batches(programs []program) (all [][]program) {
	var static, transition []program
	for _, p := range programs {
		switch {
		case p.result == refused || p.has(alone):
			all = append(all, []program{p})
		case path.Dir(p.name) == "transition":
			transition = append(transition, p)
		default:
			static = append(static, p)
		}
	}
	all = slices.AppendSeq(all, slices.Chunk(static, staticBatch))
	return slices.AppendSeq(all, slices.Chunk(transition, transitionBatch))
}

// testbed is a lab with two hosts.
type testbed struct {
	lab        *lab.Lab
	binary     string
	containers atomic.Int32
}

func startTestbed(t *testing.T) *testbed {
	dir, err := os.MkdirTemp("/var/tmp", "vzcluster-zdtm-") // each host has its own /tmp
	testenv.Must(t, err)
	t.Cleanup(func() { testenv.Must(t, os.RemoveAll(dir)) })
	testenv.Must(t, os.Chmod(dir, 0o755))
	bed := &testbed{binary: filepath.Join(dir, "vzcluster")}
	t.Setenv("CGO_ENABLED", "0")
	output(t, "go", "build", "-buildvcs=false", "-ldflags=-w", "-o", bed.binary, testenv.Path("cmd/vzcluster"))
	bed.lab, err = lab.Up(t.Context(), lab.Options{
		Name: fmt.Sprint("zdtm", os.Getpid()), Hosts: 2, Binary: bed.binary, CPUs: 8, RAM: 8 << 30, Disk: 100 << 30,
	})
	testenv.Must(t, err)
	t.Cleanup(func() { testenv.Must(t, bed.lab.Down(context.Background())) })
	return bed
}

// run returns the output and the exit code of a vzcluster command.
func (b *testbed) run(t *testing.T, args ...string) (said string, code int) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, b.binary, args...)
	cmd.Env = append(os.Environ(), "VZCLUSTER_HOST="+b.lab.Endpoint("host1"))
	out, err := cmd.CombinedOutput()
	if err != nil {
		out = fmt.Appendf(out, "(vzcluster %s: %v)", args[0], err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// campaign takes programs through one mode.
type campaign struct {
	t       *testing.T
	bed     *testbed
	mode    mode
	slots   chan bool
	pending sync.WaitGroup

	mu     sync.Mutex
	counts map[result]int // guarded by mu
}

// outcome is the result of one program, with the output that explains it.
type outcome struct {
	result result
	said   string
}

// schedule runs a batch. The programs with an unexpected result run again in smaller batches, until each is alone.
func (c *campaign) schedule(batch []program) {
	c.pending.Go(func() {
		c.slots <- true
		outcomes := c.try(batch)
		<-c.slots

		var suspects []program
		for _, p := range batch {
			o := outcomes[p.name]
			if o.result == different && p.result == harmless {
				o.result = harmless
			}
			expected := p.expects(o)
			if !expected && len(batch) > 1 {
				suspects = append(suspects, p)
				continue
			}
			if !expected {
				c.t.Errorf("%s: got %s, want %s %s\n%s", p.name, o.result, p.result, p.reason, o.said)
			}
			c.mu.Lock()
			c.counts[o.result]++
			c.mu.Unlock()
		}
		if suspects != nil {
			c.narrow(suspects, outcomes)
		}
	})
}

// narrow divides programs into smaller batches. A program that is named in its own error runs alone at once.
func (c *campaign) narrow(suspects []program, outcomes map[string]outcome) {
	var unnamed []program
	for _, p := range suspects {
		o := outcomes[p.name]
		process := fmt.Sprintf(" %.15s:", path.Base(p.name))
		if o.result == different || o.result == notStarted || strings.Contains(o.said, process) {
			c.t.Logf("%s runs again alone after the result %q: %s", p.name, o.result, o.said)
			c.schedule([]program{p})
		} else {
			unnamed = append(unnamed, p)
		}
	}
	if unnamed == nil {
		return
	}
	size := len(unnamed)
	if size == len(suspects) {
		size = (size + 2) / 3
		o := outcomes[unnamed[0].name]
		c.t.Logf("%d programs from %s on are divided after the result %q: %s",
			len(unnamed), unnamed[0].name, o.result, o.said)
	}
	for batch := range slices.Chunk(unnamed, size) {
		c.schedule(batch)
	}
}

// try takes programs through the operation in a new container.
func (c *campaign) try(batch []program) map[string]outcome {
	outcomes := map[string]outcome{}
	var names []string
	for _, p := range batch {
		names = append(names, p.name)
	}
	container := fmt.Sprint("c", c.bed.containers.Add(1))
	defer c.bed.run(c.t, "destroy", container, "--now", "-y")
	said, code := c.bed.run(c.t, "run", container, "--template", "zdtm", "--host", "host1",
		"--ram", "512M", "--disk", "500M", "--feature", "tun")
	if code != 0 {
		c.t.Errorf("failed to create a container for %v: %s", names, said)
		return outcomes
	}

	for name, log := range c.inGuest(container, "start", names) {
		outcomes[name] = outcome{notStarted, log}
		names = slices.DeleteFunc(names, func(n string) bool { return n == name })
	}
	whole := c.operate(container)
	for _, name := range names {
		outcomes[name] = whole
	}
	mayBeDamaged := whole.result == refused && len(batch) == 1 && !batch[0].has(racy)
	if whole.result != passed && !mayBeDamaged {
		return outcomes
	}
	for name, log := range c.inGuest(container, "stop", names) {
		if whole.result == refused {
			outcomes[name] = outcome{damaged, whole.said + log}
		} else {
			outcomes[name] = outcome{different, log}
		}
	}
	return outcomes
}

// inGuest runs an action of guest.sh. It returns the logs of the programs for which the action has not succeeded.
func (c *campaign) inGuest(container, action string, names []string) map[string]string {
	said, _ := c.bed.run(c.t, append([]string{"exec", container, "--", "/zdtm/guest.sh", action}, names...)...)
	logs := map[string]string{}
	for _, name := range names {
		logs[name] = "guest.sh has not come to it: " + said[max(0, len(said)-200):]
	}
	for line := range strings.Lines(said) {
		name, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		if rest == "ok" {
			delete(logs, name)
		} else if log, ok := strings.CutPrefix(rest, "bad"); ok {
			logs[name] = log
		}
	}
	return logs
}

// operate takes a container through the operation of the mode.
func (c *campaign) operate(container string) outcome {
	command := []string{"suspend", container}
	if c.mode.migrate != nil {
		command = append([]string{"migrate", container, "host2"}, c.mode.migrate...)
	}
	said, code := c.bed.run(c.t, command...)
	switch {
	case code == exitRefused:
		return outcome{refused, said}
	case code != 0:
		return outcome{failed, said}
	case c.mode.migrate != nil:
		return outcome{passed, said}
	}
	if said, code = c.bed.run(c.t, "resume", container); code != 0 {
		return outcome{lost, said}
	}
	return outcome{passed, said}
}
