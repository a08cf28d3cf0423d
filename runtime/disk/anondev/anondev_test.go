package anondev

import (
	"errors"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// high is above the numbers of the labs that may run on this kernel at the same time.
const high = 1500

func newPool(t *testing.T, size int) *Pool {
	testenv.NeedRoot(t)
	testenv.NeedOpenFiles(t, 10<<10)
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
	// The superblock lives on while a mount namespace of another test has a copy of the mount.
	held := false
	for end := time.Now().Add(time.Minute); !held && time.Now().Before(end); time.Sleep(poll) {
		p.Reclaim(1, want)
		p.locked(func() { _, held = p.held[want] })
	}
	if !held {
		t.Errorf("the pool has not taken %d back", want)
	}
}

func TestEveryContainerHasItsOwnNumber(t *testing.T) {
	const containers = 65519
	p := &Pool{size: 4096, block: blockSize, blocks: maxBlocks}
	seen := map[uint32]bool{}
	for index := range containers {
		n := p.Number(index)
		if spare := n >= p.size-spares && n < p.size; seen[n] || spare || n < first || n >= p.end() {
			t.Fatalf("container %d has the number %d", index, n)
		}
		seen[n] = true
	}
}

func TestPoolGrowsAroundOtherMounts(t *testing.T) {
	p := newPool(t, high)
	p.block = 300
	above, _, err := mount(t, newPool(t, 0), 1, high, false) // where a mount of a running container would be
	if err != nil {
		t.Fatal(err)
	}
	index := int(p.capacity(0))
	if err := p.Cover(index); err != nil {
		t.Fatal(err)
	}
	want := p.Number(index)
	p.locked(func() {
		if _, held := p.held[want]; !held || want == above || want == first {
			t.Errorf("the pool does not hold %d for the container; another mount has %d", want, above)
		}
	})
	if got, _, err := mount(t, p, 2, want, true); err != nil || got != want {
		t.Errorf("got %d, want %d: %v", got, want, err)
	}
}

func TestPoolThatCannotGrowRepeatsNumbers(t *testing.T) {
	p := &Pool{size: 4096, block: 1 << 31} // more than a process may open
	if err := p.Cover(2944); err == nil || !strings.Contains(err.Error(), "LimitNOFILE") {
		t.Errorf("the error is %v", err)
	}
	if got := p.Number(2944); got != first {
		t.Errorf("got %d", got)
	}
}

func TestTmpfsGetsNoNumberOfOthers(t *testing.T) {
	p := &Pool{size: 4096, block: blockSize, blocks: windowBlocks + 1, wished: map[uint32]int{5000: 1, 5001: 2}}
	for minor, want := range map[uint32]bool{
		50: true, 4096: true, 4096 + windows*windowSize: true, 5000: true, 5001: false, 4095: false,
		p.Number(0): false, p.Number(2944): false, p.Number(int(p.capacity(p.blocks)) - 1): false,
	} {
		if p.suitsTmpfs(1, minor) != want {
			t.Errorf("number %d: want %v", minor, want)
		}
	}
}

// Containers with the same window cannot migrate to each other's host while they use a file in /dev/shm.
func TestCoveredContainersHaveTheirOwnWindows(t *testing.T) {
	p := &Pool{size: 4096, block: blockSize, windowsEnd: 4096 + windows*windowSize}
	seen := map[uint32]bool{}
	for index := range 3328 {
		if uint32(index) >= p.covered() {
			p.blocks++
		}
		for offset := range uint32(windowSize) {
			minor := p.windowStart(index) + offset
			if seen[minor] || !p.inWindow(minor) || !p.suitsTmpfs(1, minor) {
				t.Fatalf("container %d has the number %d", index, minor)
			}
			seen[minor] = true
		}
	}
}

func TestWindowIsKeptUnlessLent(t *testing.T) {
	p := newPool(t, high)
	p.windowsEnd = high + 2*windowSize
	end := p.Lend(1, windows+1)
	if p.keeps(high+windowSize) || !p.keeps(high) {
		t.Error("the pool has not freed just the second window")
	}
	end()
	if !p.keeps(high + windowSize) {
		t.Error("the pool does not take the window back")
	}
}
