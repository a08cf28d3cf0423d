package ploop

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// prepare runs a script with the functions of images.sh in a new directory, and makes that the working directory.
func prepare(t *testing.T, script string) {
	t.Helper()
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, "qemu-img", "qemu-io", "fdisk", "mke2fs", "debugfs", "e2fsck")
	functions, err := filepath.Abs("testdata/images.sh")
	testenv.Must(t, err)
	t.Chdir(t.TempDir())
	t.Setenv("BASH_ENV", functions) // under sshd, bash reads it only with --norc
	shell(t, "mkdir -p tree/sbin; echo init >tree/sbin/init; "+script)
}

func shell(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.Command("bash", "--norc", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

// open mounts a source. At the end of the test, the source must be as before, and nothing may be left of the copy.
func open(ctx context.Context, t *testing.T, source string, o Options) (*Disk, error) {
	t.Helper()
	source, err := filepath.Abs(source)
	testenv.Must(t, err)
	tmp := t.TempDir()
	t.Setenv("TMPDIR", tmp)
	listing := "find " + source + " -printf '%p %s %C@\\n'"
	before := shell(t, listing)
	d, err := Mount(ctx, source, o)
	t.Cleanup(func() {
		if d != nil {
			testenv.Must(t, d.Close())
		}
		if after := shell(t, listing); after != before {
			t.Errorf("the source has changed from\n%s to\n%s", before, after)
		}
		leftovers := "ls -A " + tmp + "; { ls -l /proc/$PPID/fd; cat /sys/block/loop*/loop/backing_file; } 2>&1 | " +
			"grep -F " + tmp + " || true"
		for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(10 * time.Millisecond) {
			if left := shell(t, leftovers); left == "" {
				return
			} else if time.Now().After(deadline) {
				t.Fatalf("left behind: %s", left)
			}
		}
	})
	return d, err
}

// expectState mounts a source, and compares its file /state.
func expectState(t *testing.T, source string, o Options, want string) *Disk {
	t.Helper()
	d, err := open(t.Context(), t, source, o)
	testenv.Must(t, err)
	if got, err := os.ReadFile(d.Path() + "/state"); string(got) != want {
		t.Errorf("/state holds %q (%v), want %q", got, err, want)
	}
	return d
}

func TestChainsInEveryFormat(t *testing.T) {
	for _, format := range []string{"VERSION=2", "VERSION=1 CLUSTER=32768", "RAW=1 SECTOR=4096 CLUSTER=2097152"} {
		t.Run(format, func(t *testing.T) {
			prepare(t, format+" snapshots tree")
			d := expectState(t, "area", Options{}, "top")
			_, inChain := os.Stat(d.Path() + "/since-middle")
			_, inBranch := os.Stat(d.Path() + "/only-side")
			if inChain != nil || inBranch == nil || !slices.Equal(d.Snapshots, []string{"b", "a", "c"}) {
				t.Errorf("%v, %v, %+v", inChain, inBranch, d)
			}
			expectState(t, "area", Options{Snapshot: "{C}"}, "side")
			expectState(t, "area/root.hdd", Options{Snapshot: "a"}, "base")
		})
	}
}

func TestZerosInADeltaHideTheParent(t *testing.T) {
	prepare(t, `export CLUSTER=32768; yes | head -c 128K >tree/state; disk tree a.raw; single a.raw; cp a.raw top.raw
for block in $(debugfs -R 'blocks state' 'a.raw?offset=1048576' 2>/dev/null); do echo "zap_block $block"; done >zap
edit top.raw "$(cat zap)"; image top.raw area/root.hdd/top a.raw
descriptor area/root.hdd top.raw Compressed a:$NONE:root.hdd $TOP:a:top`)
	expectState(t, "area", Options{}, string(make([]byte, 128<<10)))
}

func TestDiskWithoutPartitionTable(t *testing.T) {
	prepare(t, "printf whole >tree/state; mke2fs -q -t ext3 -d tree a.raw 8M; single a.raw")
	expectState(t, "area", Options{}, "whole")
}

// TestJournalIsReplayed copies a disk while it is mounted. Only its journal knows the file.
func TestJournalIsReplayed(t *testing.T) {
	prepare(t, `disk tree live.raw; mkdir mnt
unshare -m bash -ec 'mount -o loop,offset=1048576 live.raw mnt; exec 3>mnt/orphan; echo x >&3; rm mnt/orphan
printf journal >mnt/state; sync mnt/state; cp live.raw a.raw'
debugfs -R features 'a.raw?offset=1048576' | grep -q needs_recovery; single a.raw`)
	if d := expectState(t, "area", Options{}, "journal"); d.Repairs != nil {
		t.Errorf("repairs: %q", d.Repairs)
	}
}

func TestBadDisksAreRefused(t *testing.T) {
	prepare(t, "snapshots tree; mv area good; cp good/root.hdd/root.hdd outside")
	const xml = " DiskDescriptor.xml"
	const asBase = "; rm root.hdd; image ../../x.raw root.hdd; descriptor . ../../x.raw Compressed $TOP:$NONE:root.hdd"
	const change = "cp ../../a.raw ../../x.raw; patch ../../x.raw "
	for _, c := range []struct{ fault, want string }{
		{"truncate -s -1 root.hdd", "root.hdd is damaged or truncated"},
		{"truncate -s 70 top", "table cannot be read"},
		{": >top", "header cannot be read"},
		{"patch top 0 x", "no ploop header"},
		{`patch top 28 '\0\0\0\0'`, "clusters have 0 bytes"},
		{`patch top 28 '\0\20'`, "another size"},
		{`patch top 32 '\1\0\0\0'`, "does not suit"},
		{`patch top 36 '\377\377\377\377\377\377\377\377'`, "does not suit"},
		{`patch top 52 '\2'`, "conversion"},
		{`patch top 64 '\1\0\0\0\1\0\0\0'`, "used twice"},
		{`patch top 64 '\377\377\377\377'`, "its table needs"},
		{"patch top 44 Ynot", "--snapshot b'"},
		{"patch root.hdd 44 Ynot", "root.hdd is in use"},
		{"head -c 6M ../../a.raw >root.hdd; sed -i s/Compressed/Plain/g" + xml, "damaged or truncated"},
		{"rm root.hdd.{b}", "root.hdd.{b} is missing"},
		{"rm" + xml, "DiskDescriptor.xml is missing"},
		{"truncate -s 300" + xml, "DiskDescriptor.xml is damaged"},
		{"truncate -s 1T" + xml, "more than 1048576 bytes"},
		{"sed -i s/$NONE/b/" + xml, "depends on itself"},
		{"sed -i s/$NONE/d/" + xml, "has 0 Image"},
		{"sed -i 's/{c}</{b}</g'" + xml, "has 2 Image"},
		{"sed -i 's,>root.hdd<,>../../outside<,'" + xml, "is outside the directory"},
		{`sed -i "s,>root.hdd<,>$PWD/../../outside<,"` + xml, "outside is missing"},
		{"ln -sf ../../outside root.hdd", "no regular file within"},
		{"rm top; mkfifo top", "no regular file within"},
		{"sed -i 's,<Disk_size>,<Encryption><KeyId>k</KeyId></Encryption>&,'" + xml, "encrypted"},
		{"rm *; qemu-img create -q -f qcow2 root.hdd 1M", "qcow2"},
		{"cd ..; rm -r root.hdd; qemu-img create -q -f qcow2 root.hdd 1M", "qcow2"},
		{change + `1048576 'LUKS\272\276'` + asBase, "encrypted"},
		{change + "1048576 XFSB" + asBase, "XFS"},
		{change + "1049656 xx" + asBase, "no ext4"},
		{change + `1064 '\0\0\0\1'` + asBase, "ends after the disk"},
		{change + "1152 x" + asBase, "several partitions"},
	} {
		t.Run("", func(t *testing.T) {
			shell(t, "rm -rf area; cp -r good area; cd area/root.hdd; "+c.fault)
			if _, err := open(t.Context(), t, "area", Options{}); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: want %q, got %v", c.fault, c.want, err)
			}
		})
	}
}

func TestRemediesForAnImageInUse(t *testing.T) {
	prepare(t, "snapshots tree; patch area/root.hdd/top 44 Ynot")
	expectState(t, "area", Options{Snapshot: "b"}, "middle")
	if d := expectState(t, "area", Options{Repair: true}, "top"); len(d.Repairs) != 1 {
		t.Errorf("repairs: %q", d.Repairs)
	}
}

func TestDamagedDirectoryNeedsRepair(t *testing.T) {
	prepare(t, "printf kept >tree/state; disk tree a.raw; edit a.raw 'zap_block -f sbin -p 85 0'; single a.raw")
	if _, err := open(t.Context(), t, "area", Options{}); err == nil || !strings.Contains(err.Error(), "--repair") {
		t.Errorf("got %v", err)
	}
	d := expectState(t, "area", Options{Repair: true}, "kept")
	if found, _ := os.ReadDir(d.Path() + "/lost+found"); len(found) != 1 || len(d.Repairs) != 1 {
		t.Errorf("found %v after %q", found, d.Repairs)
	}
}

func TestImageThatIsOpenedMeanwhileIsRefused(t *testing.T) {
	prepare(t, "disk tree a.raw; single a.raw")
	a, err := openArea(t.Context(), "area", ".")
	testenv.Must(t, err)
	defer a.close()
	m, err := a.image(layer{file: rootDisk}, 0)
	testenv.Must(t, err)
	d, err := merge(t.Context(), []*image{m})
	testenv.Must(t, err)
	shell(t, "cd area/root.hdd; touch -r root.hdd time; patch root.hdd 44 Ynot; touch -r time root.hdd")
	if _, err := d.copyFileSystem(t.Context()); err == nil || !strings.Contains(err.Error(), "was changed") {
		t.Errorf("got %v", err)
	}
}

// countdown is a context that ends after a number of questions.
type countdown struct {
	context.Context
	left int
}

func (c *countdown) Err() error {
	if c.left--; c.left < 0 {
		return context.Canceled
	}
	return nil
}

func TestInterruptionLeavesNothing(t *testing.T) {
	prepare(t, "disk tree a.raw; single a.raw; tar cf area.tar -C area .")
	for questions := 0; ; questions += 4 {
		_, err := open(&countdown{t.Context(), questions}, t, "area.tar", Options{Dir: "."})
		if !errors.Is(err, context.Canceled) {
			testenv.Must(t, err)
			return
		}
	}
}
