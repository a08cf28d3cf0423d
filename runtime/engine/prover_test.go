package engine_test

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/criu"
)

// atTrialEnd calls do when a restore has created all its processes.
func (h *host) atTrialEnd(do func() error) {
	h.cfg.Checkpoints = &criu.Criu{Binary: bin + "criu", At: func(point string) error {
		if point != "criu.restore.post-restore" {
			return nil
		}
		return do()
	}}
	h.rewire()
}

// expectNoTrial fails if a trial restore has left a mount or a cgroup.
func (h *host) expectNoTrial() {
	h.Helper()
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	must(h.T, err)
	if strings.Contains(string(mounts), h.dir+"/containers/.trials") {
		h.Errorf("a trial has left mounts:\n%s", mounts)
	}
	if _, err := os.Stat(h.cfg.Cgroups.Freezer(-101)); err == nil {
		h.Error("a trial has left its cgroup")
	}
}

// fileTimes returns the inode number and the time of the last change of all files below some directories.
func fileTimes(t *testing.T, dirs ...string) map[string][2]int64 {
	t.Helper()
	times := map[string][2]int64{}
	for _, dir := range dirs {
		must(t, filepath.WalkDir(dir, func(path string, _ os.DirEntry, err error) error {
			var st unix.Stat_t
			err = errors.Join(err, unix.Lstat(path, &st))
			times[path] = [2]int64{int64(st.Ino), st.Ctim.Nano()}
			return err
		}))
	}
	return times
}

func TestCheckpointThatCannotBeRestoredIsRefused(t *testing.T) {
	h, s := newHost(t)
	ctx := t.Context()
	data := filepath.Join(h.dir, "data")
	must(t, os.Mkdir(data, 0o755), unix.Mount(data, data, "", unix.MS_BIND, ""))
	t.Cleanup(func() { _ = unix.Unmount(data, unix.MNT_DETACH) })
	must(t, unix.Mount("", data, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_NOATIME|unix.MS_NODIRATIME, ""))
	s.Mounts = []runtime.DirMount{{Source: data, Path: "/data"}, {Source: "volume", Path: "/volume", Size: 2 << 30}}
	h.atTrialEnd(func() error { return errors.New("no preflight knows this") })
	must(t, h.Lifecycle.Start(ctx, s))
	// A restore binds the socket again, recreates the deleted file, and takes the lock. The database is larger than
	// what a trial may write.
	h.run(`syslogd -O /root/log; until [ -e /dev/log ]; do usleep 1000; done
		for d in /root /data /volume; do
			truncate -s 1500M $d/database; echo old >$d/deleted
			exec 3<>$d/database 4<$d/deleted; rm $d/deleted; flock 3
			setsid sleep 999 </dev/null >/dev/null 2>&1 &
		done`)
	h.eventually("the log is written", func() bool { return h.run("test -s /root/log && echo yes || :") == "yes" })
	root, err := h.Lifecycle.Root(ctx, s)
	must(t, err)
	disks := []string{root + "/root", root + "/dev", data, runtime.MountPoint(root, s.Mounts[1])}
	before := fileTimes(t, disks...)
	pid := h.pid()

	err = h.Suspender.Suspend(ctx, s)
	if !errors.Is(err, runtime.ErrTrialFailed) || !strings.Contains(err.Error(), "no preflight knows this") {
		t.Fatalf("the suspend returns %v", err)
	}
	if h.pid() != pid || h.suspension() != "" {
		t.Fatalf("its init was %d and is %d; its memory is %q", pid, h.pid(), h.suspension())
	}
	if after := fileTimes(t, disks...); !maps.Equal(before, after) {
		t.Errorf("the trial has changed files from\n%v to\n%v", before, after)
	}
	h.run("logger still-there")
	h.eventually("the socket works", func() bool { return strings.Contains(h.run("cat /root/log"), "still-there") })
	if log := checkpoint.FailedRestores(h.cfg.Dir)["101"]; !strings.Contains(log, "Error (") {
		t.Errorf("CRIU's log was not kept: %q", log)
	}
	h.expectNoTrial()

	h.atTrialEnd(func() error { return nil })
	must(t, h.Suspender.Suspend(ctx, s))
	h.expectNoTrial()
	must(t, h.Lifecycle.Start(ctx, s))
}

func TestTrialTakesLittleMemoryAndCanBeInterrupted(t *testing.T) {
	h, s := newHost(t)
	s.Limits.RAM = 256 << 20
	ctx, interrupt := context.WithCancelCause(t.Context())
	var used int64
	proceed := make(chan struct{})
	h.atTrialEnd(func() error {
		u, err := h.cfg.Cgroups.Usage(-101)
		used = u.Own
		interrupt(runtime.ErrWanted)
		<-proceed
		return err
	})
	must(t, h.Lifecycle.Start(ctx, s))
	h.run(`head -c 30000000 /dev/urandom >/dev/shm/kept; cp /dev/shm/kept /dev/shm/deleted
		exec 3</dev/shm/deleted; rm /dev/shm/deleted
		setsid sh -c 'dd if=/dev/urandom bs=30M count=1 iflag=fullblock | { head -c1; touch /full; sleep 999; }' \
			</dev/null >/dev/null 2>&1 &
		until [ -e /full ]; do usleep 1000; done`)

	if err := h.Suspender.Suspend(ctx, s); !errors.Is(err, runtime.ErrWanted) {
		t.Errorf("the suspend returns %v", err)
	}
	h.run("true") // while the trial still exists
	close(proceed)
	if used > 20<<20 {
		t.Errorf("the trial of 90 MB took %d MiB", used>>20)
	}
	must(t, h.Lifecycle.Kill(t.Context(), s.ID))
	h.expectNoTrial()
}

// A snapshot and a refused suspend let the dumped processes run on.
func TestDumpLeavesSIGTRAPIgnored(t *testing.T) {
	h, s := newHost(t)
	h.atTrialEnd(func() error { return errors.New("refused") })
	h.enterState(s, "ignored-trap")
	if err := h.Suspender.Suspend(t.Context(), s); !errors.Is(err, runtime.ErrTrialFailed) {
		t.Fatalf("the suspend returns %v", err)
	}
	if got := h.run("touch /check; while pidof states >/dev/null; do usleep 10000; done; cat /result"); got != "ok" {
		t.Errorf("this does not hold: %s", got)
	}
}
