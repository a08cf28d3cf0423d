package replica

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
)

// sweepInterval is the longest time between two sweeps.
const sweepInterval = 30 * time.Second

// Run deletes the copies that are no longer needed, or makes them orphans, until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	tick := time.NewTicker(sweepInterval)
	defer tick.Stop()
	kept := map[int]*cluster.Container{} // spares reading the labels after every change of the state
	for {
		changed, s := k.Store.Changed(), k.Store.State()
		entries, _ := os.ReadDir(k.Dir) // it is created with the first copy
		for _, e := range entries {
			id, err := strconv.Atoi(e.Name())
			c := s.Container(id)
			if err != nil || s.Settings() == nil || c != nil && kept[id] == c {
				continue
			}
			if kept[id] = c; k.sweep(ctx, s, id) {
				delete(kept, id)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-tick.C:
			clear(kept)
		}
	}
}

// sweep disposes of a copy that a state does not need. It reports false if the copy stays until its container changes.
func (k *Keeper) sweep(ctx context.Context, s *cluster.State, id int) bool {
	l, _, err := k.read(id)
	if err == nil && judge(k.Host, s.Container(id), l).Disposition == cluster.KeepData {
		return false
	}
	if err == nil {
		err = k.dispose(ctx, id, l)
	}
	if err != nil && ctx.Err() == nil {
		k.Log.Warn("failed to dispose of a standby copy", "container", id, "error", err)
	}
	return true
}

// judge decides what host does with a copy, given the container with its CTID, which may be nil. The ruling is zero if
// the copy is not that container's.
func judge(host string, c *cluster.Container, l label) cluster.Ruling {
	switch {
	case l.Created == 0 && c != nil && c.HA.Standby == host: // the first session is about to label it
		return cluster.Ruling{Disposition: cluster.KeepData}
	case l.Created == 0 && c != nil && c.HA.LostSerial != 0: // it may have been reported as lost for its damaged label
		return cluster.Ruling{Disposition: cluster.KeepData}
	case l.Created == 0:
		return cluster.Ruling{Disposition: cluster.DeleteData, Reason: "it has no label"}
	case c == nil || c.Created.UnixNano() != l.Created:
		return cluster.Ruling{}
	case c.Generation < l.Generation || c.HA.Serial < l.Serial:
		return cluster.Ruling{Disposition: cluster.OrphanData, Reason: "the cluster's state is older than the copy"}
	case c.HA.Standby == host || takenOver(host, c):
		return cluster.Ruling{Disposition: cluster.KeepData}
	case c.AwaitsStandby() && c.Host != host: // it is the last copy if the owner is lost now
		return cluster.Ruling{Disposition: cluster.KeepData}
	case l.Serial <= c.HA.LostSerial:
		return cluster.Ruling{Disposition: cluster.OrphanData, Reason: "it was reported as lost, and then stopped being the standby"}
	}
	return cluster.Ruling{Disposition: cluster.DeleteData, Reason: "the host is no longer the standby"}
}

// ask returns the leader's ruling on a copy.
func (k *Keeper) ask(ctx context.Context, id int, l label) (cluster.Ruling, error) {
	ctx, cancel := context.WithTimeout(ctx, store.ReadTimeout)
	defer cancel()
	c, err := k.Store.Read(ctx, id)
	if err != nil && !errors.Is(err, cluster.ErrNotFound) {
		return cluster.Ruling{}, err
	}
	if ruling := judge(k.Host, c, l); ruling != (cluster.Ruling{}) {
		return ruling, nil
	}
	rulings, err := k.Store.Judge(ctx, []cluster.Stamp{l.Layer.Stamp})
	if err != nil {
		return cluster.Ruling{}, err
	}
	return rulings[0], nil
}

func (k *Keeper) dispose(ctx context.Context, id int, asked label) error {
	ruling, err := k.ask(ctx, id, asked)
	if err != nil || ruling.Disposition == cluster.KeepData {
		return err
	}
	_, release := k.acquire(ctx, id)
	defer release()
	l, _, err := k.read(id)
	if err != nil || l.assignment != asked.assignment { // a session began after the leader was asked
		return err
	}
	if ruling.Disposition == cluster.OrphanData {
		if err := k.orphan(id, l, ruling.Reason); err != nil {
			return err
		}
	}
	k.Log.Info("removing a standby copy", "container", id, "reason", ruling.Reason)
	k.errors.Delete(id)
	return k.copyOf(id).Remove()
}

// orphan makes an orphan of each image of a copy.
func (k *Keeper) orphan(id int, l label, reason string) error {
	cp := k.copyOf(id)
	disks, err := cp.Release()
	if err != nil {
		return err
	}
	if len(disks) == 0 {
		return k.orphanRest(id, "it is incomplete; "+reason)
	}
	for _, d := range disks {
		record := l.Layer
		if d.Volume != "" {
			record = l.Volumes[d.Volume]
		}
		name := filepath.Base(k.imagePath(id, d.Volume))
		if err := k.Guard.OrphanImage(record, fmt.Sprintf("a standby copy; %s", reason), cp.Image(d.Volume), name); err != nil {
			return err
		}
	}
	return nil
}
