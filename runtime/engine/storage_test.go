package engine_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/hostpath"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestDiskLimit checks that the limit holds inside, and that the files survive a stop, a resize and a copy.
func TestDiskLimit(t *testing.T) {
	h, s := newHost(t)
	s.Limits.Disk.Bytes = 32 << 20
	must(t, h.Lifecycle.Start(t.Context(), s))
	h.run("echo kept > /root/f")
	const write = "dd if=/dev/urandom of=/root/big bs=1M count=40 conv=fsync 2>/dev/null && echo fits || echo full"
	if got := h.run(write + "; rm /root/big; sync"); got != "full" {
		t.Errorf("40 MiB in 32: %s", got)
	}
	f := strings.Fields(h.run("df -m / | tail -1"))
	if n, err := strconv.Atoi(f[1]); err != nil || n < 32 || n > 34 {
		t.Errorf("df shows %v MiB, want 32", f)
	}
	saved := filepath.Join(h.dir, "copy.img")
	c, err := h.layers.CopyLayer(s, runtime.VolumeCopy{Image: saved}, false)
	must(t, err)
	must(t, h.Checkpointer.WhileFrozen(t.Context(), 101, func() error { return c.Pass(t.Context(), true) }))
	must(t, c.Finish())
	h.run("echo later > /root/f; touch /root/big")
	must(t, h.Lifecycle.Stop(t.Context(), 101, 0))
	h.inspectStopped()

	full := s
	full.Mounted = func(_ context.Context, root string) error {
		return os.WriteFile(filepath.Join(root, "root/big"), make([]byte, 40<<20), 0o600)
	}
	if err := h.Lifecycle.Start(t.Context(), full); !errors.Is(err, runtime.ErrContainerDiskFull) {
		t.Errorf("a start without space says %v", err)
	}
	larger := s
	larger.Limits.Disk.Bytes = 64 << 20
	must(t, h.Lifecycle.Start(t.Context(), larger))
	if got := h.run("cat /root/f; " + write); got != "later\nfits" {
		t.Errorf("with 64 MiB: %q", got)
	}
	if u, err := h.layers.DiskUsage(101); err != nil || u.Bytes < 40<<20 || u.Bytes > 44<<20 {
		t.Errorf("40 MiB are counted as %+v: %v", u, err)
	}
	must(t, h.Lifecycle.Stop(t.Context(), 101, 0))
	_, err = h.layers.NextLayer(t.Context(), s, saved)
	must(t, errors.Join(err, h.layers.ExchangeLayer(s), h.Lifecycle.Start(t.Context(), s)))
	if got := h.run("cat /root/f; ls /root"); got != "kept\nf" {
		t.Errorf("the copy contains %q", got)
	}
}

// Check refuses what a start could not apply. A start goes on without a resize that it cannot carry out.
func TestSettingsThatTheHostCannotApply(t *testing.T) {
	h, s := newHost(t)
	s.Limits.Disk.Bytes = 64 << 20
	must(t, h.Lifecycle.Start(t.Context(), s))
	h.run("dd if=/dev/zero of=/root/big bs=1M count=20 conv=fsync 2>/dev/null")
	s.MaxSavedMemory = 1
	if err := h.Suspender.Suspend(t.Context(), s); err == nil || !strings.Contains(err.Error(), "disk quota") {
		t.Errorf("a suspend beyond the quota: %v", err)
	}
	must(t, errors.Join(h.Lifecycle.Stop(t.Context(), 101, 0), h.Updater.Check(101, runtime.Change{Limits: &s.Limits})))
	tooSmall, otherInodes := runtime.Space{Bytes: 16 << 20}, runtime.Space{Bytes: 64 << 20, Files: 60_000}
	for _, c := range []runtime.Change{
		{Limits: &runtime.Limits{Disk: tooSmall}},
		{Limits: &runtime.Limits{Disk: otherInodes}},
		{Limits: &runtime.Limits{KeepDisk: true, CPUMask: "4000"}},
		{Limits: &runtime.Limits{KeepDisk: true, NUMANodes: "900"}},
		{Mounts: []runtime.DirMount{{Source: filepath.Join(h.dir, "missing"), Path: "/srv"}}},
		{Devices: []string{"/dev/missing"}},
	} {
		if err := h.Updater.Check(101, c); !errors.As(err, new(runtime.UnsupportedError)) {
			t.Errorf("%+v with the limits %+v: %v", c, c.Limits, err)
		}
	}
	for _, s.Limits.Disk = range []runtime.Space{tooSmall, otherInodes} {
		var told []runtime.DiskError
		s.NotResized = func(e runtime.DiskError) { told = append(told, e) }
		must(t, h.Lifecycle.Start(t.Context(), s))
		if size := h.run("wc -c < /root/big"); len(told) != 1 || size != strconv.Itoa(20<<20) {
			t.Errorf("with %+v, the file has %s bytes, and the start reported %v", s.Limits.Disk, size, told)
		}
		must(t, h.Lifecycle.Stop(t.Context(), 101, 0))
	}
}

func TestStartsWithTheLowestLimits(t *testing.T) {
	h, s := newHost(t)
	s.Limits.RAM, s.Limits.Swap, s.Limits.PIDs = 4<<20, 0, 8
	for range 3 {
		must(t, h.Lifecycle.Start(t.Context(), s))
		beans, err := h.Stats.Beans(101)
		if i := slices.IndexFunc(beans, func(b runtime.Bean) bool { return b.Name == "physpages" }); i < 0 ||
			beans[i].Limit != 1024 {
			t.Errorf("its limits are %+v: %v", beans, err)
		}
		must(t, h.Lifecycle.Stop(t.Context(), 101, 0))
	}
}

// A container is thawed by the next agent if this one dies while it has the container frozen for a copy.
func TestNextAgentThawsContainer(t *testing.T) {
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	must(t, h.Checkpointer.WhileFrozen(t.Context(), 101, func() error {
		before, err := h.Inspector.Status(101)
		must(t, errors.Join(err, h.Host.Setup(t.Context())))
		if after, err := h.Inspector.Status(101); err != nil || !before.Frozen || after.Frozen {
			t.Errorf("frozen before the next agent began: %v, afterwards: %v: %v", before.Frozen, after.Frozen, err)
		}
		return nil
	}))
}

// layer returns the upper directory of container 101.
func (h *host) layer() string {
	h.Helper()
	upper, err := h.layers.Layer(101)
	must(h.T, err)
	return upper
}

// inspectStopped inspects a stopped container. That must leave nothing mounted.
func (h *host) inspectStopped() {
	h.Helper()
	log, err := h.Execer.Log(101)
	must(h.T, err)
	must(h.T, log.Close())
	if u, err := h.layers.DiskUsage(101); err != nil || u.Bytes == 0 {
		h.Errorf("it takes %+v: %v", u, err)
	}
	if n, err := h.Preflight.Requirements(runtime.Spec{ID: 101}); err != nil || n.Disk == 0 {
		h.Errorf("it needs %+v: %v", n, err)
	}
	left, err := mountinfo.GetMounts(mountinfo.PrefixFilter(filepath.Join(h.dir, "containers", "101")))
	if err != nil || len(left) > 0 {
		h.Errorf("looked at, %s is mounted: %v", left[0].Mountpoint, err)
	}
}

// A container with nesting may migrate to a host without TUN, unless it has the feature tun too.
func TestNestingDoesNotRequireTUN(t *testing.T) {
	h, s := newHost(t)
	if _, err := hostpath.FindDevice(runtime.TUNDevice); err != nil {
		testenv.Missing(t, err)
	}
	s.Nesting = true
	must(t, h.Lifecycle.Start(t.Context(), s))
	for _, devices := range [][]string{nil, {runtime.TUNDevice}} {
		s.Devices = devices
		need, err := h.Preflight.Requirements(s)
		must(t, err)
		if slices.ContainsFunc(need.Devices,
			func(d runtime.Device) bool { return d.Path == runtime.TUNDevice }) != (devices != nil) {
			t.Errorf("with the devices %q it needs %+v", devices, need.Devices)
		}
	}
}
