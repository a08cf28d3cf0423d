package replica

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/disk/standby"
	"github.com/vzcluster/vzcluster/runtime/sys/compression"
)

// The standby of a container on shared storage needs no copy. Its session ends with the reply to the hello, and it
// keeps only a label. At a takeover it fills the copy with clones, and promotes that like any other.

// sharedFingerprint stands for the images of such a container, which the standby always has as they are.
const sharedFingerprint = "shared"

// attemptShared is link.attempt for a container on shared storage. It uses the storage only for SyncNow, so that an
// outage is no lag.
func (l *link) attemptShared(c *cluster.Container) error {
	now := time.Now()
	urgent := l.urgent.Swap(false)
	if urgent {
		if err := l.flushDisks(c); err != nil {
			return ownFault{err}
		}
	}
	l.progress.update(func(p *progress) { p.idleAt = now })
	mustAsk := urgent || c.HA.CopyLost || now.Sub(l.probed) >= probeInterval
	if l.final == sharedFingerprint && !mustAsk {
		l.synced(now, nil)
		return nil
	}
	if due, err := l.Keeper.awaitsPromotion(c); err != nil || due {
		return errors.Join(err, errBusy)
	}
	return l.session(c, now, sharedFingerprint)
}

// flushDisks writes what a running container has in the page cache to its disks.
func (l *link) flushDisks(c *cluster.Container) error {
	if st, err := l.Inspector.Status(c.ID); err != nil || !st.Running {
		return err
	}
	spec, err := l.Spec(c)
	if err != nil {
		return err
	}
	// A volume that was added since the start may have no data, and must not get any here.
	var volumes []string
	for _, source := range l.volumes {
		if v := l.Store.State().VolumeBySource(source); v != nil && v.HasData {
			volumes = append(volumes, source)
		}
	}
	disks, err := l.Disks.ReadDisks(spec, volumes, true)
	for _, d := range disks {
		err = errors.Join(err, d.Flush(), d.Close())
	}
	return err
}

// greetShared answers the hello of a container on shared storage.
func (in *incoming) greetShared(ctx context.Context, old, now label) error {
	if _, err := in.labelShared(ctx, in.id, old, now); err != nil {
		return err
	}
	in.errors.Delete(in.id)
	return in.send(reply{Format: compression.Version, Usable: true, Current: true})
}

// labelShared replaces the label of a locked copy with one for shared storage, and returns that. It gives up the images
// that the copy had before.
func (k *Keeper) labelShared(ctx context.Context, id int, old, now label) (label, error) {
	if old.Created != 0 && !old.Shared {
		if err := k.giveUp(ctx, id, old); err != nil {
			return old, err
		}
	}
	// A takeover that was never finished has left its clones. They lack what the container has written elsewhere since.
	if old.Shared && old.Generation < now.Generation {
		if err := k.copyOf(id).Empty(); err != nil {
			return old, err
		}
	}
	now.Shared = true
	return now, k.copyOf(id).SetLabel(now)
}

// giveUp deletes the images of a locked copy. Those that their owner does not cover become orphans.
func (k *Keeper) giveUp(ctx context.Context, id int, l label) error {
	var keep []cluster.Stamp
	for _, disk := range l.stamps() {
		if _, err := os.Lstat(k.copyOf(id).Image(disk.Volume)); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		rulings, err := k.Guard.Rule(ctx, disk)
		if err != nil {
			return err
		}
		if rulings[0].Disposition != cluster.DeleteData {
			keep = append(keep, disk)
		}
	}
	if err := k.orphan(id, l, keep, "its container now uses shared storage"); err != nil {
		return err
	}
	return k.copyOf(id).Empty()
}

// seize fills the copy of a container on shared storage with clones, unless an earlier attempt has.
func (k *Keeper) seize(ctx context.Context, c *cluster.Container) error {
	cp := k.copyOf(c.ID)
	if st, err := cp.Status(); err != nil || st.Complete || st.Released {
		return err
	}
	volumes, err := k.Shared.Seize(ctx, c, cp.Image)
	if err != nil || len(volumes) == 0 {
		return err
	}
	var disks []standby.DiskInfo
	for _, volume := range volumes {
		disks = append(disks, standby.DiskInfo{Volume: volume})
	}
	return cp.Declare(disks)
}
