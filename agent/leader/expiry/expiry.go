// Package expiry is the leader's duty to move containers to the trash when they expire, and to delete the temporary
// snapshots and templates that no operation needs any more.
//
// The one rule for callers: use a new Duty for each term.
package expiry

import (
	"context"
	"errors"
	"time"

	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Warning is how long before its expiry a container gets an event.
const Warning = time.Hour

// Duty acts on expiries. All exported fields must be set.
type Duty struct {
	Store  *store.Store
	Record func(cluster.TimelineEvent)
	Alive  func(host string) bool

	checked time.Time
	warned  map[int]cluster.Moment // by CTID
}

const (
	interval = time.Second // between two passes over all containers
	// abandoned is the age at which no clone will come for a nameless template.
	abandoned = 10 * time.Minute
	// commitsPerTick limits the commits that Tick waits for, so that the other duties are not delayed.
	commitsPerTick = 32
)

// Tick implements leader.Duty.
func (d *Duty) Tick(ctx context.Context, now time.Time) (err error) {
	if now.Sub(d.checked).Abs() < interval {
		return nil
	}
	d.checked = now
	commands, expiring := d.due(d.Store.State(), now.UTC())
	warned := map[int]cluster.Moment{}
	for _, c := range expiring {
		warned[c.ID] = c.Expires
		if d.warned[c.ID] != c.Expires {
			d.Record(c.NewEvent(cluster.TypeContainerExpiring, "goes to the trash at "+string(c.Expires),
				"keep it with 'vzcluster set "+c.Key()+" --expires never'"))
		}
	}
	d.warned = warned
	for _, c := range commands[:min(len(commands), commitsPerTick)] {
		_, failed := d.Store.Commit(ctx, c)
		if !errors.Is(failed, cluster.ErrLocked) && !errors.Is(failed, cluster.ErrStale) { // a later Tick retries
			err = errors.Join(err, failed)
		}
	}
	return err
}

// due returns the commands to commit now, and the containers that expire soon.
func (d *Duty) due(s *state.State, now time.Time) (commands []state.Command, expiring []*cluster.Container) {
	for _, t := range s.UnusedNameless() {
		if now.Sub(t.Created) > abandoned {
			commands = append(commands, state.DropNameless{Digest: t.Digest})
		}
	}
	for _, c := range s.Containers() {
		if c.InTrash() || c.Desired == cluster.WantDestroyed {
			continue
		}
		if c.Expires.HasPassed(now.Add(Warning)) {
			expiring = append(expiring, c)
		}
		if s.Obstacle(operation.Change(c.ID)) != nil {
			continue
		}
		if c.Expires.HasPassed(now) {
			commands = append(commands, state.TrashContainer{ID: c.ID, At: now, Expired: true, KeepsMemory: true})
			continue
		}
		if snap := leftSnapshot(s, c); snap != "" && d.Alive(c.Host) { // the task would tie it to a host that is down
			commands = append(commands, state.BeginTask{Operation: cluster.Operation{
				ID: store.NewID(), Kind: cluster.OpDropSnapshot, Container: c.ID, Generation: c.Generation,
				From: c.Host, Task: &cluster.Task{Snapshot: snap}, Started: now,
			}})
		}
	}
	return commands, expiring
}

// leftSnapshot returns the name of a temporary snapshot of a container that no operation holds, or "".
func leftSnapshot(s *state.State, c *cluster.Container) string {
	for _, snap := range c.Snapshots {
		if snap.Expires != "" && s.Obstacle(operation.SnapshotChange(c.ID, snap.Name)) == nil {
			return snap.Name
		}
	}
	return ""
}
