package engine_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// statesProgram compiles testdata/states.c once for all tests.
var statesProgram = sync.OnceValues(func() ([]byte, error) {
	dir, err := os.MkdirTemp("", "vzstates")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	program := filepath.Join(dir, "states")
	gcc := exec.Command("gcc", "-static", "-pthread", "-o", program, "testdata/states.c")
	if out, err := gcc.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("%w: %s", err, out)
	}
	return os.ReadFile(program)
})

// enterState starts a container that runs testdata/states.c, and returns its root.
func (h *host) enterState(s runtime.Spec, state string) string {
	h.Helper()
	testenv.NeedPrograms(h.T, "gcc")
	must(h.T, h.Lifecycle.Start(h.Context(), s))
	root, err := h.Lifecycle.Root(h.Context(), s)
	must(h.T, err)
	program, err := statesProgram()
	must(h.T, err)
	must(h.T, testenv.WriteProgram(filepath.Join(root, "bin/states"), program))
	h.run("setsid states " + state + " </dev/null >/dev/null 2>&1 & " +
		"until [ -e /ready -o -e /result ]; do usleep 10000; done")
	return root
}

// checkStateAfterRestores restores twice, because restored state must be fit for a dump too.
func (h *host) checkStateAfterRestores(s runtime.Spec) {
	h.Helper()
	for range 2 {
		must(h.T, h.Suspender.Suspend(h.Context(), s))
		must(h.T, h.Lifecycle.Start(h.Context(), s))
	}
	if got := h.run("touch /check; while pidof states >/dev/null; do usleep 10000; done; cat /result"); got != "ok" {
		h.Errorf("this does not hold: %s", got)
	}
}

func TestStatesOfCommonServicesAreKept(t *testing.T) {
	states := []string{
		"shared-code", "watches", "locks-in-datagrams", "locks-in-stream", "renamed-sockets", "workers", "sparse-memfd",
		"ignored-trap", "ipc-limits", "partial-ack", "thread-capabilities",
	}
	for _, state := range states {
		t.Run(state, func(t *testing.T) {
			h, s := newHost(t)
			h.enterState(s, state)
			h.checkStateAfterRestores(s)
		})
	}
}

// markingThaws creates a file at each thaw.
type markingThaws struct {
	runtime.Cgroups
	file string
}

func (m markingThaws) Thaw(ctx context.Context, id int) error {
	return errors.Join(os.WriteFile(m.file, nil, 0o644), m.Cgroups.Thaw(ctx, id))
}

// CRIU cannot stop a thread that waits in vfork. dash, posix_spawn and Go start each program that way.
func TestFreezeWaitsForTheChildOfVfork(t *testing.T) {
	h, s := newHost(t)
	root := h.enterState(s, "vfork")
	scan, err := h.Migration.Scan(s.ID)
	must(t, err)
	if !slices.ContainsFunc(scan.Processes, func(p runtime.Process) bool { return len(p.Obstacles) > 0 }) {
		t.Error("the scan has missed a vfork that does not end")
	}

	cgroups := h.cfg.Cgroups
	h.cfg.Cgroups = markingThaws{cgroups, filepath.Join(root, "thawed")}
	h.rewire()
	must(t, h.Suspender.Suspend(t.Context(), s))

	h.cfg.Cgroups = cgroups
	h.rewire()
	must(t, h.Lifecycle.Start(t.Context(), s))
	h.checkStateAfterRestores(s)
}

func TestSocketsThatWouldBeUnreachableAreRefused(t *testing.T) {
	h, s := newHost(t)
	h.enterState(s, "unreachable-sockets")
	scan, err := h.Migration.Scan(s.ID)
	must(t, err)
	var found []runtime.Obstacle
	for _, p := range scan.Processes {
		found = append(found, p.Obstacles...)
	}
	for _, want := range []string{"/linked has several hard links", "/left has a mount", "/right has a mount"} {
		if !slices.ContainsFunc(found, func(o runtime.Obstacle) bool { return strings.Contains(o.What, want) }) {
			t.Errorf("no obstacle says %q: %v", want, found)
		}
	}
}

func TestBinaryFormatsAreRefused(t *testing.T) {
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	if h.run("mkdir /formats; mount -t binfmt_misc none /formats 2>/dev/null && echo mounted; :") == "" {
		t.Skip("this kernel has no binfmt_misc for user namespaces")
	}
	for want, script := range []string{":", "echo :jar:E::jar::/bin/cat: >/formats/register"} {
		h.run(script)
		scan, err := h.Migration.Scan(s.ID)
		must(t, err)
		if found := scan.Processes[0].Obstacles; len(found) != want {
			t.Errorf("after %q, the obstacles are %v", script, found)
		}
	}
}

// A migration that fails at the freeze has begun its checkpoint. CRIU then waits for an answer of the page server.
func TestCheckpointEndsBeforeItsPagesAreServed(t *testing.T) {
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	root, err := h.Lifecycle.Root(t.Context(), s)
	must(t, err)
	images := filepath.Join(h.dir, "images")
	must(t, os.Mkdir(images, 0o755))
	must(t, h.Migration.PrepareCheckpoint(s.ID, images))
	must(t, h.Checkpointer.BeginCheckpoint(s, root, images, &runtime.Pages{}, false))

	ended := make(chan error, 1)
	go func() { ended <- h.Migration.WaitForCRIU(t.Context(), images) }()
	select {
	case err := <-ended:
		must(t, err)
	case <-time.After(20 * time.Second):
		h.killCriu(images)
		t.Fatal("CRIU does not exit")
	}
}
