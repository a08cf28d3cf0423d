// Package anondev chooses the device number of a file system that has no block device, such as an overlay. The kernel
// gives such a file system the lowest free minor number of major 0 (get_anon_bdev in fs/super.c). A Pool occupies the
// other free numbers with placeholders, which are unmounted ramfs superblocks, so that the wanted number is the lowest.
//
// The one rule for callers: mount through Pool.Mount and call Pool.Reclaim after the unmount, or the kernel gives the
// number to the next file system that anybody mounts.
package anondev

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

const (
	// first is the lowest number of a container. The numbers below it are for the file systems that the host mounts
	// while no agent runs.
	first = 1024
	// spares are the highest numbers of a pool. A container gets one of them if its own number is in use.
	spares = 128
	// MinSize and MaxSize bound the size with which a pool starts.
	MinSize = first + 2*spares
	MaxSize = 1 << 16

	// A pool grows by blocks. The other mounts of the host, about twenty for each container with systemd, have the
	// numbers just above the pool. So the lowest third of a block is never assigned, and the rest from the top down.
	blockSize = 24 << 10
	maxBlocks = windowBlocks + 4 // enough for the highest index of a container
	// maxMinor bounds the numbers that a checkpoint can ask for.
	maxMinor = MaxSize + maxBlocks*blockSize
	// otherFiles is the number of file descriptors that a growing pool leaves to the rest of the process.
	otherFiles = 8 << 10

	// A pool that shares its kernel must occupy the lower numbers at each mount, at about 60 microseconds each.
	sharedFirst = 512
	sharedCount = 32
	// Expect leaves this many low numbers free for other mounts, which would otherwise take those of containers.
	sharedMargin = 64
	// Expect keeps its numbers for this long at least, because the next migration of a drain needs them again.
	linger = time.Second

	// A superblock ends some time after its unmount if another mount namespace or a forked process still refers to it.
	releaseTimeout = 2 * time.Second
	poll           = 5 * time.Millisecond
)

// Pool hands out the device numbers of one host's container roots. It is safe for concurrent use.
type Pool struct {
	size  uint32 // at the start
	block uint32 // blockSize, except in tests

	mu       sync.Mutex
	blocks   uint32         // by how many it has grown
	held     map[uint32]int // minor number -> descriptor of its placeholder
	reserved map[uint32]int // minor number -> the container that has a checkpoint with it
	wished   map[uint32]int // likewise, see Wish
	expected map[int]bool   // containers that are about to be mounted
	lingers  time.Time      // until when the numbers of Expect are kept anyway
	closed   bool

	windowsEnd uint32           // the lowest number above the first windows; 0 without them
	lent       map[uint32]int   // minor number -> the container that boots
	pins       map[*os.File]int // tmpfs -> its container
}

// New returns a pool that occupies every free number below size until it is closed, so that the numbers which the
// cluster allocates stay free on this host. Each takes a file descriptor and about 5 KiB of kernel memory.
//
// Size 0 is for agents that share a kernel. Such a pool keeps only the numbers given to Reserve.
func New(size int) (*Pool, error) {
	inRange := MinSize <= size && size <= MaxSize
	if size != 0 && !inRange {
		return nil, fmt.Errorf("%d device numbers cannot be reserved: use 0, or %d to %d", size, MinSize, MaxSize)
	}
	p := &Pool{
		size: uint32(size), block: blockSize, held: map[uint32]int{}, reserved: map[uint32]int{},
		expected: map[int]bool{}, wished: map[uint32]int{}, lent: map[uint32]int{}, pins: map[*os.File]int{},
	}
	if size > 0 {
		if err := p.fill(p.size - 1); err != nil {
			p.Close()
			return nil, err
		}
		p.trim()
	}
	return p, nil
}

// Shared reports whether the pool was created with size 0.
func (p *Pool) Shared() bool { return p.size == 0 }

// Number returns the minor number for a container's cluster-wide index. It is the same on all hosts whose pools started
// with the same size. Numbers repeat only if the pool cannot grow.
func (p *Pool) Number(index int) uint32 {
	if p.Shared() {
		return sharedFirst + uint32(index)%sharedCount
	}
	if p.Cover(index) != nil { // the caller of Cover for the whole cluster reports that
		index %= int(p.capacity(0))
	}
	if uint32(index) < p.capacity(0) {
		return first + uint32(index)
	}
	beyond := uint32(index) - p.capacity(0)
	return p.size + (windowBlocks+beyond/p.perBlock()+1)*p.block - 1 - beyond%p.perBlock()
}

func (p *Pool) perBlock() uint32 { return p.block / 3 * 2 }

// capacity returns for how many containers the pool has the number of a root after it has grown by that many blocks.
func (p *Pool) capacity(blocks uint32) uint32 {
	rootBlocks := max(blocks, windowBlocks) - windowBlocks
	return p.size - first - spares + rootBlocks*p.perBlock()
}

// covered returns how many containers the cluster can have before the pool must grow.
func (p *Pool) covered() uint32 {
	if p.blocks < windowBlocks {
		return min(p.capacity(p.blocks), p.windowCount())
	}
	return p.capacity(p.blocks)
}

// end returns the lowest number above the pool.
func (p *Pool) end() uint32 { return p.size + p.blocks*p.block }

// Cover grows the pool until it has the numbers of all containers up to an index. Call it with the highest index in the
// cluster, because any container may migrate to this host. Each block takes 120 MiB of kernel memory.
//
// It delays all mounts meanwhile: those of a starting container would take numbers out of the new block.
func (p *Pool) Cover(index int) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for !p.Shared() && !p.closed && uint32(index) >= p.covered() {
		if err := p.grow(); err != nil {
			return fmt.Errorf("cannot reserve device numbers for more than %d containers: %w", p.covered(), err)
		}
	}
	return nil
}

func (p *Pool) grow() error {
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		return err
	}
	if need := uint64(p.end() + p.block + otherFiles); files.Cur < need {
		return fmt.Errorf("the agent may open %d files and needs %d; raise LimitNOFILE of its service", files.Cur, need)
	}
	if p.blocks == maxBlocks {
		return errors.New("the pool has its largest size")
	}
	defer p.trim()
	if err := p.fill(p.end() + p.block - 1); err != nil {
		return err
	}
	p.blocks++
	return nil
}

// Mount calls mount, which must mount one file system on dir, so that the file system gets the minor number want. If
// that number is in use, Mount takes another free number; with required it returns runtime.ErrDeviceTaken instead.
func (p *Pool) Mount(id int, want uint32, required bool, dir string, mount func() error) error {
	for deadline := time.Now().Add(releaseTimeout); ; time.Sleep(poll) {
		late := time.Now().After(deadline)
		err := p.tryMount(id, want, required, dir, mount)
		giveUp := late && required
		if !errors.Is(err, runtime.ErrDeviceTaken) || giveUp {
			return err
		}
		if late { // other mounts keep winning the race; any number will do
			return mount()
		}
	}
}

func (p *Pool) tryMount(id int, want uint32, required bool, dir string, mount func() error) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.expected, id)
	defer func() { go p.locked(p.trim) }() // the caller may be in the downtime of a migration
	if err := p.fill(max(want, p.highestReserved())); err != nil {
		return err
	}
	if _, free := p.held[want]; !free && required {
		return runtime.ErrDeviceTaken
	} else if !required && !p.usable(id, want) {
		if want, err = p.substitute(id, want); err != nil {
			return err
		}
	}
	p.release(want)
	if err := mount(); err != nil {
		return errors.Join(err, p.fill(want))
	}
	var st unix.Stat_t
	if err := unix.Stat(dir, &st); err == nil && unix.Minor(st.Dev) == want {
		return nil
	}
	if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
		return fmt.Errorf("failed to unmount %s, which got the wrong device number: %w", dir, err)
	}
	return errors.Join(runtime.ErrDeviceTaken, p.fill(want))
}

// highestReserved bounds the numbers to occupy before a mount. A number that was still in use when it was reserved may
// be free by now, and the mounts of a starting container would take it while the lower numbers are occupied.
func (p *Pool) highestReserved() (last uint32) {
	for minor := range p.reserved {
		if minor < maxMinor {
			last = max(last, minor)
		}
	}
	return last
}

// usable reports whether a number is free and not reserved for another container.
func (p *Pool) usable(id int, minor uint32) bool {
	_, free := p.held[minor]
	owner, reserved := p.reserved[minor]
	reservedForOther := reserved && owner != id
	return free && !reservedForOther
}

// substitute finds a usable number. It prefers the spares, because the other hosts keep those free too.
func (p *Pool) substitute(id int, want uint32) (uint32, error) {
	if !p.Shared() {
		if err := p.fill(p.size - 1); err != nil {
			return 0, err
		}
		for i := range uint32(spares) {
			if n := p.size - 1 - (want+i)%spares; p.usable(id, n) {
				return n, nil
			}
		}
	}
	for from := max(want, p.end()); ; {
		for _, n := range slices.Sorted(maps.Keys(p.held)) {
			if n >= from && p.usable(id, n) {
				return n, nil
			}
		}
		if _, err := p.take(); err != nil {
			return 0, err
		}
	}
}

// Free reports whether a mount could get a number now.
func (p *Pool) Free(minor uint32) (free bool, err error) {
	p.locked(func() {
		defer p.trim()
		err = p.fill(minor)
		_, free = p.held[minor]
	})
	return free, err
}

// Expect does most of the work of a container's next Mount in advance. Mount, Reclaim or Forget ends its effect.
func (p *Pool) Expect(id int) {
	if p.Shared() {
		p.locked(func() {
			p.expected[id] = true
			p.lingers = time.Now().Add(linger)
			time.AfterFunc(linger, func() { p.locked(p.trim) })
			_ = p.fill(sharedFirst - sharedMargin) // Mount reports the error
			p.trim()
		})
	}
}

// Reserve keeps a number for a container that has a checkpoint with it, until Forget.
func (p *Pool) Reserve(id int, minor uint32) {
	p.locked(func() {
		p.reserved[minor] = id
		_ = p.fill(minor) // Mount reports the error
		p.trim()
	})
}

// Forget ends the reservations of a container.
func (p *Pool) Forget(id int) {
	p.locked(func() {
		deleteOwned(p.reserved, id)
		deleteOwned(p.wished, id)
		delete(p.expected, id)
		p.trim()
	})
}

// Reclaim takes back the number of a container's root that was just unmounted; 0 if it was not mounted.
func (p *Pool) Reclaim(id int, minor uint32) {
	reclaim := func() (done bool) {
		p.mu.Lock()
		defer p.mu.Unlock()
		defer p.trim()
		if minor == 0 {
			return true
		}
		hasWished := p.occupyWished(id)
		if _, held := p.held[minor]; held || !p.keeps(minor) || p.fill(minor) != nil {
			return hasWished
		}
		_, hasRoot := p.held[minor]
		return hasRoot && hasWished
	}
	p.locked(func() { delete(p.expected, id) })
	if reclaim() {
		return
	}
	go func() {
		for pause := poll; pause < releaseTimeout && !reclaim(); pause *= 2 {
			time.Sleep(pause)
		}
	}()
}

// Close releases all numbers.
func (p *Pool) Close() {
	p.locked(func() {
		p.closed = true
		p.trim()
	})
}

func (p *Pool) locked(do func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	do()
}

func (p *Pool) keeps(minor uint32) bool {
	_, reserved := p.reserved[minor]
	expects := len(p.expected) > 0 || time.Now().Before(p.lingers)
	if _, lent := p.lent[minor]; lent || p.closed {
		return false
	}
	if _, wished := p.wished[minor]; wished || p.inWindow(minor) {
		return true
	}
	expected := expects && minor < sharedFirst-sharedMargin
	return minor < p.end() || reserved || expected
}

// fill occupies every free number up to and including last, and usually one more.
func (p *Pool) fill(last uint32) error {
	if last >= maxMinor {
		return runtime.ErrDeviceTaken
	}
	for {
		if minor, err := p.take(); err != nil || minor >= last {
			return err
		}
	}
}

// trim releases the placeholders that the pool does not keep, the lowest first: other mounts take that one next.
func (p *Pool) trim() {
	var surplus []uint32
	for minor := range p.held {
		if !p.keeps(minor) {
			surplus = append(surplus, minor)
		}
	}
	slices.Sort(surplus)
	for _, minor := range surplus {
		p.release(minor)
	}
}

func (p *Pool) release(minor uint32) {
	unix.Close(p.held[minor])
	delete(p.held, minor)
}

// take occupies the lowest free number and returns it.
func (p *Pool) take() (minor uint32, err error) {
	context, err := unix.Fsopen("ramfs", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return 0, fmt.Errorf("failed to reserve a device number: %w", err)
	}
	var st unix.Stat_t
	if err = unix.FsconfigCreate(context); err == nil {
		var mount int
		if mount, err = unix.Fsmount(context, unix.FSMOUNT_CLOEXEC, 0); err == nil {
			err = errors.Join(unix.Fstat(mount, &st), unix.Close(mount))
		}
	}
	if err != nil {
		unix.Close(context)
		return 0, fmt.Errorf("failed to reserve a device number: %w", err)
	}
	p.held[unix.Minor(st.Dev)] = context
	return unix.Minor(st.Dev), nil
}
