package replica

import (
	"context"
	"errors"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// sweepInterval is the longest time between two sweeps.
const sweepInterval = 30 * time.Second

// Run deletes the copies that are no longer needed, or makes them orphans, until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	tick := time.NewTicker(sweepInterval)
	defer tick.Stop()
	kept := map[int]*cluster.Container{} // spares reading the labels after every change of the state
	for {
		changed := k.Store.Changed()
		s := k.Store.State()
		var retry <-chan time.Time
		entries, _ := os.ReadDir(k.Dir) // it is created with the first copy
		for _, e := range entries {
			id, err := strconv.Atoi(e.Name())
			c := s.Container(id)
			unchanged := c != nil && kept[id] == c
			if err != nil || s.Settings() == nil || unchanged {
				continue
			}
			kept[id] = c
			if k.sweep(ctx, s, id) {
				delete(kept, id)
				retry = time.After(ownership.ProofRetry)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-retry:
		case <-tick.C:
			clear(kept)
		}
	}
}

// sweep disposes of a copy that a state does not need. It reports false if the copy stays until its container changes.
func (k *Keeper) sweep(ctx context.Context, s *state.State, id int) bool {
	l, _, err := k.read(id)
	if err == nil && needed(k.Host, s.Container(id), l) {
		return false
	}
	if err == nil {
		err = k.dispose(ctx, id, l)
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, ownership.ErrAwaitsProof) {
		k.Log.Warn("failed to dispose of a standby copy", "container", id, "error", err)
	}
	return true
}

// needed reports whether host keeps a copy where it is, given the container with its CTID, which may be nil.
func needed(host string, c *cluster.Container, l label) bool {
	switch {
	case c == nil:
		return false
	case l.Created == 0: // the first session is about to label it, or it was reported as lost for its damaged label
		return c.HA.Standby == host || c.HA.LostSerial != 0
	case c.Created.UnixNano() != l.Created || c.Generation < l.Generation || c.HA.Serial < l.Serial:
		return false
	}
	lastCopy := c.AwaitsStandby() && c.Host != host // if the owner is lost now
	return c.HA.Standby == host || takenOver(host, c) || lastCopy
}

// dispose deletes a copy that the leader's state does not need. Its disks become orphans unless their owner has newer
// ones.
func (k *Keeper) dispose(ctx context.Context, id int, asked label) error {
	limited, cancel := context.WithTimeout(ctx, store.ReadTimeout)
	defer cancel()
	c, err := k.Store.Read(limited, id)
	if err != nil && !errors.Is(err, cluster.ErrNotFound) {
		return err
	}
	if needed(k.Host, c, asked) {
		return nil
	}
	rulings, err := k.Guard.Rule(ctx, asked.stamps()...)
	if err != nil {
		return err
	}
	keep := []cluster.Stamp{}
	why := ""
	for i, r := range rulings {
		if r.Disposition == cluster.AwaitProof {
			return ownership.ErrAwaitsProof
		}
		if r.Disposition != cluster.DeleteData {
			keep = append(keep, asked.stamps()[i])
			why = r.Reason
		}
	}
	_, release := k.acquire(ctx, id)
	defer release()
	l, _, err := k.read(id)
	// A session ran meanwhile.
	if err != nil || l.assignment != asked.assignment || !slices.Equal(l.stamps(), asked.stamps()) {
		return err
	}
	if err := k.orphan(id, l, keep, why); err != nil {
		return err
	}
	k.Log.Info("removing a standby copy", "container", id, "orphans", len(keep))
	k.errors.Delete(id)
	k.heard.Delete(id)
	return k.copyOf(id).Remove()
}

// orphan makes orphans of some disks of a locked copy. If the layer is among them, it takes all along, because the
// container can be adopted only with its volumes. The copy is not complete afterwards.
func (k *Keeper) orphan(id int, l label, disks []cluster.Stamp, reason string) error {
	if len(disks) == 0 {
		return nil
	}
	released, err := k.copyOf(id).Release()
	if err != nil {
		return err
	}
	if len(released) == 0 {
		reason = "it is incomplete; " + reason
	}
	if c := k.Store.State().Container(id); c != nil && c.Created.UnixNano() == l.Created {
		k.Record(c.NewEvent(cluster.TypeStandbyDiverged, "its standby's copy was kept as an orphan",
			reason+"; see 'vzcluster orphan ls'"))
	}
	if disks[0].Volume == "" {
		disks = l.stamps()
	}
	return k.orphanImages(id, l, disks, reason)
}
