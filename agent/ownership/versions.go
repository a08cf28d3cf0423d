package ownership

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// versionFile lies beside the entry of a layer or volume. It is one sector and is overwritten in place, which also
// works on a full disk. The image may be restored without it; see Guard.verify.
const (
	versionFile = "version"
	versionSize = 512
)

func (s Store) versionPath(of cluster.Stamp) string {
	if of.Volume != "" {
		return filepath.Join(s.volumeDir(of.Volume), versionFile)
	}
	return filepath.Join(s.containerDir(of.Container), versionFile)
}

// version returns the stored version of a layer or volume, or "" if it cannot be read.
func (s Store) version(of cluster.Stamp) cluster.Version {
	raw, _ := os.ReadFile(s.versionPath(of))
	return cluster.Version(strings.TrimSpace(string(raw)))
}

// setVersion stores the version of a stamp durably. The directory must exist.
func (s Store) setVersion(st cluster.Stamp) error {
	path := s.versionPath(st)
	isNew := !exists(path)
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return fmt.Errorf("failed to write the version of a disk: %w", err)
	}
	sector := bytes.Repeat([]byte{' '}, versionSize)
	copy(sector, st.Version)
	if _, err = f.Write(sector); err == nil {
		err = unix.Fdatasync(int(f.Fd()))
	}
	if err = errors.Join(err, f.Close()); err == nil && isNew {
		err = atomicfile.Sync(filepath.Dir(path))
	}
	if err != nil {
		return fmt.Errorf("failed to write %s: %w", path, err)
	}
	return nil
}

// branches remembers the versions that this agent has written. A disk with any other version came from elsewhere: from
// an earlier agent, another host, or a backup.
type branches struct {
	disks sync.Map // path of the version file -> *openBranch
}

type openBranch struct {
	sync.Mutex
	written cluster.Version
}

// lock returns the locked branch of a disk.
func (b *branches) lock(s Store, of cluster.Stamp) *openBranch {
	entry, _ := b.disks.LoadOrStore(s.versionPath(of), new(openBranch))
	branch := entry.(*openBranch)
	branch.Lock()
	return branch
}

// isOpen reports whether this agent has written the version of a stamp.
func (b *branches) isOpen(s Store, st cluster.Stamp) bool {
	branch := b.lock(s, st)
	defer branch.Unlock()
	return st.Version != "" && st.Version == branch.written
}

// advance begins a branch unless the disk has an open one, or else counts one sync if count reports true. It returns
// the version that is known to be stored. A disk without a directory has none. It calls mark after a change.
func (b *branches) advance(
	s Store, of cluster.Stamp, count func() bool, mark func(cluster.Stamp),
) (cluster.Version, error) {
	branch := b.lock(s, of)
	defer branch.Unlock()
	old := s.version(of)
	switch {
	case old == "" || old != branch.written:
		of.Version = old.Branch(rand.Uint32())
	case count():
		of.Version = old.Next()
	default:
		return old, nil
	}
	if err := s.setVersion(of); errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if err != nil {
		return old, err
	}
	mark(of)
	branch.written = of.Version
	return of.Version, nil
}

// mark records that the image of a disk has the writes of its version. After a failure it keeps an earlier mark.
func (g *Guard) mark(disk cluster.Stamp) {
	image := g.Store.imagePath(disk)
	if err := g.Marks.MarkImage(image); err != nil && !errors.Is(err, fs.ErrNotExist) {
		g.Log.Warn("failed to record how far a disk has come", "image", image, "error", err)
	}
}

// MarkSaved records how far the disks of a container have come when its memory was saved. Prepare then refuses older
// disks for that memory.
func (g *Guard) MarkSaved(c *cluster.Container) {
	for _, disk := range disksOf(g.Cluster.State(), c) {
		branch := g.branches.lock(g.Store, disk)
		g.mark(disk)
		branch.Unlock()
	}
}

// markArrived marks the disks that a committed migration has brought, before their records are updated. The former host
// keeps a cached copy, which a restored disk must not cover.
func (g *Guard) markArrived(s *state.State, c *cluster.Container) {
	for _, disk := range disksOf(s, c) {
		old, _ := g.Store.read(disk) // an unreadable record is not incoming
		if old.Incoming && old.Generation < disk.Generation {
			g.mark(disk)
		}
	}
}

// verify compares the image of a disk with its mark. A missing image is intact.
func (g *Guard) verify(disk cluster.Stamp) (runtime.Integrity, error) {
	integrity, err := g.Marks.VerifyImage(g.Store.imagePath(disk))
	if errors.Is(err, fs.ErrNotExist) {
		return runtime.Intact, nil
	}
	return integrity, err
}

// mayLackWrites reports whether an image may lack writes of its stored version, as after a restore of its storage pool.
// The disk has no version then.
func mayLackWrites(found runtime.Integrity) bool {
	return found == runtime.RolledBack || found == runtime.Diverged
}

// hasStaleVersion reports whether a disk may be rolled back and still has its version.
func (g *Guard) hasStaleVersion(disk cluster.Stamp) bool {
	defer g.branches.lock(g.Store, disk).Unlock()
	found, _ := g.verify(disk) // a disk that cannot be read gets no mark either
	return mayLackWrites(found) && g.Store.version(disk) != ""
}

// disksOf returns the stamps of a container's layer and managed volumes in a state, without versions.
func disksOf(s *state.State, c *cluster.Container) []cluster.Stamp {
	disks := []cluster.Stamp{s.ContainerStamp(c)}
	for _, source := range c.ReplicatedVolumes() {
		if v := s.VolumeBySource(source); v != nil {
			disks = append(disks, s.VolumeStamp(v))
		}
	}
	return disks
}

// Advance returns the stamps that a container's disks have in a sync. If the sync has data, it stores the next versions
// first. The versions stay the same during a migration, because the target has copied them.
//
// A version that cannot be stored stays the same too. That is safe, and lets a failing disk send its last sync.
func (g *Guard) Advance(c *cluster.Container, hasData bool) []cluster.Stamp {
	count := func() bool {
		s := g.Cluster.State()
		now := s.Container(c.ID)
		owned := now != nil && now.Host == g.Host
		return hasData && owned && s.ActiveMigration(c.ID) == nil
	}
	disks := disksOf(g.Cluster.State(), c)
	for i, disk := range disks {
		if g.hasStaleVersion(disk) { // a new mark would hide that; Prepare decides about it
			disks[i].Version = g.Store.version(disk)
			continue
		}
		var err error
		if disks[i].Version, err = g.branches.advance(g.Store, disk, count, g.mark); err != nil {
			g.Log.Warn("failed to advance the version of a disk", "container", c.ID, "error", err)
		}
	}
	return disks
}
