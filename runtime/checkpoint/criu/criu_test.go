package criu

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestWithLogCause(t *testing.T) {
	for _, tt := range []struct{ name, log, want string }{
		{
			"the first error is the cause",
			"(00.01) Error (criu/sk-inet.c:191): inet: unsupported proto 262\n(00.02) Error (criu/cr-dump.c:1975): " +
				"Dumping FAILED.\n", "criu: inet: unsupported proto 262 (refused)",
		},
		{
			"a limit is no cause",
			"Error (criu/util.c:1534): rlimit: Can't setup RLIMIT_NOFILE for self: " +
				"Operation not permitted\nError (criu/x.c:1): real\n", "criu: real (refused)",
		},
		{"a file of that name is no error", "Dumping path [/usr/lib/libgpg-error.so.0]\n", "refused"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			log := filepath.Join(t.TempDir(), "dump.log")
			if err := os.WriteFile(log, []byte(tt.log), 0o600); err != nil {
				t.Fatal(err)
			}
			cause := errors.New("refused")
			err := withLogCause(cause, log)
			if err.Error() != tt.want || !errors.Is(err, cause) {
				t.Errorf("got %q, want %q", err, tt.want)
			}
		})
	}
	if err := withLogCause(errors.New("refused"), t.TempDir()+"/missing"); err.Error() != "refused" {
		t.Errorf("without a log: %v", err)
	}
}

func TestWaitForCRIU(t *testing.T) {
	dir := t.TempDir()
	c := Criu{}
	if err := c.WaitForCRIU(t.Context(), dir); err != nil {
		t.Fatalf("with nothing left: %v", err)
	}
	// A process named criu stands in for one that a previous agent left behind.
	fake := filepath.Join(dir, "criu")
	sleep, err := exec.LookPath("sleep")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(sleep, fake); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(fake, "60")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	exited := make(chan struct{})
	go func() { defer close(exited); _ = cmd.Wait() }()
	t.Cleanup(func() { _ = cmd.Process.Kill(); <-exited })
	if err := os.WriteFile(filepath.Join(dir, pidFile), []byte(strconv.Itoa(cmd.Process.Pid)), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := c.WaitForCRIU(ctx, dir); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("while it runs: %v", err)
	}
	_ = cmd.Process.Kill()
	if err := c.WaitForCRIU(t.Context(), dir); err != nil {
		t.Fatalf("after its end: %v", err)
	}
}

func TestCgroupRoots(t *testing.T) {
	roots, err := cgroupRoots("/vz/101")
	if err != nil || len(roots) == 0 {
		t.Fatal(roots, err)
	}
	for _, r := range roots {
		if r.GetPath() != "/vz/101" || strings.Contains(r.GetCtrl(), ":") {
			t.Errorf("got %v", r)
		}
	}
}

// A criu that was killed leaves mounts, cgroups among them, where the checkpoint will be deleted.
func TestWaitForCRIUUnmounts(t *testing.T) {
	testenv.NeedRoot(t)
	images := t.TempDir()
	yard := filepath.Join(images, ".criu.cgyard")
	mount := func(at string) {
		t.Helper()
		if err := errors.Join(os.MkdirAll(at, 0o700), unix.Mount("none", at, "tmpfs", 0, "size=64k")); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = unix.Unmount(at, unix.MNT_DETACH) })
	}
	mount(yard)
	mount(filepath.Join(yard, "pids"))
	mount(filepath.Join(yard, "pids")) // and something over it
	if err := os.WriteFile(filepath.Join(yard, "pids", "precious"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := (&Criu{}).WaitForCRIU(t.Context(), images); err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil || strings.Contains(string(b), images) {
		t.Errorf("something is still mounted (%v): %s", err, b)
	}
}

// Symlinks that the container has put into its root are rejected.
func TestCheckNoSymlinks(t *testing.T) {
	root := t.TempDir()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.MkdirAll(filepath.Join(root, "run", "lock"), 0o755))
	must(os.Symlink("/var", filepath.Join(root, "dev")))
	for path, ok := range map[string]bool{
		root + "/run/lock": true, "/sys/fs/cgroup": true, root + "/dev": false, root + "/dev/lock": false,
		root + "/absent": false,
	} {
		if err := checkNoSymlinks(root, path); (err == nil) != ok {
			t.Errorf("%s: %v", path, err)
		}
	}
}
