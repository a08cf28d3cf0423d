package pages

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"
)

// Compressed is the number of the pages file that is stored as the archive. CRIU counts its own files from 1.
const Compressed = 0

// The archive is a zstd stream. It has one frame with a checksum for each chunk, so that cores can share the work. A
// skippable frame at the end holds the length of each frame in 4 bytes, and then the uncompressed size in 8 bytes.
const (
	archiveName = "pages-0.zst"
	chunkSize   = 256 << 10
	maxFrame    = chunkSize + 1024
	maxArchive  = 1 << 40 // uncompressed bytes

	indexMagic  = 0x184d2a50
	indexHead   = 8 // the magic and the length of the skippable frame
	indexEntry  = 4
	indexFooter = 8
)

// ArchivePath returns the path of the compressed pages.
func ArchivePath(images string) string { return filepath.Join(images, archiveName) }

// workers returns how many cores compress or decompress one archive.
func workers() int { return min(runtime.GOMAXPROCS(0), 8) }

// archiveWriter creates an archive.
type archiveWriter struct {
	file    *os.File
	encoder *zstd.Encoder
	batch   []byte   // the chunks that are compressed next, all at once
	frames  [][]byte // a buffer for each of them
	index   []byte
	size    int64 // uncompressed bytes so far
}

func createArchive(images string) (*archiveWriter, error) {
	file, err := os.OpenFile(ArchivePath(images), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	// The options are valid. Entropy coding would save a seventh of the size, but decompression would take half as long
	// again.
	encoder, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithNoEntropyCompression(true),
		zstd.WithWindowSize(chunkSize), zstd.WithEncoderConcurrency(workers()))
	chunks := 2 * workers()
	return &archiveWriter{
		file: file, encoder: encoder, batch: make([]byte, 0, chunks*chunkSize), frames: make([][]byte, chunks),
	}, nil
}

// add appends one page.
func (w *archiveWriter) add(page []byte) error {
	w.batch = append(w.batch, page...)
	w.size += int64(len(page))
	if len(w.batch) < cap(w.batch) {
		return nil
	}
	return w.flush()
}

func (w *archiveWriter) flush() error {
	chunks := slices.Collect(slices.Chunk(w.batch, chunkSize))
	var all sync.WaitGroup
	for i, chunk := range chunks {
		all.Go(func() { w.frames[i] = w.encoder.EncodeAll(chunk, w.frames[i][:0]) })
	}
	all.Wait()
	w.batch = w.batch[:0]

	for _, frame := range w.frames[:len(chunks)] {
		if _, err := w.file.Write(frame); err != nil {
			return err
		}
		w.index = binary.LittleEndian.AppendUint32(w.index, uint32(len(frame)))
	}
	return nil
}

// finish writes the rest of the archive.
func (w *archiveWriter) finish() error {
	if err := w.flush(); err != nil {
		return err
	}
	end := binary.LittleEndian.AppendUint32(nil, indexMagic)
	end = binary.LittleEndian.AppendUint32(end, uint32(len(w.index)+indexFooter))
	end = append(end, w.index...)
	end = binary.LittleEndian.AppendUint64(end, uint64(w.size))
	_, err := w.file.Write(end)
	return err
}

var errDamaged = errors.New(archiveName + " is damaged")

// archive reads an archive, which it does not trust.
type archive struct {
	file    *os.File
	decoder *zstd.Decoder
	size    int64   // uncompressed bytes
	offsets []int64 // of each frame, and of the index
}

// openArchive opens an archive for a number of concurrent readers.
func openArchive(images string, readers int) (*archive, error) {
	file, err := os.Open(ArchivePath(images))
	if err != nil {
		return nil, err
	}
	a := &archive{file: file}
	if err := a.readIndex(); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	a.decoder, _ = zstd.NewReader(nil, zstd.WithDecoderConcurrency(readers), zstd.WithDecoderMaxMemory(2*chunkSize),
		zstd.WithDecodeAllCapLimit(true)) // the options are valid
	return a, nil
}

func (a *archive) readIndex() error {
	info, err := a.file.Stat()
	if err != nil {
		return err
	}
	if info.Size() < indexHead+indexFooter {
		return errDamaged
	}
	var footer [indexFooter]byte
	if _, err := a.file.ReadAt(footer[:], info.Size()-indexFooter); err != nil {
		return err
	}
	claimed := binary.LittleEndian.Uint64(footer[:])
	if claimed > maxArchive {
		return errDamaged
	}
	a.size = int64(claimed)

	indexSize := (a.size + chunkSize - 1) / chunkSize * indexEntry
	framesEnd := info.Size() - indexFooter - indexSize - indexHead
	if framesEnd < 0 {
		return errDamaged
	}
	index := make([]byte, indexSize)
	if _, err := a.file.ReadAt(index, framesEnd+indexHead); err != nil {
		return err
	}
	end := int64(0)
	a.offsets = []int64{end}
	for entry := range slices.Chunk(index, indexEntry) {
		length := binary.LittleEndian.Uint32(entry)
		if length == 0 || length > maxFrame {
			return errDamaged
		}
		end += int64(length)
		a.offsets = append(a.offsets, end)
	}
	if end != framesEnd {
		return errDamaged
	}
	return nil
}

func (a *archive) chunks() int64 { return int64(len(a.offsets) - 1) }

// chunkBuffer is the memory of one reader of an archive.
type chunkBuffer struct {
	frame [maxFrame]byte
	chunk [chunkSize + 64]byte // the decoder is faster if it may write beyond the end
}

// read returns the chunk with a number. The result is a part of buf.
func (a *archive) read(number int64, buf *chunkBuffer) ([]byte, error) {
	frame := buf.frame[:a.offsets[number+1]-a.offsets[number]]
	if _, err := a.file.ReadAt(frame, a.offsets[number]); err != nil {
		return nil, err
	}
	chunk, err := a.decoder.DecodeAll(frame, buf.chunk[:0])
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errDamaged, err)
	}
	if int64(len(chunk)) != min(chunkSize, a.size-number*chunkSize) {
		return nil, errDamaged
	}
	return chunk, nil
}

func (a *archive) Size() int64 { return a.size }

func (a *archive) Close() error {
	a.decoder.Close()
	return a.file.Close()
}

// archiveFile is an archive as a File. It keeps the last chunk.
type archiveFile struct {
	*archive
	current int64 // the number of chunk, or -1
	chunk   []byte
	buf     chunkBuffer
}

func (f *archiveFile) ReadAt(p []byte, offset int64) (n int, err error) {
	for n < len(p) {
		at := offset + int64(n)
		if at < 0 || at >= f.size {
			return n, io.EOF
		}
		if number := at / chunkSize; number != f.current {
			f.current = -1
			if f.chunk, err = f.read(number, &f.buf); err != nil {
				return n, err
			}
			f.current = number
		}
		n += copy(p[n:], f.chunk[at%chunkSize:])
	}
	return n, nil
}
