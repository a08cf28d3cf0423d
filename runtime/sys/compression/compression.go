// Package compression sends a stream to another host in blocks, and compresses them while the link is slower than the
// compression. It needs no setting. It uses at most one core for each stream, and holds no buffers while it is idle.
//
// A block has a header with two sizes of four bytes: that of its data, and that of its body. If they are equal, the
// body is the data. Otherwise the body is smaller, and is a zstd frame.
//
// The one rule for callers: end every use of a Writer with Flush, because it writes in the background.
package compression

import (
	"fmt"
	"sync"
	"weak"
)

// Version identifies the format of the blocks and of the streams in them. A protocol exchanges it before the first
// block.
const Version = 3

// CheckPeer fails unless the version that a peer has stated is Version. Self and peer are the names of the hosts.
func CheckPeer(self, peer string, version int) error {
	if version == Version {
		return nil
	}
	older := self
	if version < Version {
		older = peer
	}
	return fmt.Errorf("%s and %s transfer data in different formats; upgrade vzcluster on %s", self, peer, older)
}

const (
	headerSize = 8
	maxBlock   = 512 << 10 // bytes of data; it limits what a peer can make this host allocate
)

// buffer holds a block with its header. The spare bytes let zstd exceed the size of data that it cannot compress.
type buffer [headerSize + maxBlock + 1024]byte

var buffers = sync.Pool{New: func() any { return new(buffer) }}

// reuse returns the value of p, or a new one if the garbage collector has taken it since its last use.
func reuse[T any](p *weak.Pointer[T], create func() *T) *T {
	value := p.Value()
	if value == nil {
		value = create()
		*p = weak.Make(value)
	}
	return value
}
