// Package pooltest has the conformance suite that every kind of storage pool must pass, and a fake pool.
//
// The one rule for callers: import it only in tests.
package pooltest

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

const (
	mib  = 1 << 20
	size = 17 * mib // not a multiple of the extents of a volume group
)

// Subject is a pool under test.
type Subject struct {
	Pool pool.Managed // set up and empty, with at least 128 MiB
	// SetAvailable takes the pool's storage away or brings it back. If it is nil, that is not tested.
	SetAvailable func(available bool)
}

// Run runs the conformance suite, as root. It leaves the pool empty.
func Run(t *testing.T, s Subject) {
	for _, c := range []struct {
		name string
		run  func(suite)
	}{
		{"create", suite.create},
		{"missing", suite.missing},
		{"full", suite.full},
		{"resize", suite.resize},
		{"attach", suite.attach},
		{"clone", suite.clone},
		{"unavailable", suite.unavailable},
		{"failpoints", suite.failpoints},
	} {
		t.Run(c.name, func(t *testing.T) {
			x := suite{t, s}
			testenv.Must(t, s.Pool.Create(t.Context(), "a", size, false))
			defer func() {
				testenv.Must(t, s.Pool.Remove(t.Context(), "a"), s.Pool.Remove(t.Context(), "b"))
				if left := x.list().Disks; len(left) > 0 {
					t.Errorf("the pool still has %v", left)
				}
			}()
			x.write("a", size-mib, 'a')
			c.run(x)
		})
	}
}

// suite is one test. It starts with the disk "a", whose last MiB is written, and may create the disk "b".
type suite struct {
	*testing.T
	Subject
}

func (s suite) want(step string, err, want error) {
	s.Helper()
	if !errors.Is(err, want) {
		s.Errorf("%s: got %v, want %v", step, err, want)
	}
}

func (s suite) list() pool.Listing {
	s.Helper()
	l, err := s.Pool.List(s.Context())
	testenv.Must(s, err)
	return l
}

func (s suite) open(id string, write bool) *pool.Disk {
	s.Helper()
	d, err := s.Pool.Open(s.Context(), id, write)
	testenv.Must(s, err)
	return d
}

// write fills one MiB of a disk.
func (s suite) write(id string, offset int64, with byte) {
	s.Helper()
	d := s.open(id, true)
	_, err := d.WriteAt(bytes.Repeat([]byte{with}, mib), offset)
	testenv.Must(s, err, d.Sync(), d.Close())
}

// check compares a disk with zeros of a size, in which the MiB that "a" starts with has the given byte.
func (s suite) check(id string, total int64, with byte) {
	s.Helper()
	d := s.open(id, false)
	defer d.Close()
	want := make([]byte, max(total, size))
	copy(want[size-mib:], bytes.Repeat([]byte{with}, mib))
	got, err := io.ReadAll(io.NewSectionReader(d, 0, total))
	if err != nil || d.Size != total || !bytes.Equal(got, want[:total]) {
		s.Errorf("disk %s has %d bytes, want %d, or other contents (%v)", id, d.Size, total, err)
	}
	if d.Data == nil {
		return
	}
	data, err := d.Data()
	for _, e := range data {
		clear(got[e.Start:e.End])
	}
	if err != nil || bytes.Count(got, []byte{0}) != len(got) {
		s.Errorf("disk %s has data outside of %v (%v)", id, data, err)
	}
}

// each calls the methods that need an existing disk, and returns their errors by name.
func (s suite) each(p pool.Pool, id string) map[string]error {
	errs := map[string]error{"resize": p.Resize(s.Context(), id, 2*size, false)}
	_, errs["open"] = p.Open(s.Context(), id, true)
	_, errs["attach"] = p.Attach(s.Context(), id, 0)
	return errs
}

func (s suite) create() {
	s.want("create", s.Pool.Create(s.Context(), "a", size, false), fs.ErrExist)
	s.check("a", size, 'a')
	testenv.Must(s, s.Pool.Remove(s.Context(), "a"), s.Pool.Create(s.Context(), "b", size, true))
	s.check("b", size, 0) // it may have got the blocks of "a"
	l := s.list()
	taken, listed := l.Disks["b"]
	if !listed || len(l.Disks) != 1 || l.Available <= 0 || l.Available > l.Size {
		s.Errorf("the listing is %+v", l)
	}
	d := s.open("b", false)
	defer d.Close()
	if d.Reserved != l.Reserves || l.Reserves && taken < size {
		s.Errorf("the disk takes %d bytes; reserved: %v, the pool reserves: %v", taken, d.Reserved, l.Reserves)
	}
	if strings.Count(s.Pool.Path("*ID*"), "*ID*") != 1 {
		s.Errorf("the path %s does not contain the ID once", s.Pool.Path("*ID*"))
	}
}

func (s suite) missing() {
	for step, err := range s.each(s.Pool, "b") {
		s.want(step, err, fs.ErrNotExist)
	}
}

func (s suite) full() {
	l := s.list()
	if !l.Reserves {
		return
	}
	tooLarge := (l.Size/mib + 64) * mib
	s.want("create", s.Pool.Create(s.Context(), "b", tooLarge, true), unix.ENOSPC)
	s.want("resize", s.Pool.Resize(s.Context(), "a", tooLarge, true), unix.ENOSPC)
	s.check("a", size, 'a')
	s.missing()
}

func (s suite) resize() {
	testenv.Must(s, s.Pool.Resize(s.Context(), "a", 2*size, true))
	s.check("a", 2*size, 'a')
	d := s.open("a", true)
	testenv.Must(s, s.Pool.Resize(s.Context(), "a", size-mib, false), d.Close())
	s.check("a", size-mib, 0)
	testenv.Must(s, s.Pool.Resize(s.Context(), "a", size, false))
	s.check("a", size, 0)
}

func (s suite) attach() {
	if dev, err := s.Pool.Device("a"); dev != nil || err != nil {
		s.Errorf("an unused disk has the device %v (%v)", dev, err)
	}
	d := s.open("a", true)
	defer d.Close()
	testenv.Must(s, d.Release(), exec.Command("mkfs.ext4", "-qF", d.Name(), "17m").Run())
	dev, err := s.Pool.Attach(s.Context(), "a", 0)
	testenv.Must(s, err)
	defer dev.Close()
	root, err := loop.OpenRoot(dev, "")
	testenv.Must(s, err)
	defer root.Close()
	found, err := s.Pool.Device("a")
	testenv.Must(s, err)
	again, err := s.Pool.Attach(s.Context(), "a", loop.Minor(dev))
	testenv.Must(s, err)
	for _, other := range []*os.File{found, again} {
		if other == nil || loop.Minor(other) != loop.Minor(dev) {
			s.Errorf("a disk on %s has the device %v", dev.Name(), other)
		}
		other.Close()
	}
	testenv.Must(s, s.Pool.Resize(s.Context(), "a", 2*size, false))
	if end, err := dev.Seek(0, io.SeekEnd); end != 2*size {
		s.Errorf("after a growth, the device has %d bytes (%v)", end, err)
	}
}

func (s suite) clone() {
	err := s.Pool.Clone(s.Context(), "a", "b")
	if !s.list().Clones {
		s.want("clone", err, errors.ErrUnsupported)
		s.missing()
		return
	}
	testenv.Must(s, err)
	s.want("clone", s.Pool.Clone(s.Context(), "a", "b"), fs.ErrExist)
	s.write("a", size-mib, 'x')
	s.check("a", size, 'x')
	testenv.Must(s, s.Pool.Remove(s.Context(), "a"))
	s.check("b", size, 'a')
}

// failAll calls every method, and wants each to fail with one error and to change nothing.
func (s suite) failAll(p pool.Pool, want error) {
	errs := s.each(p, "a")
	errs["create"] = p.Create(s.Context(), "b", size, false)
	errs["clone"] = p.Clone(s.Context(), "a", "b")
	errs["remove"] = p.Remove(s.Context(), "a")
	_, errs["list"] = p.List(s.Context())
	for step, err := range errs {
		s.want(step, err, want)
		if errors.Is(err, fs.ErrNotExist) {
			s.Errorf("%s: %v says that the disk does not exist", step, err)
		}
	}
}

func (s suite) unavailable() {
	if s.SetAvailable == nil {
		s.Skip("the pool cannot be taken away")
	}
	s.SetAvailable(false)
	s.failAll(s.Pool, pool.ErrUnavailable)
	s.SetAvailable(true)
	s.check("a", size, 'a')
	s.missing()
}

func (s suite) failpoints() {
	kind := func(pool.Definition) pool.Managed { return s.Pool }
	s.failAll(pool.WithFailpoints(kind, func(string) error { return unix.EIO })(pool.Definition{}), unix.EIO)
	s.check("a", size, 'a')
	s.missing()
}
