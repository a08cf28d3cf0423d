// Package position reads how far the ext4 file system in a disk image has come: the number of the last transaction in
// its journal. That number is part of the data, so it goes back when the image is restored from a backup by any means.
// The layout is that of Documentation/filesystems/ext4/journal.rst in Linux.
//
// The one rule for callers: a position is durable only after the image has been synced.
package position

import (
	"encoding/binary"
	"errors"
	"io"
)

// Position is a point in the history of a file system. The zero value is that of none.
type Position struct {
	UUID        [16]byte // of the file system
	Transaction uint32   // the last one that is committed; the numbers wrap around
	Commit      uint32   // the block of the journal that ends that transaction; 0 if it has left the journal
	MountedAt   uint32   // the time of the last writable mount, in seconds; it only tells mounts apart
}

// Includes reports whether p is the same file system as earlier, and has come at least as far.
func (p Position) Includes(earlier Position) bool {
	return p.UUID == earlier.UUID && int32(p.Transaction-earlier.Transaction) >= 0
}

// Continues reports whether p has come from earlier within one mount. Otherwise p may include earlier only by its
// number: the transactions of another mount count on from wherever the image was, and so does a replay of the journal.
func (p Position) Continues(earlier Position) bool {
	// An unmount and a replay both skip one number, so this journal has ended before the earlier transaction.
	skipped := p.Transaction == earlier.Transaction && p.Commit == 0 && earlier.Commit != 0
	return p.Includes(earlier) && p.MountedAt == earlier.MountedAt && !skipped
}

// MountTime returns Position.MountedAt, given the first block of an image.
func MountTime(block []byte) uint32 { return binary.LittleEndian.Uint32(block[1024+0x2c:]) }

// ErrFormat reports an image without an ext4 file system that has blocks of BlockSize and a journal of at most four
// extents.
var ErrFormat = errors.New("the image has no ext4 file system with a journal")

// BlockSize is the size and the alignment of each read, in bytes.
const BlockSize = 4096

// Read returns the position of an image, which may be mounted. Buffer has BlockSize bytes. With an earlier position of
// the image as hint, Read visits only the later transactions, and otherwise all that the journal has.
func Read(image io.ReaderAt, buffer []byte, hint Position) (Position, error) {
	now, err := read(image, buffer, hint)
	if err != nil || now.Includes(hint) {
		return now, err
	}
	// The kernel may have reused a part of the journal meanwhile. It has moved the start of the log before that.
	return read(image, buffer, hint)
}

func read(image io.ReaderAt, buffer []byte, hint Position) (now Position, err error) {
	j := journal{image: image, block: buffer}
	if now.UUID, err = j.locate(); err != nil {
		return now, err
	}
	now.MountedAt = MountTime(buffer)
	sequence, next, err := j.readSuperblock()
	if err != nil {
		return now, err
	}
	now.Transaction = sequence - 1
	if next == 0 { // the journal is empty
		return now, nil
	}

	hintIsInLog := hint.Includes(now) && j.first <= hint.Commit && hint.Commit < j.length
	if hintIsInLog {
		kind, err := j.readHeader(hint.Commit, hint.Transaction)
		if err != nil {
			return now, err
		}
		if kind == commitBlock {
			now.Transaction = hint.Transaction
			now.Commit = hint.Commit
			next = j.after(hint.Commit, 1)
		}
	}
	return j.follow(now, next)
}

// The types of the blocks of a journal.
const (
	descriptorBlock = 1
	commitBlock     = 2
	superblock      = 4
	revocationBlock = 5
)

// journal reads the journal of one image.
type journal struct {
	image   io.ReaderAt
	block   []byte // the last one that was read
	extents []extent

	first, length uint32 // the log is a ring of the blocks from first up to length
	tagSize       int    // bytes
}

// extent is struct ext4_extent.
type extent struct {
	First           uint32
	Count, HighPart uint16
	LowPart         uint32
}

// locate reads the superblock of the file system, which has a copy of the journal's extents.
func (j *journal) locate() (uuid [16]byte, _ error) {
	if _, err := j.image.ReadAt(j.block, 0); err != nil {
		return uuid, err
	}
	const ext4Magic, extentMagic, maxExtents = 0xef53, 0xf30a, 4
	sb := j.block[1024:]
	tree := sb[0x10c:]
	count := binary.LittleEndian.Uint16(tree[2:])
	isExt4 := binary.LittleEndian.Uint16(sb[0x38:]) == ext4Magic
	isLeaf := binary.LittleEndian.Uint16(tree) == extentMagic && binary.LittleEndian.Uint16(tree[6:]) == 0
	if !isExt4 || !isLeaf || count > maxExtents {
		return uuid, ErrFormat
	}
	j.extents = make([]extent, count)
	_, err := binary.Decode(tree[12:], binary.LittleEndian, j.extents)
	return [16]byte(sb[0x68:]), err
}

// readBlock reads a block of the journal, and returns its type. That is 0 for a block without a header.
func (j *journal) readBlock(index uint32) (kind uint32, _ error) {
	const magic = 0xc03b3998
	for _, e := range j.extents {
		if index < e.First || index-e.First >= uint32(e.Count) {
			continue
		}
		start := int64(e.HighPart)<<32 | int64(e.LowPart)
		_, err := j.image.ReadAt(j.block, (start+int64(index-e.First))*BlockSize)
		if errors.Is(err, io.EOF) {
			return 0, ErrFormat
		}
		if err != nil || j.word(0) != magic {
			return 0, err
		}
		return j.word(4), nil
	}
	return 0, ErrFormat
}

func (j *journal) word(offset int) uint32 { return binary.BigEndian.Uint32(j.block[offset:]) }

// readSuperblock returns the number of the first transaction in the log, and its first block.
func (j *journal) readSuperblock() (sequence, start uint32, _ error) {
	kind, err := j.readBlock(0)
	if err != nil {
		return 0, 0, err
	}
	j.length = j.word(0x10)
	j.first = j.word(0x14)
	if kind != superblock || j.word(0xc) != BlockSize || j.first >= j.length {
		return 0, 0, ErrFormat
	}
	const wideNumbers, checksumsV3 = 0x2, 0x10
	switch features := j.word(0x28); {
	case features&checksumsV3 != 0:
		j.tagSize = 16
	case features&wideNumbers != 0:
		j.tagSize = 12
	default:
		j.tagSize = 8
	}
	return j.word(0x18), j.word(0x1c), nil
}

// readHeader is readBlock, but returns 0 for a block of another transaction.
func (j *journal) readHeader(index, transaction uint32) (kind uint32, err error) {
	kind, err = j.readBlock(index)
	if j.word(8) != transaction {
		return 0, err
	}
	return kind, err
}

// after returns the block that lies some blocks further in the ring.
func (j *journal) after(index, count uint32) uint32 {
	return j.first + (index-j.first+count)%(j.length-j.first)
}

// follow advances a position over the transactions that begin at the block next.
func (j *journal) follow(now Position, next uint32) (Position, error) {
	const maxLength = 4 << 15 // blocks in four extents
	for range min(j.length, maxLength) {
		kind, err := j.readHeader(next, now.Transaction+1)
		switch kind {
		case descriptorBlock:
			next = j.after(next, j.countTags())
		case commitBlock:
			now.Transaction++
			now.Commit = next
		case revocationBlock:
		default:
			return now, err
		}
		next = j.after(next, 1)
	}
	return now, nil
}

// countTags returns the number of data blocks that follow the descriptor that was read last.
func (j *journal) countTags() (count uint32) {
	const headerSize, uuidSize, sameUUID, lastTag = 12, 16, 0x2, 0x8
	for at := headerSize; at+j.tagSize <= BlockSize; at += j.tagSize {
		count++
		flags := binary.BigEndian.Uint16(j.block[at+6:])
		if flags&lastTag != 0 {
			break
		}
		if flags&sameUUID == 0 {
			at += uuidSize
		}
	}
	return count
}
