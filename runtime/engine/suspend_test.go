package engine_test

import (
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion/formattest"
)

// counting starts a counter in a file of the container and returns a function that reads it.
func (h *host) counting() func() int {
	h.Helper()
	h.run("setsid sh -c 'i=0; while :; do i=$((i+1)); echo $i > /root/n.new; mv /root/n.new /root/n; usleep 2000; " +
		"done' </dev/null >/dev/null 2>&1 &")
	count := func() int {
		b, _ := os.ReadFile(filepath.Join(h.layer(), "root/n"))
		n, _ := strconv.Atoi(strings.TrimSpace(string(b)))
		return n
	}
	h.eventually("counting", func() bool { return count() > 5 })
	return count
}

func (h *host) suspension() runtime.Suspension {
	h.Helper()
	is, err := h.Suspender.Suspension(101)
	must(h.T, err)
	return is
}

func (h *host) running() bool {
	h.Helper()
	st, err := h.Inspector.Status(101)
	must(h.T, err)
	return st.Running
}

func TestSuspendAndResume(t *testing.T) {
	h, s := newHost(t)
	ctx := t.Context()
	must(t, h.Lifecycle.Start(ctx, s))
	count := h.counting()
	h.run("echo kept > /run/here")
	// A service with a mount namespace of its own has copies of /dev, which the root's nodev must not reach.
	h.run("setsid unshare -m sh -c 'while sleep 0.1; do head -c1 /dev/zero >/run/read; " +
		"done' </dev/null >/dev/null 2>&1 &")
	readsDevice := func() {
		h.run("rm -f /run/read")
		h.eventually("a device is read", func() bool { return h.run("test -s /run/read && echo yes || :") == "yes" })
	}
	readsDevice()
	for range 2 {
		must(t, h.Suspender.Suspend(ctx, s))
		frozenAt := count()
		if h.running() || h.suspension() != runtime.Suspended {
			t.Fatalf("suspended it runs: %v, is kept: %q", h.running(), h.suspension())
		}
		must(t, h.Suspender.Suspend(ctx, s)) // again
		must(t, h.Lifecycle.Start(ctx, s))
		h.eventually("it resumes", func() bool { return count() > frozenAt })
		if h.suspension() != "" || count() > frozenAt+2000 || h.run("cat /run/here") != "kept" {
			t.Errorf("the counter was frozen at %d and is now %d, kept: %q", frozenAt, count(), h.suspension())
		}
		readsDevice()
	}
	must(t, h.Suspender.Suspend(ctx, s))
	must(t, h.Suspender.DropMemory(ctx, 101))
	must(t, h.Lifecycle.Start(ctx, s))
	if got := h.run("cat /run/here 2>/dev/null || echo booted"); got != "booted" {
		t.Errorf("without its memory it has %q", got)
	}
	must(t, h.Directories.Destroy(ctx, 101))
	if left := h.leftovers(); len(left) > 0 {
		t.Errorf("it has left %v", left)
	}
}

// This test simulates an agent crash between the steps of suspend and resume.
func TestSuspendInterrupted(t *testing.T) {
	h, s := newHost(t)
	ctx := t.Context()
	must(t, h.Lifecycle.Start(ctx, s))
	count := h.counting()
	saved, memory := h.Snapshots.SavedDir(101), h.Checkpointer.MemoryDir(101)

	// Crash while the memory is written: the partial checkpoint is discarded and the container resumes.
	must(t, os.MkdirAll(filepath.Join(saved, "memory.new/half"), 0o755))
	if h.suspension() != "" {
		t.Fatal("half a memory counts")
	}
	// Crash after that, before the processes are killed: the container is suspended anyway.
	must(t, h.Checkpointer.Freeze(ctx, 101))
	saving, err := h.Suspender.BeginSaving(ctx, s, "")
	must(t, err)
	must(t, saving.Dump(ctx))
	must(t, os.Rename(filepath.Join(saved, "memory.new"), memory))
	frozenAt := count()
	must(t, h.Suspender.Suspend(ctx, s))
	if h.running() || h.suspension() != runtime.Suspended {
		t.Fatalf("it runs: %v, is kept: %q", h.running(), h.suspension())
	}
	// Crash while the restored copy is held: it has not run, and is restored again.
	must(t, h.Migration.PrepareRestore(ctx, s, memory))
	must(t, errorOf(h.Migration.Restore(ctx, s, memory)))
	must(t, h.Lifecycle.Start(ctx, s))
	h.eventually("it resumes", func() bool { return count() > frozenAt })
	// Crash after the memory is marked as used: the held copy resumes.
	must(t, h.Suspender.Suspend(ctx, s))
	frozenAt = count()
	must(t, h.Suspender.RestoreHeld(ctx, s, memory))
	must(t, os.Rename(memory, filepath.Join(saved, "memory.old")))
	must(t, h.Lifecycle.Start(ctx, s))
	h.eventually("it resumes", func() bool { return count() > frozenAt })
	if h.suspension() != "" {
		t.Errorf("its memory is still kept: %q", h.suspension())
	}
	// If the host goes down at that point, the container has to boot.
	must(t, h.Lifecycle.Kill(ctx, 101))
	must(t, os.Mkdir(filepath.Join(saved, "memory.old"), 0o755))
	must(t, h.Lifecycle.Start(ctx, s))
	if got := h.run("cat /proc/1/comm"); got != "init" || h.suspension() != "" {
		t.Errorf("inside runs %q, kept: %q", got, h.suspension())
	}
}

// A checkpoint that cannot be restored is kept.
func TestDamagedCheckpointIsKept(t *testing.T) {
	h, s := newHost(t)
	ctx := t.Context()
	must(t, h.Lifecycle.Start(ctx, s))
	h.counting() // its init has opened its own streams by then
	must(t, h.Suspender.Suspend(ctx, s))
	image := filepath.Join(h.Checkpointer.MemoryDir(101), "inventory.img")
	good, err := os.ReadFile(image)
	must(t, err)
	must(t, os.WriteFile(image, []byte("nonsense"), 0o600))
	if err := h.Lifecycle.Start(ctx, s); err == nil || !strings.Contains(err.Error(), "memory, which is kept") {
		t.Fatalf("it resumed from nonsense: %v", err)
	}
	if h.running() || h.suspension() != runtime.Suspended {
		t.Fatalf("it runs: %v, is kept: %q", h.running(), h.suspension())
	}
	must(t, os.WriteFile(image, good, 0o644))
	must(t, h.Lifecycle.Start(ctx, s))
	if !h.running() {
		t.Error("it does not run")
	}
}

// A container that cannot be suspended keeps running.
func TestSuspendRefused(t *testing.T) {
	h, s := newHost(t)
	ctx := t.Context()
	must(t, h.Lifecycle.Start(ctx, s))
	count := h.counting()
	whole := h.cfg.Checkpoints
	h.cfg.Checkpoints = failing{whole}
	h.rewire()
	if err := h.Suspender.Suspend(ctx, s); err == nil {
		t.Fatal("it was suspended without a checkpoint")
	}
	frozenAt := count()
	h.eventually("it resumes", func() bool { return count() > frozenAt })
	if h.suspension() != "" {
		t.Error("half of its memory is kept")
	}
	h.cfg.Checkpoints = whole
	h.rewire()
	must(t, h.Suspender.Suspend(ctx, s))
}

// Processes that have run may have changed their files, which their saved memory does not know.
func TestMemoryThatMayHaveRunIsNotRestoredAgain(t *testing.T) {
	h, s := newHost(t)
	ctx := t.Context()
	must(t, h.Lifecycle.Start(ctx, s))
	h.counting()
	must(t, h.Suspender.Suspend(ctx, s))
	checkpoints := &escaping{Checkpointer: h.cfg.Checkpoints}
	h.cfg.Checkpoints = checkpoints
	h.rewire()

	if err := h.Lifecycle.Start(ctx, s); !errors.Is(err, runtime.ErrCopyRan) {
		t.Fatalf("the resume returned %v", err)
	}
	must(t, h.Lifecycle.Start(ctx, s))
	if checkpoints.restores != 1 {
		t.Errorf("the memory was restored %d times", checkpoints.restores)
	}
}

// escaping is a checkpointer whose processes run before they are frozen.
type escaping struct {
	runtime.Checkpointer
	restores int
}

func (e *escaping) Restore(runtime.Checkpoint, string, runtime.RestoreHooks) (int, []runtime.StepTime, error) {
	e.restores++
	return 0, nil, runtime.ErrCopyRan
}

// failing is a checkpointer on a full disk.
type failing struct{ runtime.Checkpointer }

func (failing) Dump(runtime.Checkpoint, int, string, func()) ([]runtime.StepTime, error) {
	return nil, errors.New("no space left on device")
}

func TestResumeNoticesChangedFiles(t *testing.T) {
	h, s := newHost(t)
	ctx, data := t.Context(), filepath.Join(h.dir, "data")
	must(t, os.Mkdir(data, 0o755))
	s.Mounts = []runtime.DirMount{{Source: data, Path: "/data"}}
	must(t, h.Lifecycle.Start(ctx, s))
	h.run("echo one | tee /data/db /data/log /data/closed; setsid sleep 999 <>/data/db >>/data/log 2>&1 &")
	h.eventually("opening the files",
		func() bool { return h.run("ls -l /proc/*/fd 2>&1 | grep -c /data/ || true") == "3" })
	change := func(name string) { must(t, os.WriteFile(filepath.Join(data, name), []byte("two\n"), 0o644)) }

	must(t, h.Suspender.Suspend(ctx, s))
	change("closed")
	change("log")
	must(t, h.Lifecycle.Start(ctx, s))

	must(t, h.Suspender.Suspend(ctx, s))
	change("db") // its size stays the same, so CRIU would accept it
	var changed runtime.ChangedFilesError
	if err := h.Lifecycle.Start(ctx, s); !errors.As(err, &changed) || len(changed) != 1 || changed[0] != "/data/db" {
		t.Errorf("the resume returns %v", err)
	}
	if h.running() || h.suspension() != runtime.Suspended {
		t.Errorf("it runs: %v, is kept: %q", h.running(), h.suspension())
	}
}

// The engine itself refuses memory of another CPU class or of a newer format, as it must when a host resumes its
// containers at boot.
func TestResumeOfUnusableMemory(t *testing.T) {
	h, s := newHost(t)
	ctx := t.Context()
	must(t, h.Lifecycle.Start(ctx, s))
	h.run("hostname remembered")
	must(t, h.Suspender.Suspend(ctx, s))

	h.cfg.CPU.XSaveSize++
	h.rewire()
	for _, err := range []error{
		h.Lifecycle.Start(ctx, s), errorOf(h.Migration.Restore(ctx, s, h.Checkpointer.MemoryDir(s.ID))),
	} {
		if !errors.As(err, new(runtime.WrongHostError)) || h.running() || h.suspension() != runtime.Suspended {
			t.Errorf("the restore returns %v; it runs: %v, is kept: %q", err, h.running(), h.suspension())
		}
	}

	h.cfg.CPU.XSaveSize--
	h.rewire()
	images := h.Checkpointer.MemoryDir(s.ID)
	marker := filepath.Join(images, formatversion.Checkpoint.File())
	own, err := os.ReadFile(marker)
	must(t, errors.Join(err, formatversion.Checkpoint.Raise(images, formatversion.Checkpoint.Newest()+1)))
	before := formattest.Tree(t, images)
	for _, err := range []error{h.Lifecycle.Start(ctx, s), errorOf(h.Migration.Restore(ctx, s, images))} {
		if !errors.Is(err, formatversion.ErrNewer) || h.running() || !maps.Equal(before, formattest.Tree(t, images)) {
			t.Errorf("the restore returns %v; it runs: %v, or its memory has changed", err, h.running())
		}
	}

	must(t, os.WriteFile(marker, []byte("2\n"), 0o600))
	err = h.Lifecycle.Start(ctx, s)
	if !errors.Is(err, formatversion.ErrOlder) || h.suspension() != runtime.Suspended {
		t.Errorf("the restore returns %v; its memory is %q", err, h.suspension())
	}

	must(t, os.WriteFile(marker, own, 0o600))
	must(t, h.Lifecycle.Start(ctx, s))
	if h.run("hostname") != "remembered" {
		t.Error("it has lost its memory")
	}
}

// A restore on the next layer can be abandoned, which leaves the container's own files and memory, or be kept.
func TestRestoreOnNextLayer(t *testing.T) {
	h, s := newHost(t)
	ctx := t.Context()
	s.Limits.Disk.Bytes = 32 << 20
	must(t, h.Lifecycle.Start(ctx, s))
	state := func(name string) { h.run("echo " + name + " | tee /root/file; hostname " + name) }
	want := func(name string) {
		t.Helper()
		if got := h.run("cat /root/file; hostname"); got != name+"\n"+name {
			t.Errorf("its files and its memory have %q, want %s", got, name)
		}
	}
	state("old")
	image, images := filepath.Join(h.dir, "old.img"), filepath.Join(h.Snapshots.SavedDir(101), "memory.switch")
	must(t, h.Suspender.Suspend(ctx, s))
	c, err := h.layers.CopyLayer(s, runtime.VolumeCopy{Image: image}, true)
	must(t, err)
	must(t, errors.Join(c.Pass(ctx, true), c.Finish(), c.Close()))
	must(t, blockcopy.CopyTree(ctx, h.Checkpointer.MemoryDir(101), images))
	must(t, h.Lifecycle.Start(ctx, s))
	state("new")

	next := s
	next.OnNextLayer = true
	restore := func() {
		_, err := h.layers.NextLayer(ctx, s, image)
		must(t, errors.Join(err, h.Suspender.Suspend(ctx, s), h.layers.ReserveLayer(next)))
		must(t, h.Suspender.RestoreHeld(ctx, next, images))
	}
	restore()
	must(t, errors.Join(h.Lifecycle.Kill(ctx, 101), h.layers.DropNextLayer(101), h.Lifecycle.Start(ctx, s)))
	want("new")

	restore()
	held := h.pid()
	must(t, errors.Join(h.layers.ExchangeLayer(next), h.Suspender.ReplaceMemory(ctx, 101, images),
		h.Lifecycle.Start(ctx, s)))
	if want("old"); h.pid() != held || h.suspension() != "" {
		t.Errorf("it was restored again, or has the saved memory %q", h.suspension())
	}
	h.run("echo later > /root/file")
	must(t, errors.Join(h.Lifecycle.Kill(ctx, 101), h.Lifecycle.Start(ctx, s)))
	if got := h.run("cat /root/file"); got != "later" {
		t.Errorf("after a restart it has %q", got)
	}
}

// The fixture has only our own files of a checkpoint. CRIU's images can be restored only on the same CPU class.
func TestFixtureCheckpoint(t *testing.T) {
	formattest.Fixture(t, "checkpoint", func(dir string) {
		h, s := newHost(t)
		h.cfg.CPU = runtime.CPUClass{Kind: "amd-x86-64-v3", Features: []string{"avx2"}, XSaveSize: 832, XSaveMask: 7}
		h.rewire()
		must(t, h.Lifecycle.Start(t.Context(), s))
		h.run("httpd -p 80; echo text >/root/deleted; " +
			"setsid sh -c 'exec 3</root/deleted; rm /root/deleted; exec sleep 1000' </dev/null >/dev/null 2>&1 &")
		h.eventually("a deleted file is open", func() bool {
			return strings.Contains(h.run("ls -l /proc/[0-9]*/fd 2>&1 || :"), "/root/deleted (deleted)")
		})
		must(t, h.Suspender.Suspend(t.Context(), s))
		images := h.Checkpointer.MemoryDir(s.ID)
		ours, _ := fs.Glob(os.DirFS(images), "vz-*")
		for _, name := range append(ours, "footprint.json") {
			content, err := os.ReadFile(filepath.Join(images, name))
			must(t, errors.Join(err, os.WriteFile(filepath.Join(dir, name), content, 0o600)))
		}
	}, func(t *testing.T, dir string) any {
		class, err := checkpoint.CPUClass.Read(dir)
		footprint, unread := checkpoint.LoadFootprint(dir, 1<<30)
		var identity runtime.Identity
		raw, _ := os.ReadFile(filepath.Join(dir, "vz-identity.img"))
		must(t, errors.Join(err, unread, json.Unmarshal(raw, &identity), formatversion.Checkpoint.CheckDir(dir)))
		return []any{class.Name(), class, footprint, identity}
	})
}
