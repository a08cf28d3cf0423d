package cgroup

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func await(t *testing.T, what string, cond func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !cond(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("timed out: " + what)
		}
	}
}

// slowLimits lets a read of 1 MiB take 17 minutes.
func slowLimits() runtime.Limits { return runtime.Limits{ReadRate: 1 << 10, MilliCPU: 100} }

// openSlow returns a container with slowLimits on a loop device, and that device.
func openSlow(t *testing.T) (m *Manager, device string) {
	m = open(t, "")
	image, dir := filepath.Join(t.TempDir(), "image"), t.TempDir()
	script := `mkfs.ext4 -q "$1" 8M >&2; mount -o loop "$1" "$2"; findmnt -no SOURCE "$2"`
	out, err := exec.Command("sh", "-ec", script, "sh", image, dir).Output()
	check(t, err)
	t.Cleanup(func() { check(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	m.disk = dir
	check(t, m.Create(ct, slowLimits(), 0))
	return m, strings.TrimSpace(string(out))
}

// startIn runs a script in a cgroup.
func startIn(t *testing.T, m *Manager, path, script string) {
	t.Helper()
	cmd := exec.Command("sh", "-c", "read go; exec "+script)
	in, err := cmd.StdinPipe()
	check(t, err)
	check(t, cmd.Start())
	go func() { _ = cmd.Wait() }()
	check(t, m.tree.Add(path, cmd.Process.Pid))
	check(t, in.Close())
}

func awaitBlocked(t *testing.T, m *Manager) {
	t.Helper()
	await(t, "a process is blocked", func() bool {
		before := m.Blocked(ct)
		time.Sleep(300 * time.Millisecond)
		now := m.Blocked(ct)
		return len(before) > 0 && len(now) > 0 && before[0] == now[0]
	})
}

// limitFiles returns the I/O and CPU limits of the container and of the cgroups below it.
func limitFiles(m *Manager) (text string) {
	for _, k := range []limitKind{m.ioLimits(), m.cpuLimits()} {
		k.each(filepath.Join(m.tree.root, k.hierarchy, m.Path(ct)), func(file string) { text += k.limitsIn(file) })
	}
	return text
}

func TestOwnLimitsDelayNeitherFreezeNorKill(t *testing.T) {
	m, device := openSlow(t)
	inner := m.Path(ct) + "/inner"
	check(t, m.tree.Create(inner))
	check(t, m.prepare(inner))
	on, err := m.hardware(ct, slowLimits())
	check(t, err)
	settings, err := m.settings(inner, slowLimits(), on)
	check(t, err)
	check(t, applySettings(settings))
	want := limitFiles(m)
	if strings.Count(want, "1024") != 2 {
		t.Fatalf("the limits are %q", want)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	reader := "dd if=" + device + " of=/dev/null bs=1M count=1 iflag=direct status=none"

	startIn(t, m, inner, reader)
	awaitBlocked(t, m)
	if got := m.Blocked(ct)[0].Description; !strings.Contains(got, `"dd"`) {
		t.Errorf("the blocked process is described as %q", got)
	}
	check(t, m.Freeze(ctx, ct))
	check(t, m.Thaw(ctx, ct))
	if got := limitFiles(m); got != want {
		t.Errorf("after a freeze, the limits are %q, want %q", got, want)
	}

	startIn(t, m, inner, reader)
	awaitBlocked(t, m)
	check(t, m.KillAll(ctx, ct))
}

func TestLiftedLimitsComeBack(t *testing.T) {
	m, _ := openSlow(t)
	want := limitFiles(m)
	m.changeLifts(ct, 1, 1)
	if got := limitFiles(m); got != "" {
		t.Errorf("the lifted limits are %q", got)
	}
	next, err := New(Config{Parent: m.parent, Disk: m.disk})
	check(t, err)
	next.RestoreLimits(ct)
	if got := limitFiles(m); got != want {
		t.Errorf("the next agent has restored %q, want %q", got, want)
	}

	restore := next.LiftIO(ct)
	await(t, "the limit is lifted", func() bool { return !strings.Contains(limitFiles(m), "1024") })
	check(t, next.Update(ct, runtime.Limits{WriteRate: 4096}))
	if got := limitFiles(m); got != "" {
		t.Errorf("after a change, the lifted limits are %q", got)
	}
	restore()
	if got := limitFiles(m); !strings.Contains(got, "4096") || strings.Contains(got, "1024") {
		t.Errorf("the changed limits are %q", got)
	}
}

// A killed process waits for a FUSE request that its server has read.
func TestKillAbortsFUSE(t *testing.T) {
	m := open(t, "")
	const base = 3_900_000_000 // beyond the ranges of other tests
	check(t, m.Create(ct, runtime.Limits{}, base))
	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		t.Skip("this kernel has no FUSE")
	}
	dir := t.TempDir()
	options := fmt.Sprintf("fd=%d,rootmode=40000,user_id=%d,group_id=0,allow_other", fd, base+5)
	check(t, unix.Mount("test", dir, "fuse", 0, options))
	defer func() { check(t, unix.Unmount(dir, unix.MNT_DETACH)) }()
	defer unix.Close(fd)
	request := make([]byte, 1<<20)
	_, err = unix.Read(fd, request)
	check(t, err)
	reply := make([]byte, 80) // to FUSE_INIT: the length, the ID of the request, and version 7.31
	reply[0], reply[16], reply[20] = 80, 7, 31
	copy(reply[8:16], request[8:16])
	_, err = unix.Write(fd, reply)
	check(t, err)

	startIn(t, m, m.Path(ct), "stat "+dir+"/file")
	_, err = unix.Read(fd, request)
	check(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	check(t, m.KillAll(ctx, ct))
}
