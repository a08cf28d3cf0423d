package agent

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/cluster"
)

// OwnershipStore returns the ownership records and orphans of a host with this configuration.
func (c Config) OwnershipStore() ownership.Store {
	return ownership.Store{Dir: filepath.Join(c.DataDir, "containers")}
}

// custodian connects an ownership.Guard to the cluster, and runs its periodic work.
type custodian struct {
	*ownership.Guard
	m    *member
	wake chan struct{} // of size 1: the orphans have changed
}

func newCustodian(m *member) *custodian {
	c := &custodian{m: m, wake: make(chan struct{}, 1)}
	c.Guard = &ownership.Guard{
		Host: m.name, Store: m.cfg.OwnershipStore(), Engine: m.deps.Engine, Cluster: c, Log: m.log, Removed: m.rec.forget,
		OrphansChanged: func() {
			select {
			case c.wake <- struct{}{}:
			default:
			}
		},
	}
	return c
}

// State implements ownership.Cluster.
func (c *custodian) State() *cluster.State { return c.m.store.State() }

// Apply implements ownership.Cluster.
func (c *custodian) Apply(ctx context.Context, command cluster.Command) (any, error) {
	return c.m.apply(ctx, command)
}

// Judge implements ownership.Cluster.
func (c *custodian) Judge(ctx context.Context, stamps []cluster.Stamp) (rulings []cluster.Ruling, err error) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	_, err = c.m.untilLed(ctx, func(leader string, mine bool) (_ any, err error) {
		if !mine {
			return nil, c.m.peers.call(ctx, leader, api.RoutePeerOwnership, stamps, &rulings)
		}
		rulings, err = c.judgeHere(ctx, c.Host, stamps)
		return nil, err
	})
	if err == nil && len(rulings) != len(stamps) {
		err = fmt.Errorf("the leader ruled on %d of %d directories", len(rulings), len(stamps))
	}
	return rulings, err
}

func (c *custodian) judgeHere(ctx context.Context, host string, stamps []cluster.Stamp) ([]cluster.Ruling, error) {
	if err := c.m.store.Barrier(ctx); err != nil {
		return nil, err
	}
	s, rulings := c.State(), make([]cluster.Ruling, len(stamps))
	for i, st := range stamps {
		rulings[i] = s.Judge(host, st)
	}
	return rulings, nil
}

func handleJudge(m *member, _ http.ResponseWriter, r *http.Request) (any, error) {
	var stamps []cluster.Stamp
	if err := readJSON(r, &stamps); err != nil {
		return nil, err
	}
	return m.data.judgeHere(r.Context(), peerOf(r), stamps)
}

// run finishes adoptions, settles the volumes that this host does not need, and reports the number of orphans, until
// ctx ends. The reconciler settles the directories of containers.
func (c *custodian) run(ctx context.Context) error {
	warn := func(message string, err error) {
		if err != nil && ctx.Err() == nil {
			c.Log.Warn(message, "error", err)
		}
	}
	warn("failed to finish the deletion of an orphan", c.FinishRemovals())
	tick := time.NewTicker(relistEvery)
	defer tick.Stop()
	for {
		changed := c.m.store.Changed()
		warn("failed to finish an adoption", c.FinishAdoptions(ctx, c.State()))
		warn("failed to settle the volumes that this host does not need", c.settleVolumes(ctx))
		warn("failed to report the number of orphans", c.reportOrphans(ctx))
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-c.wake:
		case <-tick.C:
		}
	}
}

func (c *custodian) settleVolumes(ctx context.Context) error {
	stray, err := c.strayVolumes()
	if err != nil || len(stray) == 0 {
		return err
	}
	ifIdle := func(do func()) bool { do(); return true }
	if c.m.migrator != nil {
		ifIdle = c.m.migrator.Calm()
	}
	return c.SettleVolumes(ctx, stray, ifIdle)
}

// strayVolumes returns the volumes on this host that the replica assigns elsewhere or does not know. It omits those
// that are cached, with a container's layer, for the container's return.
func (c *custodian) strayVolumes() ([]string, error) {
	here, err := c.m.deps.Engine.Volumes()
	if err != nil {
		return nil, err
	}
	s := c.State()
	stray := s.StrayVolumes(c.Host, here)
	if c.m.migrator == nil || len(stray) == 0 {
		return stray, nil
	}
	for _, k := range c.m.migrator.Kept() {
		if ct := s.Container(k.Container); ct != nil {
			stray = slices.DeleteFunc(stray, func(source string) bool {
				return slices.ContainsFunc(ct.Mounts, func(m cluster.Mount) bool { return m.Source == source })
			})
		}
	}
	return stray, nil
}

// reportOrphans commits the number of this host's orphans if the replica shows another one.
func (c *custodian) reportOrphans(ctx context.Context) error {
	ids, err := c.Store.OrphanIDs()
	if h := c.State().Host(c.Host); err != nil || h == nil || h.Orphans == len(ids) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	count := len(ids)
	_, err = c.Apply(ctx, cluster.UpdateHost{Name: c.Host, Orphans: &count})
	return err
}

// awaitOrphans waits, for a limited time, until the data that this host brought into the cluster has been settled. The
// status that init and join print then mentions the orphans.
func (c *custodian) awaitOrphans(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	for !c.settled() {
		if c.m.pause(ctx) != nil {
			return
		}
	}
}

func (c *custodian) settled() bool {
	s := c.State()
	ids, _ := c.Store.Containers() // the reconciler logs such errors
	for _, id := range ids {
		if unclaimed, _ := c.Unclaimed(s, id); unclaimed {
			return false
		}
	}
	stray, _ := c.strayVolumes()
	orphans, _ := c.Store.OrphanIDs()
	return len(stray) == 0 && (s.Host(c.Host) == nil || s.Host(c.Host).Orphans == len(orphans))
}
