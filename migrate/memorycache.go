package migrate

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"path/filepath"

	"github.com/vzcluster/vzcluster/migrate/memory"
)

// CachedMemory is the memory that a container had when it left this host. memory.Cache implements it.
type KeptMemory interface {
	Bytes() int64 // on disk
	Drop() error
	// Hashes writes the page hashes for the source's memory.Sender.LoadHashes.
	Hashes(w io.Writer) error
	// Resume turns the cached memory into the page store of a migration. It consumes the cache even if it fails.
	Resume(images string, charge func(bytes int64) error) (PageStore, error)
}

// cacheMemory caches the memory of the frozen copy before it is killed. A failure only makes a return slower.
func (m *move) keepMemory(ctx context.Context) {
	if m.KeepMemory == nil || m.rounds == nil || m.Shelf == nil || m.Shelf.For <= 0 {
		return
	}
	pids, err := m.Host.PIDs(m.spec.ID)
	if err == nil {
		m.kept, err = m.KeepMemory(m.spec.ID, m.Shelf.Disk, func(visit memory.Visit) error { return m.Memory().Round(ctx, pids, visit) })
	}
	if err != nil {
		m.Log.Info("failed to cache the memory of a migrated container", "container", m.spec.ID, "error", err)
	}
}

// dropCached deletes cached memory that was not used.
func dropKept(k KeptMemory) {
	if k != nil {
		_ = k.Drop() // the next agent deletes any leftovers
	}
}

// receiveHashes reads the hashes of the memory that the target has cached.
func (m *move) learn() error {
	in := &bulkReader{s: m.s}
	count := &counter{r: in}
	if err := m.rounds.send.Learn(bufio.NewReader(count)); err != nil {
		return err
	}
	m.s.n += count.n // the hashes count as transferred
	return in.drain()
}

// countingReader counts the bytes read.
type counter struct {
	r io.Reader
	n int64
}

func (c *counter) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.n += int64(n)
	return n, err
}

// sendPrepared confirms the preparation and sends the hashes of any cached memory.
func (a *arrival) offer() error {
	if err := a.s.send(msgPrepared, preparedMsg{Kept: a.kept != nil}); err != nil || a.kept == nil {
		return err
	}
	w := bulkWriter{a.s}
	if err := a.kept.Hashes(w); err != nil {
		return err
	}
	return w.Close()
}

// openPages opens the page store, starting from the cached memory if there is any.
func (a *arrival) openPages(room *budget) error {
	dir := a.images
	if a.postCopy() { // the checkpoint has its own pages files
		dir = filepath.Join(a.images, roundsDir)
		if err := a.Disk.MkdirAll(dir, 0o700); err != nil {
			return fmt.Errorf("failed to create the directory for pre-copied memory: %w", err)
		}
	}
	open := a.Memory
	if a.kept != nil {
		open, a.kept = a.kept.Resume, nil
	}
	pages, err := open(dir, room.charge)
	if err != nil { // pages may be a non-nil interface that holds nil
		return fmt.Errorf("failed to open the page store of container %d: %w", a.spec.ID, err)
	}
	a.pages = pages
	return nil
}
