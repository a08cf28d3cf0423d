package engine_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	goruntime "runtime"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// The patches in runtime/checkpoint/criu/patches name these tests in their headers.

func TestStatesThatPlainCRIULosesAreKept(t *testing.T) {
	states := []string{
		"counters", "terminals", "controlling-terminal", "tun", "datagrams-and-segments", "covered-watches",
		"grown-mapping", "paths", "signal-driven", "two-devpts", "idle-cork", "personalities", "removed-segment",
		"netlink-ack",
	}
	for _, state := range states {
		t.Run(state, func(t *testing.T) {
			h, s := newHost(t)
			if state == "tun" {
				if _, err := os.Stat(runtime.TUNDevice); err != nil {
					testenv.Missing(t, err)
				}
				s.Nesting = true
			}
			root := h.enterState(s, state)
			if state == "terminals" {
				h.dumpAndThaw(s, root)
			}
			h.checkStateAfterRestores(s)
		})
	}
}

// dumpAndThaw lets the container run on after a dump, as a migration does that rolls back.
func (h *host) dumpAndThaw(s runtime.Spec, root string) {
	t := h.T
	t.Helper()
	images := filepath.Join(h.dir, "images")
	must(t, os.Mkdir(images, 0o755))
	must(t, h.Checkpointer.Freeze(t.Context(), s.ID))
	must(t, errorOf(h.Migration.Checkpoint(s, root, images, nil, nil)))
	must(t, h.Migration.WaitForCRIU(t.Context(), images))
	must(t, h.Checkpointer.Thaw(t.Context(), s))
}

// TestDumpAvoidsCostlyCalls counts the system calls that CRIU makes while the container is frozen.
func TestDumpAvoidsCostlyCalls(t *testing.T) {
	const workers = 20 // in testdata/states.c
	h, s := newHost(t)
	testenv.NeedPrograms(t, "strace")
	s.Limits.MilliCPU = 0
	root := h.enterState(s, "costly")
	h.eventually("the workers exist", func() bool { return len(strings.Fields(h.run("pidof states"))) == workers+2 })
	calls := h.traceDump(s, root)
	count := func(pattern string) int { return len(regexp.MustCompile(pattern).FindAllString(calls, -1)) }

	for _, c := range []struct {
		what, pattern string
		most          int
	}{
		{"reads a limit of another process", `prlimit64\([1-9]`, 0},
		{"waits for any process", `wait4\(-1`, workers / 2},
		{"asks for conntrack entries", `NETLINK_NETFILTER`, 0},
		{"creates an image for a connection", `"tcp-stream-`, 0},
		{"reserves gigabytes", `mmap\(NULL, \d{10}.*MAP_ANONYMOUS`, 0},
		{"opens a mapped file", `openat\(\d+, "[0-9a-f]+-[0-9a-f]+"`, 2 * workers},
		{"loads its cache of paths", `irmap-cache`, 0},
	} {
		if n := count(c.pattern); n > c.most {
			t.Errorf("CRIU %s %d times, want at most %d", c.what, n, c.most)
		}
	}
	if n := count(`sched_setaffinity\(`); n < workers && goruntime.NumCPU() > 1 {
		t.Errorf("CRIU sets the CPUs of a thread %d times, so it has not pinned each process", n)
	}
}

// traceDump returns the output of strace for a dump, from the notification pre-dump on.
func (h *host) traceDump(s runtime.Spec, root string) string {
	t := h.T
	t.Helper()
	images := filepath.Join(h.dir, "images")
	must(t, os.Mkdir(images, 0o755))
	must(t, h.Migration.PrepareCheckpoint(s.ID, images))
	must(t, h.Checkpointer.BeginCheckpoint(s, root, images, nil, false))
	pid, err := os.ReadFile(filepath.Join(images, "criu.pid"))
	must(t, err)

	log := filepath.Join(h.dir, "calls")
	const traced = "trace=prlimit64,wait4,socket,openat,mmap,sched_setaffinity"
	strace := exec.CommandContext(t.Context(), "strace", "-f", "-e", traced, "-o", log, "-p", string(pid))
	must(t, strace.Start())
	h.eventually("strace has attached", func() bool {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%s/status", pid))
		must(t, err)
		return !strings.Contains(string(status), "TracerPid:\t0\n")
	})

	must(t, h.Checkpointer.Freeze(t.Context(), s.ID))
	must(t, errorOf(h.Migration.Checkpoint(s, root, images, nil, nil)))
	must(t, h.Migration.WaitForCRIU(t.Context(), images))
	must(t, strace.Wait())
	calls, err := os.ReadFile(log)
	must(t, err)
	return string(calls)
}
