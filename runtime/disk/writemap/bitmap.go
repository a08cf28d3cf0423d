package writemap

import (
	"fmt"
	"math/bits"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blocktrace"
)

const (
	// growth is by how many bytes a device can grow while its bitmap stays complete. It costs 16 KiB.
	growth = 64 << 30
	// surplusAge is how long a write can be on its way from the tracepoint to an idle device.
	surplusAge = 100 * time.Millisecond
)

// Bitmap holds the written regions of one device. Its methods must not be called concurrently.
type Bitmap struct {
	recorder *Recorder
	device   uint64
	memory   []byte
	words    []atomic.Uint64 // in memory

	// A write that fails before it reaches the device, as one with RWF_NOWAIT can, is never counted there.
	surplus      int64 // sectors
	surplusSince time.Time
}

// Start begins an empty bitmap for a device with a size in bytes, and replaces its former one. If a write is pending
// meanwhile, a later Take reports that the bitmap is incomplete.
func (r *Recorder) Start(device uint64, size int64) (*Bitmap, error) {
	array, err := ebpf.NewMap(arraySpec(headerWords + 2*int((size+growth)/runtime.RegionSize/64)))
	if err != nil {
		return nil, fmt.Errorf("failed to create a bitmap of writes: %w", err)
	}
	defer array.Close()
	b, err := r.open(device, array)
	if err != nil {
		return nil, err
	}
	err = blocktrace.EnableCounters(device)
	var written int64
	if err == nil {
		written, _, err = blocktrace.Counters(device)
	}
	if err == nil {
		b.words[wordOffset].Store(uint64(-written))
		b.words[wordID].Store(rand.Uint64() | 1)
		b.words[wordSkips].Store(r.skips())
		err = r.set(device, array)
	}
	if err != nil {
		b.Close()
		return nil, fmt.Errorf("failed to begin a bitmap of writes: %w", err)
	}
	return b, nil
}

// Resume returns the bitmap of a device if it has the given ID, and otherwise nil.
func (r *Recorder) Resume(device, id uint64) *Bitmap {
	var array *ebpf.Map
	if r.devices.Lookup(blocktrace.KernelNumber(device), &array) != nil {
		return nil
	}
	defer array.Close()
	b, err := r.open(device, array)
	if err != nil {
		return nil
	}
	if b.ID() != id {
		b.Close()
		return nil
	}
	return b
}

func (r *Recorder) open(device uint64, array *ebpf.Map) (*Bitmap, error) {
	words := int(array.MaxEntries())
	memory, err := unix.Mmap(array.FD(), 0, 8*words, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, os.NewSyscallError("mmap", err)
	}
	start := (*atomic.Uint64)(unsafe.Pointer(&memory[0]))
	return &Bitmap{recorder: r, device: device, memory: memory, words: unsafe.Slice(start, words)}, nil
}

// ID returns a random number that identifies the bitmap. It is never zero.
func (b *Bitmap) ID() uint64 { return b.words[wordID].Load() }

// Take returns the regions that were written since the previous call, and those with writes that were pending at that
// call. If complete is false, writes were missed, and the bitmap must be replaced.
func (b *Bitmap) Take() (written runtime.Extents, complete bool) {
	taken := map[int]uint64{}
	for i := headerWords; i < len(b.words); i += 2 {
		if set := b.words[i].Load(); set != 0 {
			b.words[i+1].Or(set) // first, because the agent may be killed at any time
			b.words[i].And(^set)
			taken[i] = set
			written = appendRegions(written, i, set)
		}
	}
	settled, complete := b.compareCounters()
	if !settled {
		for i, set := range taken {
			b.words[i].Or(set)
		}
	}
	return written, complete
}

// compareCounters reports whether every submitted write has completed, and whether the program has seen all writes.
func (b *Bitmap) compareCounters() (settled, complete bool) {
	written, inFlight, err := blocktrace.Counters(b.device) // first, because the program counts a write earlier
	surplus := int64(b.words[wordQueued].Load()-b.words[wordOffset].Load()) - written
	switch {
	case err != nil, surplus < 0, b.words[wordOverflow].Load() != 0:
		return false, false
	case inFlight > 0:
		return false, true
	case surplus == 0:
		b.surplus = 0
		return true, true
	case b.recorder.skips() != b.words[wordSkips].Load(): // the surplus may hide a missed write
		return false, false
	case surplus != b.surplus:
		b.surplus = surplus
		b.surplusSince = time.Now()
	case time.Since(b.surplusSince) > surplusAge:
		b.words[wordOffset].Add(uint64(surplus))
		b.surplus = 0
	}
	return false, true
}

// Unsaved returns the regions that Take has returned since the last call of Saved, also in another process.
func (b *Bitmap) Unsaved() (written runtime.Extents) {
	for i := headerWords; i < len(b.words); i += 2 {
		written = appendRegions(written, i, b.words[i+1].Load())
	}
	return written
}

// Saved empties the result of Unsaved.
func (b *Bitmap) Saved() {
	for i := headerWords; i < len(b.words); i += 2 {
		b.words[i+1].Store(0)
	}
}

// appendRegions appends the regions of the bits that are set in the word with an index.
func appendRegions(to runtime.Extents, index int, set uint64) runtime.Extents {
	for set != 0 {
		lowest := bits.TrailingZeros64(set)
		count := bits.TrailingZeros64(^(set >> lowest))
		start := int64((index-headerWords)/2*64+lowest) * runtime.RegionSize
		to = append(to, runtime.Extent{Start: start, End: start + int64(count)*runtime.RegionSize})
		set &= ^uint64(0) << (lowest + count)
	}
	return to
}

// Stop ends the recording, and closes the bitmap. The device must not have got another bitmap.
func (b *Bitmap) Stop() {
	_ = b.recorder.set(b.device, nil) // the next Start for the device replaces it
	b.Close()
}

// Close releases the memory of this process. The kernel goes on recording.
func (b *Bitmap) Close() {
	b.words = nil
	_ = unix.Munmap(b.memory) // cannot fail for a mapping of ours
}
