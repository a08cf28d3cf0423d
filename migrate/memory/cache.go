package memory

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/zeebo/xxh3"
)

// Cache holds the memory that a container had when it left this host. When the container returns, the source receives
// the hash of every cached page and sends only the differences.
type Cache struct {
	store *Store
	send  *Sender
	dir   string
	bytes int64
}

// NewCache stores the memory of frozen processes, which round reads, in the new directory dir. It fails if that takes
// more than limit bytes. The caller must remove dir after an error.
func NewCache(dir string, limit int64, round func(Visit) error) (*Cache, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("failed to store memory: %w", err)
	}
	k := &Cache{send: NewSender(), dir: dir}
	var err error
	k.store, err = Open(dir, func(bytes int64) error {
		if k.bytes += bytes; k.bytes > limit {
			return errors.New("the memory exceeds the cache's size limit")
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	in, out := io.Pipe()
	received := make(chan error, 1)
	go func() {
		err := k.store.Receive(in, false)
		in.CloseWithError(err) // unblocks the writer
		received <- err
	}()
	k.send.Begin(out, false)
	err = round(func(space Space, first uint64, data []byte) error { return k.send.Pages(space, first, data, 0) })
	out.CloseWithError(err)
	if err := errors.Join(<-received, err); err != nil {
		return nil, errors.Join(err, k.store.Close())
	}
	return k, nil
}

// Bytes returns the size on disk.
func (k *Cache) Bytes() int64 { return k.bytes }

// Drop deletes the cache.
func (k *Cache) Drop() error { return errors.Join(k.store.Close(), os.RemoveAll(k.dir)) }

// Resume moves the cached pages into the images directory and returns a Store for them. It always deletes the cache.
func (k *Cache) Resume(images string, charge func(bytes int64) error) (*Store, error) {
	defer func() { _ = k.Drop() }()
	if err := charge(k.bytes); err != nil {
		return nil, err
	}
	s, err := Open(images, charge)
	if err != nil {
		return nil, err
	}
	for _, f := range k.store.files {
		name := fmt.Sprintf("pages-%d.img", f.number)
		file := filepath.Join(images, name)
		if err := errors.Join(os.Rename(filepath.Join(k.dir, name), file), os.Chmod(file, 0o644)); err != nil {
			return nil, errors.Join(fmt.Errorf("failed to reuse cached memory: %w", err), s.Close())
		}
	}
	s.files = k.store.files
	return s, nil
}

// Hashes writes the hash of every cached page, for Sender.LoadHashes. The format is the seed, followed by runs of
// consecutive pages. A run has a space, a first page, a length and the hashes.
func (k *Cache) Hashes(w io.Writer) error {
	b := binary.LittleEndian.AppendUint64(nil, k.send.seed)
	var err error
	for space, t := range k.send.known {
		var first uint64
		var run []xxh3.Uint128
		flush := func() {
			if len(run) > 0 && err == nil {
				b = binary.LittleEndian.AppendUint64(b, uint64(space))
				b = binary.LittleEndian.AppendUint64(b, first)
				b = binary.LittleEndian.AppendUint32(b, uint32(len(run)))
				for _, h := range run {
					b = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, h.Hi), h.Lo)
				}
				_, err = w.Write(b)
			}
			b = b[:0]
			run = run[:0]
		}
		t.all(func(page uint64, h xxh3.Uint128) {
			if len(run) > 0 && (first+uint64(len(run)) != page || len(run) == maxRun) {
				flush()
			}
			if len(run) == 0 {
				first = page
			}
			run = append(run, h)
		})
		flush()
	}
	if err != nil {
		return fmt.Errorf("failed to send the hashes of cached memory: %w", err)
	}
	return nil
}

// maxCachedPages limits the pages that a peer may claim to have, because their hashes take memory here.
const maxCachedPages = 1 << 28

// LoadHashes reads the hashes of the target's cached memory. Call it before the first pass.
func (s *Sender) LoadHashes(r io.Reader) error {
	var seed uint64
	if err := binary.Read(r, binary.LittleEndian, &seed); err != nil {
		return fmt.Errorf("failed to read the hashes of cached memory: %w", err)
	}
	s.seed = seed
	s.zero = s.hash(make([]byte, PageSize))
	total := 0
	for {
		var head struct {
			Space, First uint64
			N            uint32
		}
		err := binary.Read(r, binary.LittleEndian, &head)
		if errors.Is(err, io.EOF) {
			return nil
		}
		space := Space(head.Space)
		if total += int(head.N); err == nil &&
			(!space.valid() || head.N > maxRun || head.First > maxPage || total > maxCachedPages) {
			err = ErrProtocol
		}
		hashes := make([]struct{ Hi, Lo uint64 }, min(head.N, maxRun))
		if err == nil {
			err = binary.Read(r, binary.LittleEndian, hashes)
		}
		if err != nil {
			return fmt.Errorf("failed to read the hashes of cached memory: %w", err)
		}
		if s.known[space] == nil {
			s.known[space] = newTable[xxh3.Uint128]()
		}
		for i, h := range hashes {
			s.known[space].set(head.First+uint64(i), xxh3.Uint128{Hi: h.Hi, Lo: h.Lo})
		}
	}
}
