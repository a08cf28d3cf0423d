package estimate

import (
	"os"
	"os/exec"
	"testing"
	"time"
)

// The downtimes with connections and with threads were measured, and divided by the slowness of the machine; see
// docs/performance.md. The other two are estimates that were scaled from measurements of earlier builds.
func TestFixedMatchesMeasurements(t *testing.T) {
	for name, c := range map[string]struct {
		Container
		measured time.Duration
	}{
		"one process": {Container{Processes: 1, Threads: 5, Files: 8}, 50 * time.Millisecond},
		"1,000 connections": {
			Container{Processes: 1, Threads: 5, Files: 1008, Connections: 1000}, 290 * time.Millisecond,
		},
		"500 processes": {Container{Processes: 500, Threads: 500, Files: 1500}, 2200 * time.Millisecond},
		"2,000 threads": {Container{Processes: 1, Threads: 2000, Files: 8}, 1460 * time.Millisecond},
	} {
		for _, c.Slowness = range []float64{1, 10} {
			if ratio := float64(c.Fixed()) / float64(c.measured) / c.Slowness; ratio < 0.7 || ratio > 1.4 {
				t.Errorf("%s, slowness %.0f: predicted %s, measured %s", name, c.Slowness, c.Fixed(), c.measured)
			}
		}
	}
}

func TestMemoryTime(t *testing.T) {
	const mib, gib, ms = 1 << 20, 1 << 30, time.Millisecond
	var (
		first     = Round{Read: gib, Sent: gib, Took: 1024 * ms}
		tracked   = Round{Read: 10 * mib, Sent: 10 * mib, Took: 20 * ms}
		untracked = Round{Read: gib, Sent: 10 * mib, Took: 300 * ms}
	)
	for name, c := range map[string]struct {
		Memory
		want time.Duration
	}{
		"no rounds":           {Memory{}, 0},
		"tracked and staged":  {Memory{first, tracked, gib}, 20*ms + 1024*perStaged},
		"only tracked":        {Memory{first, tracked, 0}, 20*ms + 1024*perMiB},
		"shared or untracked": {Memory{first, untracked, gib}, 300*ms + 1024*perStaged},
		"half staged":         {Memory{first, tracked, gib / 2}, 20*ms + 512*(perMiB+perStaged)},
		"an absurd report":    {Memory{first, tracked, 1 << 62}, 20*ms + 1024*perStaged},
		"forked workers": {
			Memory{Round{Read: gib, Sent: 24 * mib}, tracked, 0}, 20*ms + 24*perMiB + 1000*perInherited,
		},
		"a stalled round": {Memory{first, Round{Read: 10 * mib, Took: time.Minute}, gib}, 100*ms + 1024*perStaged},
		"a slow link": {
			Memory{Round{50 * mib, 50 * mib, 0, 5 * time.Second}, Round{50 * mib, 30 * mib, 0, 3 * time.Second}, 0},
			3*time.Second + 50*perMiB,
		},
		"changes that compress less than the rest": {
			Memory{Round{gib, gib, gib - 50*mib, 5 * time.Second}, Round{30 * mib, 30 * mib, 0, 4 * time.Second}, gib},
			3*time.Second + 1024*perStaged,
		},
		"compression that was slower than the link": {
			Memory{Round{gib, gib, gib - mib, 2 * time.Second}, Round{30 * mib, 30 * mib, 0, time.Second}, gib},
			time.Second + 1024*perStaged,
		},
		"a return, whose first round does not measure the link": {
			Memory{Round{gib, 5 * mib, 0, time.Second}, Round{gib, 50 * mib, 0, time.Second}, gib},
			time.Second + 1024*perStaged,
		},
	} {
		if got := (Container{Slowness: 1}).MemoryTime(c.Memory); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestMeasure(t *testing.T) {
	child := exec.CommandContext(t.Context(), "sleep", "600")
	child.ExtraFiles = []*os.File{os.Stderr, os.Stderr}
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = child.Wait() })
	const exited = 1 << 30
	c := Measure([]int{child.Process.Pid, exited})
	if c.Processes != 1 || c.Threads != 1 || c.Files < 5 || c.Slowness <= 0 {
		t.Errorf("one process with five files: %+v", c)
	}
	if c.Mappings == 0 || c.Mounts == 0 {
		t.Errorf("the mappings or the mounts are not counted: %+v", c)
	}
	if c = Measure([]int{os.Getpid(), child.Process.Pid}); c.Processes != 2 || c.Threads <= 2 {
		t.Errorf("with a Go program: %+v", c)
	}
	t.Logf("slowness %.2f", c.Slowness)
}
