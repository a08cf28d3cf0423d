package ownership

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Engine checks, renames and deletes the directories of containers and volumes. runtime/engine implements it.
type Engine interface {
	// MissingLayer and MissingVolume return the path that is missing, or "".
	MissingLayer(id int) (string, error)
	MissingVolume(source string) (string, error)
	// MoveOut kills a container and renames its directory; MoveVolumeOut renames a volume's.
	MoveOut(ctx context.Context, id int, to string) error
	MoveVolumeOut(source, to string) error
	// Destroy removes everything of a container, running or not (idempotent).
	Destroy(ctx context.Context, id int) error
	// DeleteVolume detaches a volume's directory immediately. rest then deletes its files.
	DropVolume(source string) (rest func() error, err error)
	// Stash kills a container and removes it from this host, but keeps its layer, its snapshots and the named volumes.
	// Unstash gives the layer and the snapshots to a container that has none. DropStashed deletes them (idempotent).
	Stash(ctx context.Context, id int, volumes []string) error
	Unstash(id int) error
	DropStashed(id int) error
	// RemoveImages is runtime.Storage.RemoveAll.
	RemoveImages(path string) error
	// RenameImage is runtime.Storage.Rename.
	RenameImage(from, to string) error
	// MemoryDir is the directory that holds the memory of a container while it is suspended.
	MemoryDir(id int) string
}

// Marks ties a version to the data of its disk, with Mark and Verify of runtime.Storage.
type Marks interface {
	MarkImage(image string) error
	VerifyImage(image string) (runtime.Integrity, error)
}

// Cluster is this host's access to the replicated state.
type Cluster interface {
	// State returns the local replica, which may be behind.
	State() *state.State
	// Commit commits an idempotent command.
	Commit(ctx context.Context, c state.Command) (any, error)
	// Judge asks the leader, after a barrier, what to do with directories of this host. It returns one ruling per
	// stamp.
	Judge(ctx context.Context, stamps []cluster.Stamp) ([]cluster.Ruling, error)
	// Prove calls Guard.Prove on a host.
	Prove(ctx context.Context, host string, disks []cluster.Stamp) ([]cluster.Stamp, error)
	// StandbyCopy returns the stamps of the complete copy that a container's standby has, or none.
	StandbyCopy(ctx context.Context, c *cluster.Container) ([]cluster.Stamp, error)
}

// Guard decides which data on a host may be used, must be kept as an orphan, or may be deleted. It is safe for
// concurrent use. All exported fields must be set.
type Guard struct {
	Host    string
	Store   Store
	Engine  Engine
	Marks   Marks
	Cluster Cluster
	Log     *slog.Logger
	// Removed is called when nothing of a container is left under its CTID.
	Removed func(id int) error
	// OrphansChanged is called when an orphan was added or removed. It must not block.
	OrphansChanged func()
	// HasMemory reports whether a container has saved memory on this host. It may be nil.
	HasMemory func(id int) bool
	// Publish records the disks that a container has in shared storage pools. It may be nil.
	Publish func(ctx context.Context, c *cluster.Container) error

	containers wait.Locks[int] // by CTID
	volumes    sync.Mutex      // taken after a container's lock
	branches   branches
}

// MissingError reports that data that a container once had is missing from its host.
type MissingError struct {
	What string // "the layer of web (101)"
	Host string
	Path string // that does not exist
	// Failover is the name of the container if its standby is ready, and otherwise empty.
	Failover string
	// OnlyRecord says that the data exists, but nothing proves whose it is.
	OnlyRecord bool
}

func (e *MissingError) Error() string {
	if e.Failover != "" {
		return fmt.Sprintf("%s is missing on %s: %s does not exist; mount the disk that holds it, "+
			"or use the standby's copy with 'vzcluster failover %s' (%s)", e.What, e.Host, e.Path, e.Failover,
			cluster.UnsyncedLost)
	}
	if e.OnlyRecord {
		return fmt.Sprintf("%s is missing on %s: %s does not exist; mount the disk that holds it, or restore that "+
			"file from a backup; see \"Recover from missing data\" in the documentation", e.What, e.Host, e.Path)
	}
	return fmt.Sprintf("%s is missing on %s: %s does not exist; mount the disk that holds it or restore it, "+
		"or look for it with 'vzcluster orphan ls'", e.What, e.Host, e.Path)
}

// Need says which data of a container an operation requires.
type Need int

// Values of Need.
const (
	Everything Need = iota // the layer and all volumes
	Migrating              // the layer and the volumes that migrate with the container
	Layer                  // the layer only
	Directory              // the container's directory with its snapshots, but not the layer
	Nothing                // the operation replaces the layer without reading anything
)

// Check returns a *MissingError if data that the container once had is absent. It changes nothing.
func (g *Guard) Check(c *cluster.Container, need Need) error {
	err := g.check(c, need)
	if missing := (*MissingError)(nil); errors.As(err, &missing) && c.HA.Ready {
		missing.Failover = c.Name
	}
	return err
}

func (g *Guard) check(c *cluster.Container, need Need) error {
	s := g.Cluster.State()
	if c.HasLayer && need != Nothing {
		path := ""
		err := error(nil)
		if need != Directory {
			path, err = g.Engine.MissingLayer(c.ID)
		}
		if err := g.require("the layer of "+c.Ref(), s.ContainerStamp(c), path, err); err != nil {
			return err
		}
	}
	for _, v := range volumesOf(s, c) {
		migrates := need == Migrating && slices.Contains(s.MigratingVolumes(c), v.Source)
		needed := need == Everything || migrates
		if !v.HasData || !needed {
			continue
		}
		path, err := g.Engine.MissingVolume(v.Source)
		if err := g.require("volume "+v.Name+" of "+c.Ref(), s.VolumeStamp(v), path, err); err != nil {
			return err
		}
	}
	return nil
}

// require turns the result of the engine's check into an error. Data counts only together with its record: without
// one, it may be an empty directory that was created while the real one was absent.
func (g *Guard) require(what string, want cluster.Stamp, missing string, err error) error {
	if err != nil {
		return fmt.Errorf("failed to check %s: %w", what, err)
	}
	if missing != "" {
		return &MissingError{What: what, Host: g.Host, Path: missing}
	}
	r, err := g.Store.read(want)
	if err != nil {
		return err
	}
	if _, abandoned := g.Cluster.State().Abandoned(g.Host, r.Stamp); r.Same(want) && !abandoned {
		return nil
	}
	path := g.Store.recordPath(want)
	if exists(path) {
		path = "a valid " + path
	}
	return &MissingError{What: "the ownership record for " + what, Host: g.Host, Path: path, OnlyRecord: true}
}

// volumesOf returns the volumes that migrate with a container.
func volumesOf(s *state.State, c *cluster.Container) (all []*cluster.Volume) {
	for _, m := range c.Mounts {
		if v := s.VolumeOf(c, m); v != nil && v.Managed() {
			all = append(all, v)
		}
	}
	return all
}

// Prepare makes a container of this host ready for an operation. It moves other data under the same CTID away, returns
// a *MissingError if needed data is absent or an *OutdatedError if it is old, and writes the records of a layer and
// volumes that do not exist yet.
func (g *Guard) Prepare(ctx context.Context, c *cluster.Container, need Need) error {
	defer g.containers.Lock(c.ID)()
	if err := g.setAside(ctx, c.ID, c.ReplicatedVolumes()); err != nil {
		return err
	}
	s := g.Cluster.State()
	if err := g.repairRecords(s, c); err != nil {
		return err
	}
	want := s.ContainerStamp(c)
	r, present, err := g.readContainer(c.ID)
	if need == Migrating && !present { // it has never run, or exists only to take a volume away
		g.Store.Reserve().FreeIfFull()
	}
	switch {
	case err != nil || !present || r.Same(want):
	case r.Cluster == "" && need == Nothing:
		err = g.orphanContainer(ctx, r,
			cluster.Ruling{Reason: "it has no ownership record, and its container was given a new layer"})
	default:
		err = g.dispose(ctx, c.ID)
	}
	if err == nil {
		err = g.finishAdoption(s, c)
	}
	if err == nil {
		err = g.Check(c, need)
	}
	needsVolumes := need == Everything || need == Migrating
	if err == nil && needsVolumes {
		err = g.recordNewVolumes(s, c)
	}
	if err != nil {
		return err
	}
	r, present, err = g.readContainer(c.ID)
	switch {
	case err != nil || r.Same(want):
	case present:
		err = fmt.Errorf("%s holds the data of another container; try again", g.Store.containerDir(c.ID))
	default:
		err = g.Store.Write(s.ContainerRecord(c))
	}
	if err != nil {
		return err
	}
	return g.open(ctx, c)
}

func (g *Guard) readContainer(id int) (r cluster.OwnerRecord, present bool, err error) {
	if present, err = g.Store.hasContainer(id); err != nil {
		return r, false, err
	}
	r, err = g.Store.read(cluster.Stamp{Container: id})
	return r, present, err
}

// Confirm tells the cluster that a prepared container's layer and volumes now exist, so that their absence is an error
// from now on. It commits nothing if the cluster already knows, or if there is still no layer. It also calls
// Publish.
func (g *Guard) Confirm(ctx context.Context, c *cluster.Container) error {
	if g.Publish != nil {
		if err := g.Publish(ctx, c); err != nil {
			return err
		}
	}
	s := g.Cluster.State()
	report := state.ReportData{ID: c.ID, Created: c.Created, Host: g.Host}
	for _, v := range volumesOf(s, c) {
		if v.HasData {
			continue
		}
		missing, err := g.Engine.MissingVolume(v.Source)
		if dir := g.Store.volumeDir(v.Source); err == nil && missing == "" {
			err = atomicfile.Sync(dir)
			if err == nil {
				err = atomicfile.Sync(filepath.Dir(dir))
			}
			if err == nil {
				err = g.recordNewVolumes(s, c)
			}
			report.Volumes = append(report.Volumes, v.Source)
		}
		if err != nil {
			return fmt.Errorf("failed to sync volume %s: %w", v.Name, err)
		}
	}
	if c.HasLayer && len(report.Volumes) == 0 {
		return nil
	}
	if missing, err := g.Engine.MissingLayer(c.ID); err != nil || missing != "" {
		return err
	}
	g.Advance(c, false) // a new volume had no directory for its version
	if err := g.Store.syncLayer(c.ID); err != nil {
		return fmt.Errorf("failed to sync the layer of %s: %w", c.Ref(), err)
	}
	if _, err := g.Cluster.Commit(ctx, report); err != nil {
		return fmt.Errorf("failed to record that %s has data on %s: %w", c.Ref(), g.Host, err)
	}
	return nil
}

// recordNewVolumes writes the records of those volumes of a container that have no data yet.
func (g *Guard) recordNewVolumes(s *state.State, c *cluster.Container) (err error) {
	g.volumes.Lock()
	defer g.volumes.Unlock()
	for _, v := range volumesOf(s, c) {
		if !v.HasData {
			err = errors.Join(err, g.Store.Write(s.VolumeRecord(v)))
		}
	}
	return err
}

// Refresh brings the existing records of a container of this host, and of its volumes, up to date with the state. It
// also moves the data of an adopted container into place.
func (g *Guard) Refresh(s *state.State, c *cluster.Container) error {
	defer g.containers.Lock(c.ID)()
	if err := g.finishAdoption(s, c); err != nil {
		return err
	}
	if err := g.repairRecords(s, c); err != nil {
		return err
	}
	g.markArrived(s, c)
	err := g.refresh(s.ContainerRecord(c))
	g.volumes.Lock()
	defer g.volumes.Unlock()
	for _, v := range volumesOf(s, c) {
		if v.Host == g.Host {
			err = errors.Join(err, g.refresh(s.VolumeRecord(v)))
		}
	}
	return err
}

func (g *Guard) refresh(now cluster.OwnerRecord) error {
	old, err := g.Store.read(now.Stamp)
	if err != nil {
		return err
	}
	uncommitted := old.Incoming && old.Generation >= now.Generation
	if !old.Same(now.Stamp) || uncommitted {
		return nil
	}
	if _, abandoned := g.Cluster.State().Abandoned(g.Host, old.Stamp); abandoned {
		return nil // a new record would make the old copy look current
	}
	g.Store.keepSpare(now.Stamp)
	old.Version = ""
	was, _ := json.Marshal(old) // records always marshal
	if is, _ := json.Marshal(now); bytes.Equal(was, is) {
		return nil
	}
	return g.Store.rewrite(now)
}

// sourceCopy returns the stamps that the source of a migration has for the layer and some volumes, in that order.
func (g *Guard) sourceCopy(ctx context.Context, c *cluster.Container, volumes []string) ([]cluster.Stamp, error) {
	s := g.Cluster.State()
	disks := []cluster.Stamp{s.ContainerStamp(c)}
	for _, source := range volumes {
		v := s.VolumeBySource(source)
		if v == nil {
			return nil, fmt.Errorf("%s does not know the volume %s yet; try again", g.Host, source)
		}
		disks = append(disks, s.VolumeStamp(v))
	}
	held, err := g.Cluster.Prove(ctx, c.Host, disks)
	if err != nil {
		return nil, fmt.Errorf("failed to ask %s for the version of %s: %w", c.Host, c.Ref(), err)
	}
	for i, disk := range disks {
		disks[i].Version = find(held, disk).Version // none if the disk has never been used
	}
	return disks, nil
}

// replaces reports whether a migration of the copy with the stamp source may overwrite the stored copy old.
func replaces(source, old cluster.Stamp) bool {
	if !old.SupersededBy(source) {
		return false
	}
	aborted := old.Incoming && old.Generation == source.Generation
	return aborted || source.Covers(old)
}

var reasonMigration = cluster.Ruling{
	Reason: "an incoming migration needed its directory, and it is not an older copy of the migrated data",
}

// PrepareTarget must be called on the target of a migration before it overwrites or deletes a container's directory or
// cached layer. These become orphans unless the source's copy covers them. It also works while the source is down, for
// the recovery of an interrupted migration.
func (g *Guard) PrepareTarget(ctx context.Context, c *cluster.Container) error {
	defer g.containers.Lock(c.ID)()
	if err := g.setAside(ctx, c.ID, c.ReplicatedVolumes()); err != nil {
		return err
	}
	s := g.Cluster.State()
	source := s.ContainerStamp(c)
	r, present, err := g.readContainer(c.ID)
	if err != nil {
		return err
	}

	leftByMigration := r.Incoming && r.SupersededBy(source)
	present = present && !leftByMigration && s.Judge(g.Host, r.Stamp).Disposition != cluster.DeleteData
	if !present && !exists(g.Store.cachedImage(c.ID)) {
		return nil
	}

	if held, down := g.sourceCopy(ctx, c, nil); down == nil {
		source = held[0]
		err = g.replaceCached(held[0])
	}
	if err == nil && present && !replaces(source, r.Stamp) {
		err = g.orphanContainer(ctx, r, reasonMigration)
	}
	return err
}

// Receive writes the records and versions of the layer and the volumes that a migration is about to copy to this host.
// Data under the volumes' sources becomes an orphan unless the source's copy covers it. Call PrepareTarget first.
func (g *Guard) Receive(ctx context.Context, c *cluster.Container, volumes []string) error {
	source, err := g.sourceCopy(ctx, c, volumes)
	if err != nil {
		return err
	}
	defer g.containers.Lock(c.ID)()
	s := g.Cluster.State()
	layer := s.ContainerRecord(c)
	layer.Incoming = true
	layer.Version = source[0].Version
	if err := g.Store.install(layer); err != nil {
		return err
	}
	g.volumes.Lock()
	defer g.volumes.Unlock()
	for _, disk := range source[1:] {
		r, err := g.Store.read(disk)
		if err == nil && exists(g.Store.volumeDir(disk.Volume)) && !replaces(disk, r.Stamp) {
			err = g.orphanVolume(r, reasonMigration)
		}
		v := s.VolumeBySource(disk.Volume)
		if err != nil || v == nil {
			return cmp.Or(err, fmt.Errorf("the volume %s no longer exists", disk.Volume))
		}
		incoming := s.VolumeRecord(v)
		incoming.Incoming = true
		incoming.Version = disk.Version
		if err := g.Store.install(incoming); err != nil {
			return err
		}
	}
	return nil
}
