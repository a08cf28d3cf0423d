package anondev

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// high is above the numbers of the labs that may run on this kernel at the same time.
const high = 1500

func newPool(t *testing.T, size int) *Pool {
	testenv.NeedRoot(t)
	p, err := New(size)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	return p
}

// mount mounts a tmpfs through the pool and returns its minor number and a function that unmounts it.
func mount(t *testing.T, p *Pool, id int, want uint32, required bool) (uint32, func(), error) {
	dir := t.TempDir()
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	err := p.Mount(id, want, required, dir, func() error { return unix.Mount("tmpfs", dir, "tmpfs", 0, "") })
	var st unix.Stat_t
	err = errors.Join(err, unix.Stat(dir, &st))
	return unix.Minor(st.Dev), func() { _ = unix.Unmount(dir, 0); p.Reclaim(id, unix.Minor(st.Dev)) }, err
}

func TestMountGetsItsNumberOrFails(t *testing.T) {
	p := newPool(t, 0)
	got, unmount, err := mount(t, p, 1, high, true)
	if err != nil || got != high {
		t.Fatalf("got %d: %v", got, err)
	}
	if free, err := p.Free(high); free || err != nil {
		t.Errorf("the number of a mounted file system is free: %v", err)
	}
	if _, _, err := mount(t, p, 2, high, true); !errors.Is(err, runtime.ErrDeviceTaken) {
		t.Errorf("a second mount that requires the number: %v", err)
	}
	if got, _, err := mount(t, p, 2, high, false); err != nil || got <= high {
		t.Errorf("a second mount that does not require the number got %d: %v", got, err)
	}
	p.Reserve(1, high)
	unmount()
	if got, _, err := mount(t, p, 3, high, false); err != nil || got == high {
		t.Errorf("another container got the reserved number: %v", err)
	}
	if got, _, err := mount(t, p, 1, high, true); err != nil || got != high {
		t.Errorf("its owner got %d in place of the reserved number: %v", got, err)
	}
}

func TestNumberThatWasInUseIsReservedBeforeTheNextMount(t *testing.T) {
	p, other := newPool(t, 0), newPool(t, 0)
	other.Reserve(1, high+5)
	p.Reserve(1, high+5)
	other.Close()
	if _, _, err := mount(t, p, 2, high, false); err != nil {
		t.Fatal(err)
	}
	if free, err := newPool(t, 0).Free(high + 5); free || err != nil {
		t.Errorf("other mounts can take the reserved number: %v", err)
	}
}

func TestPoolKeepsOtherMountsOutOfItsRange(t *testing.T) {
	p := newPool(t, high)
	want := p.Number(7)
	got, unmount, err := mount(t, p, 1, want, false)
	if err != nil || got != want {
		t.Fatalf("got %d, want %d: %v", got, want, err)
	}
	if spare, _, err := mount(t, p, 2, want, false); err != nil || spare < high-spares || spare >= high {
		t.Errorf("a container whose number is in use got %d, which is not a spare: %v", spare, err)
	}
	unmount()
	p.locked(func() {
		if _, held := p.held[want]; !held {
			t.Errorf("the pool has not taken %d back", want)
		}
	})
}
