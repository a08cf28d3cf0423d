package template

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/mikelolasagasti/xz"
)

// Default limits for ImportOptions.
const (
	DefaultMaxBytes   = 64 << 30
	DefaultMaxEntries = 4_000_000
)

// ErrTooLarge means that an archive exceeds ImportOptions.MaxBytes or MaxDisk.
var ErrTooLarge = errors.New("the archive is too large")

var errTruncated = errors.New("the archive is truncated; download or copy it again")

// ImportOptions configures an import. The zero value is ready to use.
type ImportOptions struct {
	Init       []string      // command for PID 1; empty: detected from the tree
	MaxBytes   int64         // of the uncompressed archive, and of its files without their holes; 0: DefaultMaxBytes
	MaxEntries int           // 0: DefaultMaxEntries
	MaxDisk    int64         // bytes that the unpacked files and the stored archive may take together; 0: no limit
	Written    *atomic.Int64 // counts those bytes; may be nil
	// Digest is the one that the archive must have, if it is not empty. The archive is read even if the store has it.
	Digest string

	isNew bool     // no container uses the archive yet, so it may get the versionMark
	disk  *diskUse // nil: no limit
	// The cluster has accepted the archive before, so the limits of memory that an upload has must not refuse it.
	accepted bool
}

// diskUse counts the bytes that an import is about to write. It is safe for concurrent use.
type diskUse struct {
	limit int64
	used  *atomic.Int64
}

func (d *diskUse) add(bytes int64) error {
	if d != nil && d.used.Add(bytes) > d.limit {
		return fmt.Errorf("%w: its files and its compressed copy take more than %d bytes", ErrTooLarge, d.limit)
	}
	return nil
}

// Write implements io.Writer.
func (d *diskUse) Write(p []byte) (int, error) { return len(p), d.add(int64(len(p))) }

// The most memory that a decompressor may keep of its output, in bytes.
const (
	AgentWindow  = 16 << 20
	clientWindow = 1 << 30
)

var errWindow = fmt.Errorf("decompressing it needs more than %d MiB of memory; "+
	"upload it with the command vzcluster, or compress it with a lower level", AgentWindow>>20)

// decoder gives the errors of xz and zstd the meaning that they have in this package.
type decoder struct{ io.Reader }

func (d decoder) Read(p []byte) (int, error) {
	n, err := d.Reader.Read(p)
	return n, decodeError(err)
}

func decodeError(err error) error {
	switch {
	case errors.Is(err, xz.ErrBuf):
		return io.ErrUnexpectedEOF
	case errors.Is(err, xz.ErrMemlimit), errors.Is(err, zstd.ErrWindowSizeExceeded),
		errors.Is(err, zstd.ErrDecoderSizeExceeded):
		return errWindow
	}
	return err
}

// decompress detects the compression from the first bytes and returns the uncompressed stream.
func decompress(r io.Reader, window uint32) (io.Reader, func(), error) {
	plain, done, err := openCompressed(r, window)
	if err != nil {
		return nil, done, err
	}
	in := bufio.NewReader(plain)
	if magic, _ := in.Peek(4); isMachine(magic) { // the next read returns the error again
		done()
		return nil, func() {}, ErrMachine
	}
	return in, done, nil
}

// ErrMachine means that a file holds a virtual machine.
var ErrMachine = errors.New("it holds a virtual machine, and vzcluster runs only containers")

// isMachine reports whether a file starts like a vzdump archive of a virtual machine or a qcow2 image.
func isMachine(start []byte) bool {
	return bytes.HasPrefix(start, []byte("VMA\x00")) || bytes.HasPrefix(start, []byte("QFI\xfb"))
}

func openCompressed(r io.Reader, window uint32) (io.Reader, func(), error) {
	in := bufio.NewReaderSize(r, 256<<10)
	nothing := func() {}
	magic, err := in.Peek(265)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, nothing, err
	}
	switch {
	case len(magic) == 0:
		return nil, nothing, errors.New("the archive is empty")
	case bytes.HasPrefix(magic, []byte{0x1f, 0x8b}):
		z, err := gzip.NewReader(in)
		return z, nothing, err
	case bytes.HasPrefix(magic, []byte{0xfd, '7', 'z', 'X', 'Z', 0}):
		z, err := xz.NewReader(in, window)
		return decoder{z}, nothing, decodeError(err)
	case bytes.HasPrefix(magic, []byte{0x28, 0xb5, 0x2f, 0xfd}):
		z, err := zstd.NewReader(in, zstd.WithDecoderMaxMemory(uint64(window)), zstd.WithDecoderConcurrency(1))
		if err != nil {
			return nil, nothing, err
		}
		return decoder{z}, z.Close, nil
	case len(magic) >= 262 && string(magic[257:262]) == "ustar", isMachine(magic):
		return in, nothing, nil
	case bytes.HasPrefix(magic, []byte("BZh")):
		return bzip2.NewReader(in), nothing, nil
	}
	return nil, nothing, errors.New("not a tar archive (plain, or compressed with gzip, bzip2, xz or zstd)")
}

// contextReader is a reader that fails once its context is done.
type contextReader struct {
	ctx context.Context
	r   io.Reader
}

func (c contextReader) Read(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	return c.r.Read(p)
}

// limitReader counts the bytes read and fails when they exceed a limit.
type limitReader struct {
	r       io.Reader
	n, left int64
}

func (b *limitReader) Read(p []byte) (int, error) {
	n, err := b.r.Read(p)
	b.n += int64(n)
	if b.n > b.left {
		return n, fmt.Errorf("%w: it is larger than %d bytes", ErrTooLarge, b.left)
	}
	return n, err
}

// epoch returns the timestamp of every file that we write, which keeps the result deterministic.
func epoch() time.Time { return time.Unix(0, 0) }
