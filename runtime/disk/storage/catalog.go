package storage

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/singleflight"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/reserve"
)

// Directories of a Catalog. Each holds links to disks, named by their IDs.
const (
	// notesDir has a note for each disk that is about to get or to lose its entry. The note says that the disk is to be
	// deleted if no entry refers to it.
	notesDir = ".unwanted"
	foundDir = ".found" // the entries of disks that had none
)

// diskID matches the IDs that this package gives to disks. A link without one is not an entry.
var diskID = regexp.MustCompile(`[0-9a-f]{32}`)

func newID(prefix string) string {
	var id [16]byte
	rand.Read(id[:])
	return prefix + hex.EncodeToString(id[:])[len(prefix):]
}

func idOf(target string) string { return diskID.FindString(filepath.Base(target)) }

// targetOf returns the path of the disk that an entry links to. It returns "" for any other name, and for none.
func targetOf(entry string) (string, error) {
	target, err := os.Readlink(entry)
	if errors.Is(err, unix.EINVAL) || errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if idOf(target) == "" {
		return "", err
	}
	return target, nil
}

// Catalog keeps the disks of a host's storage pools in step with their entries. It is safe for concurrent use.
type Catalog struct {
	pools *pool.Set
	dirs  []string
	log   *slog.Logger

	unread   error    // why the entries could not be listed at the start; nothing is swept then
	known    sync.Map // IDs that had an entry or a note at the start, or have got one since
	busy     sync.Map // IDs whose notes a call is using
	searched sync.Map // IDs of the pools in which every disk is known

	deleting singleflight.Group                     // by note
	release  atomic.Pointer[func(ref string) error] // see runtime.SharedDisks
}

// OpenCatalog reads the entries, which all lie below dirs. It keeps its own files in the first of them. Nothing may
// rename an entry or its directory during the call.
func OpenCatalog(pools *pool.Set, log *slog.Logger, dirs ...string) *Catalog {
	c := &Catalog{pools: pools, dirs: dirs, log: log}
	used, err := c.used()
	notes, unlisted := c.list(notesDir)
	c.unread = errors.Join(err, unlisted)
	for id := range used {
		c.known.Store(id, true)
	}
	for _, note := range notes {
		id := filepath.Base(note)
		c.known.Store(id, true)
		if used[id] {
			c.unread = errors.Join(c.unread, os.Remove(note))
		}
	}
	return c
}

// list returns the paths in a directory of the catalog.
func (c *Catalog) list(name string) (paths []string, err error) {
	files, err := os.ReadDir(filepath.Join(c.dirs[0], name))
	for _, f := range files {
		paths = append(paths, filepath.Join(c.dirs[0], name, f.Name()))
	}
	return paths, ignoreMissing(err)
}

// link durably links to a disk from a directory of the catalog (idempotent).
func (c *Catalog) link(name, target string) error {
	dir := filepath.Join(c.dirs[0], name)
	c.known.Store(idOf(target), true)
	err := os.MkdirAll(dir, 0o700)
	if err == nil {
		err = os.Symlink(target, filepath.Join(dir, idOf(target)))
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return atomicfile.Sync(dir, c.dirs[0])
}

// used returns the IDs of the disks that have entries. It may miss an entry that is renamed meanwhile.
func (c *Catalog) used() (ids map[string]bool, err error) {
	ids = map[string]bool{}
	for _, dir := range c.dirs {
		err = errors.Join(err, eachLink(dir, func(_, target string) { ids[idOf(target)] = true }))
	}
	return ids, err
}

// eachLink visits the entries below a directory that are links. It enters no mount, because guests write those.
func eachLink(dir string, visit func(entry, target string)) error {
	top, err := os.Open(dir)
	if err != nil {
		return ignoreMissing(err)
	}
	return walkLinks(top, visit)
}

// walkLinks is eachLink for an open directory, which it closes.
func walkLinks(dir *os.File, visit func(entry, target string)) error {
	defer dir.Close()
	files, err := dir.ReadDir(-1)
	err = ignoreMissing(err)
	for _, f := range files {
		path := filepath.Join(dir.Name(), f.Name())
		isIncomplete := !f.IsDir() && strings.HasSuffix(path, directory.Incomplete("")) // users name snapshots
		switch {
		case f.Name() == notesDir, isIncomplete:
		case f.Type() == fs.ModeSymlink:
			target, failed := targetOf(path)
			if err = errors.Join(err, failed); target != "" {
				visit(path, target)
			}
		case f.IsDir():
			fd, failed := unix.Openat2(int(dir.Fd()), f.Name(), &unix.OpenHow{
				Flags: unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_XDEV | unix.RESOLVE_NO_SYMLINKS,
			})
			if failed == nil {
				err = errors.Join(err, walkLinks(os.NewFile(uintptr(fd), path), visit))
			} else if failed != unix.EXDEV && failed != unix.ENOENT {
				err = errors.Join(err, &os.PathError{Op: "open", Path: path, Err: failed})
			}
		}
	}
	return err
}

// deleteUnlessLinked calls change, and then deletes a disk unless the entry links to it. Sweep finishes that after a
// crash, or if the pool is not available. An empty target is no disk.
func (c *Catalog) deleteUnlessLinked(entry, target string, change func() error) error {
	if c == nil || target == "" {
		return change()
	}
	c.busy.Store(idOf(target), true)
	defer c.busy.Delete(idOf(target))
	writeNote := func() error { return c.link(notesDir, target) }
	if err := reserve.OfContainers(c.dirs[0]).Spend(writeNote); err != nil {
		return err
	}
	err := change()
	note := filepath.Join(c.dirs[0], notesDir, idOf(target))
	if now, unknown := targetOf(entry); now == target || unknown != nil {
		return errors.Join(err, os.Remove(note))
	}
	finish := func() {
		if failed := c.finishDeletion(note); failed != nil {
			c.log.Warn("failed to delete a disk; it is tried again later", "disk", target, "error", failed)
		}
	}
	if ref, _ := c.pools.Find(target); c.pools.Definition(ref.Pool).Shared {
		go finish() // it waits for the leader and for another system
	} else {
		finish()
	}
	return err
}

// released reports whether a disk may be deleted. One in a shared pool needs the consent of the leader.
func (c *Catalog) released(ref pool.Ref) bool {
	d := c.pools.Definition(ref.Pool)
	if !d.Shared {
		return true
	}
	release := c.release.Load()
	return strings.HasPrefix(ref.ID, d.Prefix()) && release != nil && (*release)(ref.String()) == nil
}

// finishDeletion deletes the disk of a note, and then the note. It leaves both while the disk is not released.
func (c *Catalog) finishDeletion(note string) error {
	_, err, _ := c.deleting.Do(note, func() (any, error) { return nil, c.deleteNoted(note) })
	return err
}

func (c *Catalog) deleteNoted(note string) error {
	target, err := targetOf(note)
	if target == "" {
		return err
	}
	ref, err := c.pools.Find(target)
	if err != nil {
		return err
	}
	p, err := c.pools.Get(ref.Pool)
	if err != nil || !c.released(ref) {
		return err
	}
	used, err := c.used() // a person may have copied the directory of a container, with its links
	if err == nil && !used[ref.ID] {
		err = p.Remove(context.Background(), ref.ID)
	}
	if err != nil {
		return err
	}
	return ignoreMissing(os.Remove(note))
}

// Sweep finishes the deletions that are left. It gives an entry to each disk that has none, and returns those entries
// until the caller has renamed them. It skips pools that are not available. Its calls must not overlap.
func (c *Catalog) Sweep(ctx context.Context) (found []string, err error) {
	if c.unread != nil {
		return nil, fmt.Errorf("failed to list the disks of this host: %w", c.unread)
	}
	notes, err := c.list(notesDir)
	report := func(failed error) {
		if !errors.Is(failed, pool.ErrUnavailable) {
			err = errors.Join(err, failed)
		}
	}
	for _, note := range notes {
		if _, busy := c.busy.Load(filepath.Base(note)); !busy {
			report(c.finishDeletion(note))
		}
	}
	for _, d := range c.pools.Definitions() {
		mayBeExchanged := d.Kind == pool.KindDir && !d.Shared // a mount can bring other disks at any time
		if _, done := c.searched.Load(d.ID); !done || mayBeExchanged {
			report(c.search(ctx, d))
		}
	}
	found, unlisted := c.list(foundDir)
	return found, errors.Join(err, unlisted)
}

// search gives entries to the unknown disks of a pool.
func (c *Catalog) search(ctx context.Context, d pool.Definition) error {
	p, err := c.pools.Get(d.Name)
	if err != nil {
		return err
	}
	listing, err := p.List(ctx)
	if err != nil {
		return err
	}
	maps.DeleteFunc(listing.Disks, func(id string, _ int64) bool {
		_, known := c.known.Load(id)
		return known || idOf(id) != id
	})
	if len(listing.Disks) > 0 {
		err = c.keepFound(p, listing.Disks)
	}
	if err == nil {
		c.searched.Store(d.ID, true)
	}
	return err
}

func (c *Catalog) keepFound(p pool.Pool, disks map[string]int64) error {
	used, err := c.used() // a person may have brought entries back since the start
	if err != nil {
		return err
	}
	for id := range disks {
		if used[id] {
			c.known.Store(id, true)
		} else if err := c.link(foundDir, p.Path(id)); err != nil {
			return err
		}
	}
	return nil
}

// ForgetRemoved gives up the deletions in the pools that this host no longer has. Call it before the named pool is set
// up. The disks of a lost pool then become orphans, because their owners were destroyed only to remove the pool.
func (c *Catalog) ForgetRemoved(name string) error {
	notes, err := c.list(notesDir)
	if err != nil {
		return err
	}
	for _, note := range notes {
		target, _ := targetOf(note) // it may be deleted meanwhile
		ref, unknown := c.pools.Find(target)
		removed := unknown != nil || ref.Pool == name // the host may not have applied the removal yet
		if !removed || target == "" {
			continue
		}
		if err := ignoreMissing(os.Remove(note)); err != nil {
			return err
		}
		c.known.Delete(idOf(target))
	}
	c.searched.Clear()
	return atomicfile.Sync(NearestExisting(filepath.Join(c.dirs[0], notesDir)))
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
