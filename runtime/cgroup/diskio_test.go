package cgroup

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

func TestLoopRequestsCountOnce(t *testing.T) {
	var u runtime.Usage
	addDiskIO(&u, []runtime.DiskIO{
		{Device: "7:3", Written: 3, Read: 2}, {Device: "7:4", Written: 1}, {Device: "254:0", Written: 4},
	})
	if u.Written != 4 || u.Read != 2 {
		t.Errorf("%d bytes written and %d read, want 4 and 2", u.Written, u.Read)
	}
}

func TestRequestsOnLogicalVolumesCountOnce(t *testing.T) {
	var u runtime.Usage
	addDiskIO(&u, []runtime.DiskIO{
		{Device: "253:65536", Written: 3}, {Device: "253:1", Written: 3}, {Device: "8:0", Written: 3},
	})
	if u.Written != 3 {
		t.Errorf("%d bytes written, want 3", u.Written)
	}
}

// A request that is limited on a loop device and again on its disk gets half the rate.
func TestLoopWithDirectIOIsLimitedOnItsDiskOnly(t *testing.T) {
	m := open(t, "")
	image, dir := filepath.Join(t.TempDir(), "image"), t.TempDir()
	sh := func(script string) {
		t.Helper()
		if out, err := exec.Command("sh", "-ec", script, "sh", image, dir).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
	}
	sh(`mkfs.ext4 -q "$1" 8M; mount -o loop "$1" "$2"`)
	t.Cleanup(func() { sh(`umount "$2"`) })
	m.disk, m.mounts = "/var/lib", func(int) []string { return []string{dir} }
	for direct, want := range map[string]int{"off": 2, "on": 1} {
		sh(`losetup --direct-io=` + direct + ` "$(findmnt -no SOURCE "$2")"`)
		if on, err := m.hardware(ct, runtime.Limits{WriteRate: lowBytes}); err != nil || len(on.disks) != want {
			t.Errorf("with direct I/O %s, the limit is on %v: %v", direct, on.disks, err)
		}
	}

	// A low limit on the disk would make the readers of a shared template wait for this container.
	sh(`losetup --direct-io=on "$(findmnt -no SOURCE "$2")"`)
	check(t, m.Create(ct, runtime.Limits{ReadRate: 8192}, 0))
	if got := limitFiles(m); !strings.Contains(got, "8192") || !strings.Contains(got, number(sharedFactor*lowBytes)) {
		t.Errorf("a low limit gives %q", got)
	}
	check(t, m.Update(ct, runtime.Limits{ReadRate: lowBytes}))
	if got := limitFiles(m); strings.Count(got, ":") != 1 || !strings.Contains(got, number(lowBytes)) {
		t.Errorf("after it was raised, the limits are %q", got)
	}
}
