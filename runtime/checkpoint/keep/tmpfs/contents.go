package tmpfs

import (
	"context"
	"errors"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"
)

// blockSize is the unit in which contents are compared, in bytes.
const blockSize = 4096

// contents describes what the builder has of a regular file.
type contents struct {
	size      int64
	blocks    []block // sorted; the rest is holes
	allocated bool    // its holes have memory
	watch     int     // see writeWatcher; 0 if it has none
}

type block struct {
	offset int64
	hash   xxh3.Uint128
}

// contentsChange writes the records that bring one regular file up to date.
type contentsChange struct {
	out    *script
	seed   uint64 // random, so that the container cannot construct collisions
	buffer []byte
	file   *file
	fd     int
	final  bool // no pass follows, so the hashes are not kept
	dense  bool // holes cannot be searched for, and are read as zeros

	old   []block // not compared yet
	count int64   // of the blocks with data so far
}

func (c *contentsChange) write(ctx context.Context) error {
	f := c.file
	c.old = f.sent.blocks
	f.sent.blocks = nil
	if !c.final {
		f.sent.blocks = make([]block, 0, len(c.old))
	}
	if f.sent.allocated && f.used < f.size { // it is unknown where the new holes are
		c.truncate(0)
		c.old = nil
	}
	c.truncate(f.size)

	for offset := int64(0); offset < f.size; {
		start, end, err := c.nextData(offset)
		if errors.Is(err, unix.ENXIO) {
			break
		}
		if err != nil {
			return err
		}
		c.punchBefore(start)
		if err := c.copyRange(ctx, start, end); err != nil {
			return err
		}
		offset = max(end, offset+blockSize) // the container may have punched a hole between the searches
	}
	c.punchBefore(f.size)

	// Pages from fallocate count as holes until they are written.
	hasHoles := c.count*blockSize < f.size
	if hasHoles && f.used >= f.size && !c.dense {
		if f.touched || !f.sent.allocated {
			c.add(opAllocate, nil, 0, 0, f.size)
		}
		f.sent.allocated = true
	}
	return nil
}

func (c *contentsChange) add(op operation, data []byte, numbers ...int64) {
	c.file.touched = true
	c.out.add(op, c.file.path, data, numbers...)
}

func (c *contentsChange) truncate(size int64) {
	sent := &c.file.sent
	if sent.size != size {
		c.add(opTruncate, nil, size)
		sent.size = size
		sent.allocated = sent.allocated && size > 0
	}
}

// nextData returns the first range with data from an offset on, or ENXIO.
func (c *contentsChange) nextData(offset int64) (start, end int64, err error) {
	if c.dense {
		return offset, c.file.size, nil
	}
	if start, err = unix.Seek(c.fd, offset, unix.SEEK_DATA); err != nil {
		return 0, 0, err
	}
	if start < 0 || start >= c.file.size {
		return 0, 0, unix.ENXIO
	}
	end, err = unix.Seek(c.fd, start, unix.SEEK_HOLE)
	wholeBlocks := (uint64(end) + blockSize - 1) &^ (blockSize - 1) // the file may have become shorter
	return start, int64(min(wholeBlocks, uint64(c.file.size))), err
}

// punchBefore frees the old blocks between the last compared block and an offset.
func (c *contentsChange) punchBefore(offset int64) {
	count := 0
	for count < len(c.old) && c.old[count].offset < offset {
		count++
	}
	if count > 0 {
		start := c.old[0].offset
		length := c.old[count-1].offset - start + blockSize
		c.add(opAllocate, nil, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, start, length)
		c.old = c.old[count:]
	}
}

func (c *contentsChange) copyRange(ctx context.Context, start, end int64) error {
	for start < end {
		data := c.buffer[:min(end-start, maxData)]
		n, err := unix.Pread(c.fd, data, start)
		if err := errors.Join(err, c.out.err, ctx.Err()); err != nil {
			return err
		}
		clear(data[n:]) // the file has become shorter
		c.compare(start, data)
		start += int64(len(data))
	}
	return nil
}

// compare writes each run of changed blocks.
func (c *contentsChange) compare(offset int64, data []byte) {
	run := 0
	flush := func(end int) {
		if run < end {
			c.add(opWrite, data[run:end], offset+int64(run))
		}
		run = end + blockSize
	}
	for at := 0; at < len(data); at += blockSize {
		b := block{offset + int64(at), xxh3.Hash128Seed(data[at:min(at+blockSize, len(data))], c.seed)}
		c.count++
		if !c.final {
			c.file.sent.blocks = append(c.file.sent.blocks, b)
		}
		if len(c.old) == 0 || c.old[0].offset != b.offset {
			continue
		}
		if c.old[0] == b {
			flush(at)
		}
		c.old = c.old[1:]
	}
	flush(len(data))
}
