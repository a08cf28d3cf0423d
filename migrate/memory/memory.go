// Package memory copies a container's memory to another host. Reader reads the running processes in rounds, and Serve
// takes the last pass from a dumping CRIU. Sender sends only the pages that the target lacks. Store writes them on the
// target as CRIU images. It also stages them for the restore. In post-copy, Lazy puts them into the restored processes.
//
// It owns the format of a pass and CRIU's page formats. It knows nothing about streams, freezing or restoring.
//
// The one rule for callers: a round is only an optimization, because the container runs while it is read. The last pass
// decides what the memory contains: it compares every page that CRIU dumps with what was sent, by hash.
package memory

import (
	"bytes"
	"errors"
	"fmt"
)

// PageSize is the size of a page in bytes.
const PageSize = 4096

// Space identifies an address space or a shared memory segment, in CRIU's encoding. The lowest byte is the kind. The
// other bytes are the PID inside the container, or the inode number.
type Space uint64

// The kinds of spaces.
const (
	kindProcess = 1
	kindShared  = 2
)

// ProcessSpace returns the private memory of the process with the given PID inside the container.
func ProcessSpace(pid int) Space { return Space(uint64(pid)<<8 | kindProcess) }

// SharedSpace returns the shared memory with the given inode number. Its pages are numbered from zero.
func SharedSpace(inode uint64) Space { return Space(inode<<8 | kindShared) }

// Shared reports whether s is shared memory.
func (s Space) Shared() bool { return uint64(s)&0xff == kindShared }

func (s Space) id() uint64 { return uint64(s) >> 8 }

func (s Space) valid() bool {
	switch uint64(s) & 0xff {
	case kindProcess:
		return s.id() > 0 && s.id() <= maxPID
	case kindShared:
		return true // the first System V segment of a container has number 0
	}
	return false
}

// Limits on what a peer may send. PIDs have 22 bits, and addresses at most 57.
const (
	maxPID  = 1 << 22
	maxPage = 1 << (57 - 12)
)

// image returns the name of CRIU's pagemap image for s.
func (s Space) image() string {
	if uint64(s)&0xff == kindShared {
		return fmt.Sprintf("pagemap-shmem-%d.img", s.id())
	}
	return fmt.Sprintf("pagemap-%d.img", s.id())
}

var zeroPage [PageSize]byte

// startsWithZeroPage reports whether the first page of data holds only zeros.
func startsWithZeroPage(data []byte) bool { return bytes.Equal(data[:PageSize], zeroPage[:]) }

// countZeros returns how many pages of data hold only zeros.
func countZeros(data []byte) (n int) {
	for ; len(data) > 0; data = data[PageSize:] {
		if startsWithZeroPage(data) {
			n++
		}
	}
	return n
}

// maxRun is how many pages one record may carry.
const maxRun = 256

// runBuffer holds maxRun pages.
type runBuffer [maxRun * PageSize]byte

// spareBuffers passes buffers from the rounds to the last pass. Allocating and clearing new ones during the downtime
// would take longer than the work itself.
var spareBuffers = make(chan *runBuffer, 8)

func getBuffer() *runBuffer {
	select {
	case b := <-spareBuffers:
		return b
	default:
		return new(runBuffer)
	}
}

func (b *runBuffer) release() {
	select {
	case spareBuffers <- b:
	default:
	}
}

// Stats describes one pass.
type Stats struct {
	Pages int   // examined
	Sent  int   // that the target did not have
	Bytes int64 // transferred
}

// ErrProtocol marks invalid data from a peer or from CRIU.
var ErrProtocol = errors.New("memory protocol violation")
