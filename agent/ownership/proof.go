package ownership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// ErrAwaitsProof means that a copy stays where it is, because its owner has not proven that it has a newer one. The
// caller tries again later.
var ErrAwaitsProof = errors.New("its owner has not proven that it has a newer copy")

// ProofRetry is the time after which a caller tries again after ErrAwaitsProof.
const ProofRetry = 3 * time.Second

// Rule decides whether copies that this host has may be deleted, and returns one ruling for each. It asks the leader
// who owns them, and then the owner for the version that it has. Every deletion that no user has asked for follows such
// a ruling.
func (g *Guard) Rule(ctx context.Context, copies ...cluster.Stamp) ([]cluster.Ruling, error) {
	rulings, err := g.Cluster.Judge(ctx, copies)
	if err != nil {
		return nil, fmt.Errorf("failed to ask the leader who owns the data on %s: %w", g.Host, err)
	}
	down := map[string]bool{}
	for i, r := range rulings {
		var held cluster.Stamp
		if r.Holder != "" && !down[r.Holder] {
			answer, err := g.Cluster.Prove(ctx, r.Holder, copies[i:i+1])
			held = find(answer, copies[i])
			down[r.Holder] = err != nil
		}
		rulings[i] = r.Given(copies[i], held)
	}
	return rulings, nil
}

// find returns the stamp among all that names the same disk as one, or the zero stamp.
func find(all []cluster.Stamp, one cluster.Stamp) cluster.Stamp {
	if i := slices.IndexFunc(all, one.Same); i >= 0 {
		return all[i]
	}
	return cluster.Stamp{}
}

// Prove answers the Rule of another host with one stamp for each disk; see state.State.Vouch.
func (g *Guard) Prove(disks []cluster.Stamp) []cluster.Stamp {
	held := make([]cluster.Stamp, len(disks))
	for i, disk := range disks {
		s := g.Cluster.State()
		if disk.Volume != "" && s.VolumeBySource(disk.Volume) == nil { // the name becomes a path
			continue
		}
		branch := g.branches.lock(g.Store, disk) // a sync may be storing its version
		r, unread := g.Store.read(disk)
		found, unverified := g.verify(disk)
		branch.Unlock()
		if mayLackWrites(found) {
			r.Version = ""
		}
		missing, err := g.Engine.MissingLayer(disk.Container)
		if disk.Volume != "" {
			missing, err = g.Engine.MissingVolume(disk.Volume)
		}
		if missing != "" {
			r.Stamp = cluster.Stamp{}
		}
		if errors.Join(err, unread, unverified) == nil {
			held[i] = s.Vouch(g.Host, disk, r.Stamp)
		}
	}
	return held
}

// OutdatedError reports that a container's disks on its host are older than its standby's copy.
type OutdatedError struct {
	Container *cluster.Container
}

func (e *OutdatedError) Error() string {
	c := e.Container
	return fmt.Sprintf("the disks of %s on %s are older than its standby on %s, as after a restore from a backup; "+
		"use the standby's copy with 'vzcluster failover %s', or keep these disks with 'vzcluster set %[4]s "+
		"--ha=false' and 'vzcluster start %[4]s'",
		c.Ref(), c.Host, c.HA.Standby, c.Key())
}

// forgetRolledBack takes the version from each disk that may be rolled back, so that it covers no other copy. It
// returns an *OutdatedError instead if the standby has kept up with the writes that the disk has lost, and a
// runtime.ResumeError if saved memory depends on them.
func (g *Guard) forgetRolledBack(c *cluster.Container) error {
	for _, disk := range disksOf(g.Cluster.State(), c) {
		branch := g.branches.lock(g.Store, disk)
		found, err := g.verify(disk)
		branch.Unlock()
		if err != nil || !mayLackWrites(found) { // a disk that cannot be read is reported by its mount
			continue
		}
		isOlder := found == runtime.RolledBack // otherwise it has writes that no other copy has
		standbyIsCurrent := c.HA.Leased() && !c.HA.Stale
		if isOlder && standbyIsCurrent {
			return &OutdatedError{c}
		}
		hasMemory := g.HasMemory != nil && g.HasMemory(c.ID)
		if hasMemory {
			return errMemoryOnOtherDisks(c, isOlder)
		}
		g.Log.Warn("found a disk that another program has restored or mounted; its other copies are kept as orphans",
			"image", g.Store.imagePath(disk))
		if err := g.Store.setVersion(disk); err != nil {
			return err
		}
	}
	return nil
}

func errMemoryOnOtherDisks(c *cluster.Container, areOlder bool) error {
	discard := "discard the memory with 'vzcluster stop --force " + c.Key() + "'"
	if areOlder {
		return runtime.ResumeError{
			Err:    errors.New("its disks are older than that memory, as after a restore from a backup"),
			Remedy: "put the newer disks back, or " + discard,
		}
	}
	return runtime.ResumeError{
		Err:    errors.New("another program has mounted its disks for writing since that memory was saved"),
		Remedy: discard,
	}
}

// open begins a branch for each disk that this agent has not used yet. It returns an *OutdatedError instead if the
// standby has a newer copy of such a disk. If the standby does not answer, the version that it last confirmed decides.
func (g *Guard) open(ctx context.Context, c *cluster.Container) error {
	if err := g.forgetRolledBack(c); err != nil {
		return err
	}
	var unknown []cluster.Stamp
	for _, disk := range disksOf(g.Cluster.State(), c) {
		disk.Version = g.Store.version(disk)
		if !g.branches.isOpen(g.Store, disk) {
			unknown = append(unknown, disk)
		}
	}
	if len(unknown) == 0 {
		return nil
	}
	if c.HA.Leased() {
		standby, err := g.Cluster.StandbyCopy(ctx, c)
		if err != nil || len(standby) == 0 {
			standby = disksOf(g.Cluster.State(), c)
			for i := range standby {
				standby[i].Version = c.HA.Synced.At(i)
			}
		}
		for _, disk := range unknown {
			branch := g.branches.lock(g.Store, disk)
			disk.Version = g.Store.version(disk) // again, because the standby may have received a sync meanwhile
			branch.Unlock()
			if disk.Version != "" && disk.Version.Compare(find(standby, disk).Version) == cluster.Older {
				return &OutdatedError{c}
			}
		}
	}
	g.Advance(c, false)
	return nil
}
