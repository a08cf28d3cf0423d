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
type CachedMemory interface {
	Bytes() int64 // on disk
	Drop() error
	// Hashes writes the page hashes for the source's memory.Sender.LoadHashes.
	Hashes(w io.Writer) error
	// Resume turns the cached memory into the page store of a migration. It consumes the cache even if it fails.
	Resume(images string, charge func(bytes int64) error) (PageStore, error)
}

// cacheMemory caches the memory of the frozen copy before it is killed. A failure only makes a return slower.
func (m *outgoing) cacheMemory(ctx context.Context) {
	if m.CacheMemory == nil || m.precopy == nil || m.Cache == nil || m.Cache.TTL <= 0 {
		return
	}
	pids, err := m.Host.PIDs(m.spec.ID)
	if err == nil {
		m.cached, err = m.CacheMemory(m.spec.ID, m.Cache.MaxBytes,
			func(visit memory.Visit) error { return m.precopy.ReadAll(ctx, pids, visit) })
	}
	if err != nil {
		m.Log.Info("failed to cache the memory of a migrated container", "container", m.spec.ID, "error", err)
	}
}

// dropCached deletes cached memory that was not used.
func dropCached(k CachedMemory) {
	if k != nil {
		_ = k.Drop() // the next agent deletes any leftovers
	}
}

// receiveHashes reads the hashes of the memory that the target has cached.
func (m *outgoing) receiveHashes() error {
	in := m.s.BulkReader()
	count := &countingReader{r: in}
	if err := m.precopy.send.LoadHashes(bufio.NewReader(count)); err != nil {
		return err
	}
	m.s.Bytes += count.n // the hashes count as transferred
	return in.Drain()
}

// countingReader counts the bytes read.
type countingReader struct {
	r io.Reader
	n int64
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.n += int64(n)
	return n, err
}

// sendPrepared confirms the preparation and sends the hashes of any cached memory.
func (a *incoming) sendPrepared() error {
	if err := a.s.Send(msgPrepared, preparedMsg{Cached: a.cached != nil}); err != nil || a.cached == nil {
		return err
	}
	w := a.s.BulkWriter()
	if err := a.cached.Hashes(w); err != nil {
		return err
	}
	return w.Close()
}

// openPages opens the page store, starting from the cached memory if there is any.
func (a *incoming) openPages(limit *budget) error {
	dir := a.images
	if a.postCopy() { // the checkpoint has its own pages files
		dir = filepath.Join(a.images, roundsDir)
		if err := a.Disk.MkdirAll(dir, 0o700); err != nil {
			return fmt.Errorf("failed to create the directory for pre-copied memory: %w", err)
		}
	}
	open := a.Memory
	if a.cached != nil {
		open = a.cached.Resume
		a.cached = nil
	}
	pages, err := open(dir, limit.charge)
	if err != nil { // pages may be a non-nil interface that holds nil
		return fmt.Errorf("failed to open the page store of container %d: %w", a.spec.ID, err)
	}
	if a.pages = pages; a.stage != nil {
		pages.StageIn(a.stage)
	}
	return nil
}
