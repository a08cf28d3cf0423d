package replica

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/disks/pooledmemory"
	"github.com/vzcluster/vzcluster/agent/worker/disks/shareddisks"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/agent/worker/pace"
	"github.com/vzcluster/vzcluster/agent/worker/templates"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/disk/standby"
)

// Keeper receives and keeps the copies for which this host is the standby. All exported fields must be set.
type Keeper struct {
	Turns     *pace.Queue
	Host      string
	Epoch     string // the ID of the cluster epoch
	Dir       string // holds one directory per copy, named by its CTID; on the file system of the layers
	Store     *store.Store
	Guard     *ownership.Guard
	Templates *templates.Cache
	Disks     worker.Disks
	Locks     *lock.Table
	Shared    *shareddisks.Registrar
	Memory    *pooledmemory.Keeper
	Log       *slog.Logger
	// Record adds an event to the timeline.
	Record func(cluster.TimelineEvent)

	heard  sync.Map // CTID -> when its owner last asked for a lease
	users  sync.Map // CTID -> *user
	errors sync.Map // CTID -> why the last session failed
}

// label says whose data a copy holds, and in which versions. Its records allow an adoption if the cluster forgets the
// container.
type label struct {
	assignment
	Epoch   string                         `json:"epoch,omitempty"` // of the cluster
	Layer   cluster.OwnerRecord            `json:"layer"`
	Volumes map[string]cluster.OwnerRecord `json:"volumes,omitempty"` // by source
	Shared  bool                           `json:"shared,omitempty"`  // the disks lie in shared storage pools
}

// labelOf returns the label of a copy of c whose disks have the versions of some stamps.
func (k *Keeper) labelOf(s *state.State, c *cluster.Container, disks []cluster.Stamp) label {
	versioned := func(r cluster.OwnerRecord) cluster.OwnerRecord {
		if i := slices.IndexFunc(disks, r.Same); i >= 0 {
			r.Version = disks[i].Version
		}
		return r
	}
	l := label{assignmentOf(c), k.Epoch, versioned(s.ContainerRecord(c)), map[string]cluster.OwnerRecord{}, false}
	for _, source := range c.ReplicatedVolumes() {
		if v := s.VolumeBySource(source); v != nil {
			l.Volumes[source] = versioned(s.VolumeRecord(v))
		}
	}
	return l
}

// record returns the record of a volume, or of the layer for "".
func (l label) record(volume string) cluster.OwnerRecord {
	if volume == "" {
		return l.Layer
	}
	return l.Volumes[volume]
}

// stamps returns the stamps of the disks, the layer first. It returns none for the zero label.
func (l label) stamps() (all []cluster.Stamp) {
	if l.Created == 0 {
		return nil
	}
	for _, volume := range append([]string{""}, slices.Sorted(maps.Keys(l.Volumes))...) {
		st := l.record(volume).Stamp
		st.Role = cluster.StandbyCopy
		all = append(all, st)
	}
	return all
}

func (k *Keeper) copyOf(id int) standby.Copy {
	return standby.Copy{Dir: filepath.Join(k.Dir, strconv.Itoa(id)), Disks: k.Disks}
}

// read returns the label and the status of a copy. Both are zero if there is none.
func (k *Keeper) read(id int) (l label, st standby.Status, err error) {
	found, err := k.copyOf(id).Label(&l)
	if !found {
		return label{}, st, err
	}
	if l.Shared {
		return l, standby.Status{Complete: true, SyncedAt: time.Now(), Final: sharedFingerprint}, nil
	}
	st, err = k.copyOf(id).Status()
	return l, st, err
}

// user is the one session or call that may change a copy.
type user struct {
	cancel context.CancelFunc
	done   chan struct{}
}

// acquire ends the session that uses a copy, and locks the copy until release is called. The next caller cancels the
// returned context.
func (k *Keeper) acquire(ctx context.Context, id int) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancel(ctx)
	me := &user{cancel, make(chan struct{})}
	for {
		other, busy := k.users.LoadOrStore(id, me)
		if !busy {
			break
		}
		other.(*user).cancel()
		<-other.(*user).done
	}
	return ctx, func() {
		cancel()
		k.users.Delete(id)
		close(me.done)
	}
}

// usable returns the status of the copy of c. Complete is set only if the copy fits c's standby assignment and layout.
func (k *Keeper) usable(c *cluster.Container) standby.Status {
	l, st, err := k.read(c.ID)
	if err != nil || !st.Complete || !l.sameCopy(assignmentOf(c)) {
		return standby.Status{}
	}
	return st
}

// Images returns the images of the layer and the named volumes in the copy of c, or nil unless that is complete.
func (k *Keeper) Images(c *cluster.Container, volumes []string) (images []string) {
	if c.HA.Standby != k.Host || !k.usable(c).Complete {
		return nil
	}
	for _, volume := range append([]string{""}, volumes...) {
		images = append(images, k.copyOf(c.ID).Image(volume))
	}
	return images
}

// takenOver reports whether a failover has made host the owner of c in its current generation.
func takenOver(host string, c *cluster.Container) bool {
	return c.Host == host && c.HA.TakenOver != 0 && c.HA.TakenOver == c.Generation
}

// awaitsPromotion reports whether the data of c is still in its standby copy.
func (k *Keeper) awaitsPromotion(c *cluster.Container) (bool, error) {
	if !takenOver(k.Host, c) {
		return false, nil
	}
	l, _, err := k.read(c.ID)
	labeled := l.Created == c.Created.UnixNano()
	if !labeled {
		return c.HA.Reassigned == c.Generation, err
	}
	return l.Generation < c.Generation, err
}

// Promote makes the standby copy the data of a container that has failed over to this host. It is idempotent, also
// after a crash, and does nothing if there is no standby copy or the container's generation is not that of a takeover.
// No migration may be working on the container on this host.
func (k *Keeper) Promote(c *cluster.Container) error {
	if due, err := k.awaitsPromotion(c); err != nil || !due {
		return err
	}
	ctx, release := k.acquire(context.Background(), c.ID)
	defer release()
	if due, err := k.awaitsPromotion(c); err != nil || !due {
		return err
	}
	if err := k.promote(context.WithoutCancel(ctx), c); err != nil {
		return fmt.Errorf("failed to take over the standby copy of %s: %w", c.Ref(), err)
	}
	return nil
}

func (k *Keeper) promote(ctx context.Context, c *cluster.Container) error {
	cp := k.copyOf(c.ID)
	l, _, err := k.read(c.ID)
	if err != nil {
		return err
	}
	if c.HA.Reassigned == c.Generation { // this host was not its standby
		former := k.labelOf(k.Store.State(), c, nil)
		former.Generation--
		if l, err = k.labelShared(ctx, c.ID, l, former); err != nil {
			return err
		}
	}
	if l.Shared {
		if err := k.seize(ctx, c); err != nil {
			return err
		}
	}
	disks, err := cp.Release()
	if err = errors.Join(err, k.Guard.SetAside(ctx, c)); err != nil {
		return err
	}
	released, err := cp.Status()
	if err != nil {
		return err
	}
	if len(disks) == 0 {
		if err := k.orphanImages(c.ID, l, l.stamps(),
			"a part of it was missing at the takeover, so its last sync may be applied only in part"); err != nil {
			return err
		}
	}
	for _, d := range disks {
		version := l.record(d.Volume).Version
		if released.Altered { // a user has accepted the copy, but it must not pass for newer than any other
			version = ""
		}
		if to := k.imagePath(c.ID, d.Volume); d.Volume == "" {
			err = k.Guard.InstallLayer(ctx, c, version, cp.Image(""), to)
		} else {
			err = k.Guard.InstallVolume(c, d.Volume, version, cp.Image(d.Volume), to)
		}
		if err != nil {
			return err
		}
	}
	if l.Shared {
		if err := k.Memory.Take(ctx, c); err != nil {
			return err
		}
		if err := k.Shared.FinishTakeover(ctx, c, cp.Image); err != nil {
			return err
		}
	}
	k.Log.Info("promoted a standby copy", "container", c.ID, "disks", len(disks))
	// The label stays with the new generation, so that the former owner is refused even if the replica goes back.
	if err := cp.Empty(); err != nil {
		return err
	}
	return cp.SetLabel(k.labelOf(k.Store.State(), c, nil))
}

// orphanImages makes orphans of the images that some disks of a copy have.
func (k *Keeper) orphanImages(id int, l label, disks []cluster.Stamp, reason string) error {
	for _, disk := range disks {
		image := k.copyOf(id).Image(disk.Volume)
		_, err := os.Lstat(image)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil {
			err = k.Guard.OrphanImage(l.record(disk.Volume), "a standby copy; "+reason, image,
				filepath.Base(k.imagePath(id, disk.Volume)))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// imagePath returns where the image of a volume, or of the layer for "", is while its container is on this host.
func (k *Keeper) imagePath(id int, volume string) string {
	if volume == "" {
		return k.Disks.ImagePaths(id, nil)[0]
	}
	return k.Disks.ImagePaths(id, []string{volume})[1]
}

// openSeed opens the image that a failover has left of a disk on this host, or returns nil.
func (k *Keeper) openSeed(ctx context.Context, c *cluster.Container, volume string) *os.File {
	orphans, _ := k.Guard.Seeds(ctx, c) // without a seed, the first sync only takes longer
	f, _ := os.Open(orphans[volume])
	return f
}
