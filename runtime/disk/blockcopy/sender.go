package blockcopy

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// A file system still writes a little after its processes are frozen: journal checkpoints and access times. The last
// pass repeats until a round finds no write, at most maxRounds times. It waits idleTimeout for a write to complete.
const (
	maxRounds   = 100
	idleTimeout = time.Minute
)

// ErrUnflushed is the error of DiskReader.Flush for a mounted disk that can no longer be written. Only the last pass of
// Send fails with it, and only after unmountWait, because the mounts of a container outlast its processes.
var ErrUnflushed = errors.New("the cached writes of the container cannot be saved")

const unmountWait = 5 * time.Second

// Sender sends a set of disks to one Receiver. After an error it no longer knows what the receiver has and must be
// closed. It is not safe for concurrent use.
type Sender struct {
	// Recheck, if it is set before Offer, returns the parts of a disk with a size in bytes that are compared by
	// checksums even if the change maps show no difference.
	Recheck func(size int64) runtime.Extents

	disks  []runtime.DiskReader
	known  []table     // what the receiver has of each disk
	maps   []senderMap // by disk
	base   table       // of the file that is sent, in a tree
	hasher *hasher
	sent   int64 // bytes in the current pass

	bytesRead atomic.Int64 // from the disks, in all passes
}

// NewSender returns a Sender that owns the disks. Learn must be called before Send.
func NewSender(disks ...runtime.DiskReader) *Sender {
	s := &Sender{disks: disks, maps: make([]senderMap, len(disks))}
	for range disks {
		s.known = append(s.known, table{})
	}
	return s
}

// Sizes returns the size of each disk in bytes. The receiver's images must have these sizes.
func (s *Sender) Sizes() (sizes []int64) {
	for _, d := range s.disks {
		sizes = append(sizes, d.Size())
	}
	return sizes
}

// Offer writes the change maps of the disks for Receiver.Consider. It is optional, and precedes Learn. With
// compareAll, the receiver sends all of its checksums, as SendTree needs them, and gets the maps only after a pass.
// The exchange may be repeated before the first pass.
func (s *Sender) Offer(w io.Writer, compareAll bool) error {
	for i, d := range s.disks {
		m := &s.maps[i]
		*m = senderMap{peeked: m.peeked}
		clear(s.known[i])
		if m.disk, _ = d.(runtime.MappedReader); m.disk == nil || compareAll {
			continue
		}
		if s.Recheck != nil {
			m.recheck = s.Recheck(d.Size())
		}
		m.sent = m.disk.ChangeMap().With(m.recheck, 0)
		if err := writeMap(w, i, d.Size(), runtime.ChangeMap{}, m.sent); err != nil {
			return err
		}
		if err := m.requestSample(w, i, d); err != nil {
			return err
		}
		if err := m.announceUnused(w, i); err != nil {
			return err
		}
	}
	return header{kind: kindEnd}.write(w, nil)
}

// SkipHistory follows Offer for a disk that the receiver is about to clone; see Receiver.AssumeOffered. The first pass
// then has only the later writes. The maps alone could not tell those, because a busy disk's regions keep getting new
// tags for a while.
func (s *Sender) SkipHistory(disk int) error {
	m := &s.maps[disk]
	if m.sent.IsZero() { // the receiver sends checksums
		return nil
	}
	m.sample = nil
	_, err := m.take(s.disks[disk])
	return err
}

// Learn reads the output of Receiver.Checksums. It may read beyond the end of that output. After ErrMapsWrong, the
// caller repeats the exchange from Offer on.
func (s *Sender) Learn(r io.Reader) (err error) {
	r = bufio.NewReader(r)
	var key [keySize]byte
	if err := readFull(r, key[:]); err != nil {
		return err
	}
	if s.hasher, err = newHasher(key); err != nil {
		return err
	}
	sizes := s.Sizes()
	theirs := deltas{}
	for {
		h, err := readHeader(r, sizes)
		if err != nil {
			return err
		}
		if h.kind == kindEnd {
			return s.assume(theirs)
		}
		if h.kind == kindMap {
			if err := theirs.read(r, h, sizes); err != nil {
				return err
			}
			continue
		}
		if h.kind != kindChecksum || h.offset%chunkSize != 0 {
			return fmt.Errorf("the stream has a record of type %d at offset %d where a checksum is expected", h.kind,
				h.offset)
		}
		var sum checksum
		if err := readFull(r, sum[:]); err != nil {
			return err
		}
		s.known[h.disk].swap(h.offset, sum)
	}
}

// assume notes the parts for which the receiver has sent its map instead of checksums.
func (s *Sender) assume(theirs deltas) (err error) {
	for i, delta := range theirs {
		m := &s.maps[i]
		size := s.disks[i].Size()
		if m.copied, err = (runtime.ChangeMap{}).Apply(delta, size); err != nil {
			return err
		}
		m.copied = m.copied.With(m.recheck, 0)
		m.assumed = m.copied.Same(m.sent, size)
		m.relied = len(m.assumed) > 0
	}
	for i := range theirs {
		err = errors.Join(err, s.checkSample(context.Background(), i))
	}
	return err
}

// endPass ends a pass. After an idle round, the maps of that round describe what the receiver has.
func (s *Sender) endPass(w io.Writer, idle bool) error {
	for i := range s.maps {
		m := &s.maps[i]
		if !idle || m.disk == nil {
			continue
		}
		proven := m.copied.With(m.omitted, 0)
		if err := writeMap(w, i, s.disks[i].Size(), m.sent, proven); err != nil {
			return err
		}
		m.sent = proven
	}
	return header{kind: kindEnd}.write(w, nil)
}

// Send writes one pass with the chunks that the receiver lacks, and returns the number of data bytes in it.
//
// In the last pass no process may write to the disks. After it, the receiver has the state of all disks at one
// instant, with everything that was written before the pass began. More passes may follow a last pass.
func (s *Sender) Send(ctx context.Context, w io.Writer, last bool) (int64, error) {
	s.sent = 0
	if last { // it waits for the writes in progress
		defer stall.LiftIO(ctx)()
	}
	err := s.flush(ctx)
	for deadline := time.Now().Add(unmountWait); last && errors.Is(err, ErrUnflushed) && time.Now().Before(deadline); {
		time.Sleep(10 * time.Millisecond)
		err = s.flush(ctx)
	}
	mayFollow := !last && errors.Is(err, ErrUnflushed)
	if err != nil && !mayFollow {
		return 0, err
	}

	rounds := 0
	active := time.Now()
	for {
		idle, read, err := s.round(ctx, w, s.sendChunks)
		stalled := !read && time.Since(active) > idleTimeout
		switch {
		case err != nil:
			return s.sent, err
		case idle || !last:
			return s.sent, s.endPass(w, idle)
		case rounds == maxRounds || stalled:
			return s.sent, errors.New("the disk is still being written although its container is frozen; " +
				"end the programs of the host that write to the container's files")
		case read:
			rounds++
			active = time.Now()
		default:
			time.Sleep(200 * time.Microsecond)
		}
	}
}

func (s *Sender) flush(ctx context.Context) error {
	defer stall.LiftIO(ctx)()
	for _, d := range s.disks {
		if err := d.Flush(); err != nil {
			return err
		}
	}
	return nil
}

// sendFunc sends the changes of one disk.
type sendFunc func(ctx context.Context, w io.Writer, disk int, changes runtime.Changes) error

// round sends the changes of each disk once. Idle means that no disk has been written since the previous round
// began; read means that the round has read from a disk.
func (s *Sender) round(ctx context.Context, w io.Writer, send sendFunc) (idle, read bool, err error) {
	idle = true
	for i, d := range s.disks {
		changes, err := s.maps[i].changes(d, s.known[i].extents)
		if err := errors.Join(err, ctx.Err()); err != nil {
			return false, false, err
		}
		idle = idle && changes.None()
		read = read || changes.All || len(changes.Extents) > 0
		if changes.Shared {
			continue
		}
		if err := send(ctx, w, i, changes); err != nil {
			return false, false, err
		}
	}
	return idle, read, nil
}

// sendChunks sends those chunks with changes that differ from the receiver's.
func (s *Sender) sendChunks(ctx context.Context, w io.Writer, disk int, changes runtime.Changes) error {
	return s.read(ctx, disk, changes.Extents, chunkSize, func(offset int64, data []byte) error {
		return s.sendChanged(w, disk, offset, data)
	})
}

// read calls use with the whole units that cover extents of a disk, at most batchSize bytes at a time.
func (s *Sender) read(
	ctx context.Context, disk int, extents runtime.Extents, unit int64, use func(int64, []byte) error,
) error {
	return batches(extents, unit, s.disks[disk].Size(), func(batch runtime.Extents) error {
		defer s.bytesRead.Add(batch.Length())
		return readBatch(ctx, s.disks[disk], batch, use)
	})
}

// sendChanged sends the chunks of data that differ from the receiver's. Where the receiver has only zeros, it leaves
// out the blocks of zeros: a large file system has single blocks of metadata all over its image. Adjacent parts of one
// kind share a record.
func (s *Sender) sendChanged(w io.Writer, disk int, offset int64, data []byte) error {
	var records []header
	add := func(kind byte, at, length int) {
		next := header{kind, disk, length, offset + int64(at)}
		if n := len(records) - 1; n >= 0 && records[n].kind == kind &&
			records[n].offset+int64(records[n].length) == next.offset {
			records[n].length += length
		} else {
			records = append(records, next)
		}
	}
	for at := 0; at < len(data); at += chunkSize {
		end := min(at+chunkSize, len(data))
		sum := s.hasher.sum(data[at:end])
		old := s.known[disk].swap(offset+int64(at), sum)
		if old == (checksum{}) && s.maps[disk].isAssumed(offset+int64(at)) {
			old = unknownSum
		}
		switch {
		case sum == old:
		case sum == checksum{}:
			add(kindZero, at, end-at)
		case sum == s.base.get(offset+int64(at)):
			add(kindBase, at, end-at)
		case old != checksum{}:
			add(kindData, at, end-at)
		default:
			for start := at; start < end; start += alignment {
				if block := data[start:min(start+alignment, end)]; !isZero(block) {
					add(kindData, start, len(block))
				}
			}
		}
	}
	for _, h := range records {
		var body []byte
		if h.kind == kindData {
			body = data[h.offset-offset:][:h.length]
		}
		if err := h.write(w, body); err != nil {
			return err
		}
		s.sent += int64(len(body))
	}
	return nil
}

// Close closes the disks (idempotent).
func (s *Sender) Close() (err error) {
	for _, d := range s.disks {
		err = errors.Join(err, d.Close())
	}
	s.disks = nil
	return err
}

// table holds the checksums of a disk's chunks, in pages, so that unused parts of a large disk take no memory.
type table map[int64]*[pageChunks]checksum

const pageChunks = 256

// get returns the checksum of the chunk at an offset.
func (t table) get(offset int64) checksum {
	if page := t[offset/chunkSize/pageChunks]; page != nil {
		return page[offset/chunkSize%pageChunks]
	}
	return checksum{}
}

// swap stores the checksum of the chunk at an offset and returns the previous one.
func (t table) swap(offset int64, sum checksum) (old checksum) {
	page := offset / chunkSize / pageChunks
	index := offset / chunkSize % pageChunks
	if t[page] == nil {
		if sum == old {
			return old
		}
		t[page] = new([pageChunks]checksum)
	}
	old = t[page][index]
	t[page][index] = sum
	return old
}

// extents returns the chunks that are not zero.
func (t table) extents() (all runtime.Extents) {
	for page, sums := range t {
		for index, sum := range sums {
			start := (page*pageChunks + int64(index)) * chunkSize
			switch n := len(all) - 1; {
			case sum == checksum{}:
			case n >= 0 && all[n].End == start:
				all[n].End += chunkSize
			default:
				all = append(all, runtime.Extent{Start: start, End: start + chunkSize})
			}
		}
	}
	return all
}
