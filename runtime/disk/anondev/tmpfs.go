package anondev

import (
	"maps"
	"os"
	"time"
)

// runc mounts a container's tmpfs file systems among others, so the pool cannot choose their numbers one by one. It
// frees a window of numbers for each boot, which the other hosts keep. The first windows lie just above the pool's
// first size, and the others in its first blocks. No root has its number there.
const (
	windows      = 256
	windowSize   = 16
	windowBlocks = 3
)

const (
	// maxTakes bounds the free numbers that are occupied to reach that of a tmpfs.
	maxTakes = 4096
	// maxWishes bounds the numbers of a container's earlier checkpoints. A guest can replace a tmpfs before each one.
	maxWishes = 128
	// pinTimeout ends a Pin of a container that keeps running, and may unmount the tmpfs to free its memory.
	pinTimeout = 5 * time.Minute
)

// ReserveWindows occupies the numbers for Lend. It does nothing in a shared pool.
func (p *Pool) ReserveWindows() (err error) {
	if p.Shared() {
		return nil
	}
	p.locked(func() {
		defer p.trim()
		end := p.size + windows*windowSize
		if err = p.fill(end - 1); err == nil {
			p.windowsEnd = end
		}
	})
	return err
}

func (p *Pool) inWindow(minor uint32) bool { return p.size <= minor && minor < p.lastWindowEnd() }

func (p *Pool) lastWindowEnd() uint32 {
	if p.blocks == 0 {
		return p.windowsEnd
	}
	return p.size + min(p.blocks, windowBlocks)*p.block
}

func (p *Pool) windowCount() uint32 {
	return windows + min(p.blocks, windowBlocks)*(p.perBlock()/windowSize)
}

// windowStart returns the lowest number of the window for a cluster-wide index. Windows repeat after windowCount.
func (p *Pool) windowStart(index int) uint32 {
	window := uint32(index) % p.windowCount()
	if window < windows {
		return p.size + window*windowSize
	}
	beyond := window - windows
	perBlock := p.perBlock() / windowSize
	blockEnd := p.size + (beyond/perBlock+1)*p.block
	return blockEnd - (beyond%perBlock+1)*windowSize
}

// Lend frees the window of a container's cluster-wide index until end is called. Any mount may take those numbers.
func (p *Pool) Lend(id, index int) (end func()) {
	p.locked(func() {
		start := p.windowStart(index)
		for minor := start; minor < start+windowSize; minor++ {
			if p.inWindow(minor) && p.suitsTmpfs(id, minor) {
				p.lent[minor] = id
			}
		}
		p.trim()
	})
	return func() {
		p.locked(func() {
			deleteOwned(p.lent, id)
			p.occupy(p.lastWindowEnd())
			p.trim()
		})
	}
}

// Wish keeps the numbers of a container's tmpfs file systems whenever they are free, until Forget.
func (p *Pool) Wish(id int, minors []uint32) {
	p.locked(func() {
		count := 0
		for _, owner := range p.wished {
			if owner == id {
				count++
			}
		}
		if count > maxWishes && len(minors) > 0 {
			deleteOwned(p.wished, id)
		}
		for _, minor := range minors {
			p.wished[minor] = id
		}
		p.occupyWished(id)
		p.trim()
	})
}

// Pin keeps a tmpfs alive until Unpin, so that no other mount takes its number when the container's processes exit.
// The pool closes the file.
func (p *Pool) Pin(id int, tmpfs *os.File) {
	p.locked(func() { p.pins[tmpfs] = id })
	time.AfterFunc(pinTimeout, func() {
		p.locked(func() { delete(p.pins, tmpfs) })
		tmpfs.Close()
	})
}

// Unpin closes the pins of a container, and takes back the numbers.
func (p *Pool) Unpin(id int) {
	var pins map[*os.File]int
	p.locked(func() {
		pins = maps.Clone(p.pins)
		deleteOwned(p.pins, id)
	})
	for pin, owner := range pins {
		if owner == id {
			pin.Close() // without the lock, because it frees the memory of the files
			p.Wish(id, nil)
		}
	}
}

// Claim calls create, which must create one superblock, so that it gets a minor number if the container may have that.
// Another mount can win the race. Claim reports whether a further attempt is then worthwhile.
func (p *Pool) Claim(id int, minor uint32, create func() error) (retry bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.suitsTmpfs(id, minor) {
		return false, create()
	}
	defer p.trim()
	p.occupy(minor)
	_, free := p.held[minor]
	if free {
		p.release(minor)
	}
	_, wished := p.wished[minor]
	kept := wished || p.inWindow(minor) // a forked process may still have the placeholder of the last attempt
	err = create()
	p.occupy(minor) // the superblock may have got a lower number that has just become free
	return free || kept, err
}

// CanClaim reports whether Claim could give a number to a container now.
func (p *Pool) CanClaim(id int, minor uint32) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.trim()
	p.occupy(minor)
	_, free := p.held[minor]
	return free && p.suitsTmpfs(id, minor)
}

// suitsTmpfs reports whether a number is neither meant for a root nor kept for another container.
func (p *Pool) suitsTmpfs(id int, minor uint32) bool {
	_, reserved := p.reserved[minor]
	owner, wished := p.wished[minor]
	wishedByOther := wished && owner != id
	return !reserved && !wishedByOther && !p.isForRoots(minor)
}

func (p *Pool) isForRoots(minor uint32) bool {
	if minor < p.size {
		return minor >= first
	}
	inRootBlock := p.size+windowBlocks*p.block <= minor && minor < p.end()
	return inRootBlock && (minor-p.size)%p.block >= p.block-p.perBlock()
}

// occupyWished occupies the free numbers of the windows and of a container's wishes. It reports whether the pool
// already had all of the latter.
func (p *Pool) occupyWished(id int) (complete bool) {
	var last uint32
	for minor, owner := range p.wished {
		if _, held := p.held[minor]; owner == id && !held {
			last = max(last, minor)
		}
	}
	p.occupy(max(last, p.lastWindowEnd()))
	return last == 0
}

// occupy is fill with a bounded effort. It does nothing for 0.
func (p *Pool) occupy(last uint32) {
	for i := 0; i < maxTakes && last > 0; i++ {
		if minor, err := p.take(); err != nil || minor >= last {
			return
		}
	}
}

func deleteOwned[K comparable](owners map[K]int, id int) {
	maps.DeleteFunc(owners, func(_ K, owner int) bool { return owner == id })
}
