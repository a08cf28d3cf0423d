package lvm

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/pooltest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

const mib = 1 << 20

var must = testenv.Must

func sh(t *testing.T, format string, args ...any) string {
	t.Helper()
	script := fmt.Sprintf(format, args...)
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

// newGroup returns a volume group of 200 MiB that is full of old data. TestLVM in agent/e2e/vm runs the tests that
// need one in QEMU machines.
func newGroup(t *testing.T) string {
	testenv.NeedLong(t)
	testenv.NeedRoot(t)
	if err := exec.Command("dmsetup", "version").Run(); err != nil {
		t.Skip("needs LVM and a kernel with the device mapper")
	}
	image := filepath.Join(t.TempDir(), "image")
	must(t, os.WriteFile(image, bytes.Repeat([]byte{'o'}, 200*mib), 0o600))
	dev, err := loop.Attach(image, loop.Options{})
	must(t, err)
	t.Cleanup(func() { dev.Close() })
	name := "test-" + rand.Text()[:8]
	sh(t, "vgcreate %s %s", name, dev.Name())
	t.Cleanup(func() { sh(t, "vgremove --force %s", name) })
	return name
}

func define(source string) pool.Definition {
	return pool.Definition{Name: "fast", ID: "1", Kind: pool.KindLVM, Source: source, Cluster: "c", Host: "host1"}
}

// newPool returns a storage pool that is set up. The chunks of a thin one do not divide a MiB.
func newPool(t *testing.T, thin bool) *Pool {
	source := newGroup(t)
	if thin {
		sh(t, "lvcreate --yes --type thin-pool --size 144m --chunksize 192k --name thin %s", source)
		source += "/thin"
	}
	p := New(define(source))
	must(t, p.SetUp(t.Context()))
	return p.(*Pool)
}

// restarted returns the storage pool as a new agent has it.
func restarted(p *Pool) *Pool {
	return New(define(strings.TrimSuffix(p.thinPath(), "/"))).(*Pool)
}

func write(t *testing.T, p *Pool, id string, offset int64, data []byte) {
	t.Helper()
	d, err := p.Open(t.Context(), id, true)
	must(t, err)
	_, err = d.WriteAt(data, offset)
	must(t, err, d.Sync(), d.Close())
}

// wantContents compares a disk with a text that is followed by zeros.
func wantContents(t *testing.T, p *Pool, id string, size int64, text string) {
	t.Helper()
	dev, err := p.Attach(t.Context(), id, 0)
	must(t, err)
	defer dev.Close()
	got, err := io.ReadAll(dev)
	if start := bytes.TrimRight(got, "\x00"); err != nil || int64(len(got)) != size || string(start) != text {
		t.Errorf("disk %s has %d bytes, and data up to byte %d (%v)", id, len(got), len(start), err)
	}
}

func TestConformance(t *testing.T) {
	for kind, thin := range map[string]bool{"plain": false, "thin": true} {
		t.Run(kind, func(t *testing.T) {
			p := newPool(t, thin)
			pooltest.Run(t, pooltest.Subject{Pool: p, SetAvailable: func(available bool) {
				if available {
					sh(t, "vgimport %s", p.group)
				} else {
					sh(t, "vgchange --activate n %s; vgexport %[1]s", p.group)
				}
			}})
			must(t, p.TearDown(t.Context()))
		})
	}
}

func TestOnlyOwnVolumesAreTouched(t *testing.T) {
	p := newPool(t, false)
	ctx := t.Context()
	if err := New(define("missing")).SetUp(ctx); !errors.Is(err, pool.ErrAbsent) {
		t.Errorf("the set-up of a missing volume group: %v", err)
	}
	other := define(p.group)
	other.Host = "host2"
	if err := New(other).SetUp(ctx); err == nil || !strings.Contains(err.Error(), "another host") {
		t.Errorf("the set-up by a second host: %v", err)
	}
	if _, err := New(other).List(ctx); !errors.Is(err, pool.ErrUnavailable) {
		t.Errorf("the listing by a second host: %v", err)
	}
	sh(t, "lvcreate --yes --size 4m --name %sa %s", p.prefix, p.group)
	if err := p.Create(ctx, "a", mib, true); !errors.Is(err, fs.ErrExist) {
		t.Errorf("a disk with the name of another's volume: %v", err)
	}
	must(t, p.Remove(ctx, "a"), p.TearDown(ctx))
	sh(t, "lvs %s", p.volumePath("a"))
}

func TestInterruptedStepsShowNoOldData(t *testing.T) {
	p := newPool(t, false)
	ctx := t.Context()
	sh(t, "lvcreate --yes --size 8m --name %sa --addtag %s %s", p.prefix, p.tag, p.group)
	if _, err := p.Open(ctx, "a", false); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a disk that was not cleared: %v", err)
	}
	must(t, p.Create(ctx, "a", 5*mib, true))
	write(t, p, "a", 0, []byte("mine"))

	sh(t, "lvextend --size 32m %s; vgchange --activate n %s", p.volumePath("a"), p.group) // and a reboot
	p = restarted(p)
	wantContents(t, p, "a", 5*mib, "mine")
	must(t, p.Resize(ctx, "a", 30*mib, true))
	wantContents(t, p, "a", 30*mib, "mine")
}

func TestMinorIsChosenWhileTheDiskIsOpen(t *testing.T) {
	p := newPool(t, false)
	ctx := t.Context()
	must(t, p.Create(ctx, "a", mib, true), p.Create(ctx, "b", mib, true))
	d, err := p.Open(ctx, "a", true)
	must(t, err)
	defer d.Close()
	_, err = d.WriteAt([]byte("cached"), 0)
	must(t, err)
	const minor = loop.FirstMinor + 7*loop.MinorStep
	if _, err := p.Attach(ctx, "a", minor); !errors.Is(err, loop.ErrInUse) {
		t.Errorf("a disk that is being written: %v", err)
	}
	must(t, d.Release())
	dev, err := p.Attach(ctx, "a", minor)
	must(t, err)
	if loop.Minor(dev) != minor {
		t.Errorf("the device is %s", dev.Name())
	}
	wantContents(t, p, "a", mib, "cached")
	for id, number := range map[string]uint32{"a": minor + 1, "b": minor} {
		if _, err := p.Attach(ctx, id, number); !errors.Is(err, runtime.ErrDeviceTaken) {
			t.Errorf("disk %s with the minor number %d: %v", id, number, err)
		}
	}
	if _, err := p.Open(ctx, "a", true); !errors.Is(err, loop.ErrInUse) {
		t.Errorf("writing a disk that is in use: %v", err)
	}
	must(t, dev.Close())
	write(t, p, "a", 0, []byte("x"))
}

func TestThinPoolIsWatched(t *testing.T) {
	p := newPool(t, true)
	ctx := t.Context()
	must(t, p.Create(ctx, "a", 1<<40, false))
	const chunk = 192 << 10
	write(t, p, "a", 1000*chunk, bytes.Repeat([]byte{1}, 139*mib))
	write(t, p, "a", 5*chunk, []byte{1})
	d, err := p.Open(ctx, "a", false)
	must(t, err)
	want := runtime.Extents{{Start: 5 * chunk, End: 6 * chunk}, {Start: 1000 * chunk, End: 1742 * chunk}}
	if data, err := d.Data(); err != nil || !slices.Equal(data, want) {
		t.Errorf("the data lies in %v, want %v (%v)", data, want, err)
	}
	must(t, d.Close())
	sh(t, "vgchange --activate n %s", p.group)
	if l, err := p.List(ctx); err != nil || !strings.Contains(l.Warning, "97% full") || l.Available != 0 {
		t.Errorf("the listing of a full pool is %+v (%v)", l, err)
	}
	if err := p.Create(ctx, "b", mib, false); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("a new disk in a full pool: %v", err)
	}
	must(t, p.Resize(ctx, "a", 16*mib, false))
	if l, err := p.List(ctx); err != nil || l.Warning != "" || l.Available < 140*mib {
		t.Errorf("after the disk has shrunk, the listing is %+v (%v)", l, err)
	}
	sh(t, "lvchange --zero n %s", p.thinPath())
	if err := p.Create(ctx, "b", mib, false); !errors.Is(err, pool.ErrUnavailable) {
		t.Errorf("a new disk in a pool that does not clear blocks: %v", err)
	}
}

func TestMissingProgramsAreExplained(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	p := New(define("vg0"))
	if _, err := p.List(t.Context()); !errors.Is(err, pool.ErrUnavailable) || !strings.Contains(err.Error(), "lvm2") {
		t.Errorf("the listing: %v", err)
	}
	if err := p.SetUp(t.Context()); !errors.Is(err, pool.ErrAbsent) {
		t.Errorf("the set-up: %v", err)
	}
}

func TestUnknownDumpIsRefused(t *testing.T) {
	const start = `<superblock uuid="" data_block_size="128" nr_data_blocks="9">` + "\n" + `<device dev_id="1">` + "\n"
	for _, dump := range []string{"", start + `<range_mapping length="2" origin_begin="1" data_begin="0" time="0"/>`} {
		if mapped, err := parseDump(strings.NewReader(dump)); err == nil {
			t.Errorf("%q gives %v", dump, mapped)
		}
	}
}
