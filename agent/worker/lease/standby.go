package lease

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	protocol "github.com/vzcluster/vzcluster/cluster/lease"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/atomicfile"
)

// Standby grants the leases of the containers whose standby is on this host, and takes them over. Set all exported
// fields, then call Open.
type Standby struct {
	Host     string
	Store    *store.Store
	Log      *slog.Logger
	Duration protocol.Duration
	// File holds the takeovers that this host has tried. It must survive a power failure.
	File  string
	Epoch string // identifies the cluster and its epoch
	// SyncedAt returns the instant that this host's copy of a container shows, and false unless the copy is usable.
	SyncedAt func(*cluster.Container) (time.Time, bool)

	mu      sync.Mutex
	grantor *protocol.Grantor

	tasks    tasks
	stored   []protocol.Takeover
	unusable map[int]uint64 // CTID -> the last attempt for which the missing copy was logged
}

// takeoverFile is the content of Standby.File.
type takeoverFile struct {
	Epoch     string              `json:"epoch,omitempty"`
	Takeovers []protocol.Takeover `json:"takeovers"`
}

// Open reads the takeovers of earlier agents. Those of another cluster epoch may never have happened in this one.
func (sb *Standby) Open() error {
	var file takeoverFile
	err := readJSON(sb.File, &file)
	if file.Epoch == sb.Epoch {
		sb.stored = file.Takeovers
	}
	sb.grantor, sb.unusable = protocol.NewGrantor(sb.Host, sb.Duration, sb.stored), map[int]uint64{}
	return err
}

// Handlers returns the handler of lease requests.
func (sb *Standby) Handlers() rpc.Handlers {
	return rpc.Handlers{api.RoutePeerLeaseGrant: rpc.WithBody(func(r *http.Request, requests []protocol.Request) (any, error) {
		sb.mu.Lock()
		defer sb.mu.Unlock()
		s, now, replies := sb.Store.State(), runtime.BootTime(), make([]protocol.Reply, len(requests))
		for i, request := range requests {
			replies[i] = sb.grantor.Grant(now, rpc.Peer(r), request, protocol.ViewOf(s, request.ID))
		}
		return replies, nil
	})}
}

// Run commits the failovers that are due, until ctx is done.
func (sb *Standby) Run(ctx context.Context) error {
	defer sb.tasks.Wait()
	for {
		changed := sb.Store.Changed()
		var again <-chan time.Time
		if sb.step(ctx) {
			again = time.After(sb.Duration.Renew() / 5)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-again:
		}
	}
}

// step commits all failovers that are due, concurrently. It reports whether any is pending.
func (sb *Standby) step(ctx context.Context) (pending bool) {
	s := sb.Store.State()
	var due []cluster.CommitFailover
	for _, c := range s.StandbysOn(sb.Host) {
		f := c.HA.Failover
		if !f.Pending() {
			continue
		}
		pending = true
		synced, usable := sb.SyncedAt(c)
		sb.mu.Lock()
		isDue := sb.grantor.Due(runtime.BootTime(), protocol.ViewOf(s, c.ID), usable)
		sb.mu.Unlock()
		if !usable {
			sb.refuse(ctx, c)
		}
		if isDue && (!f.Expired || f.PoweredOff) { // otherwise the leader is switching the owner off
			due = append(due, cluster.CommitFailover{ID: c.ID, Host: sb.Host, Attempt: f.Attempt, Why: reason(c, synced), At: time.Now().UTC()})
		}
	}
	if len(due) == 0 {
		return pending
	}
	if err := sb.save(); err != nil {
		sb.Log.Error("failed to record a takeover", "error", err)
		return pending
	}
	for _, command := range due {
		sb.commit(ctx, command.ID, command)
	}
	return pending
}

// reason describes a takeover for the container's history.
func reason(c *cluster.Container, synced time.Time) string {
	why := c.Host + " stopped renewing its lease"
	if c.HA.Failover.Forced {
		why = "requested by a user"
	}
	return fmt.Sprintf("%s; the disks are as of %s", why, synced.UTC().Format(time.RFC3339))
}

// refuse handles a failover for which this host has no copy. Aborting an automatic one would only begin the next.
func (sb *Standby) refuse(ctx context.Context, c *cluster.Container) {
	f := c.HA.Failover
	if sb.unusable[c.ID] != f.Attempt {
		sb.unusable[c.ID] = f.Attempt
		sb.Log.Error("failed to take over a container: this host has no complete copy of its disks", "container", c.ID, "owner", c.Host)
	}
	if f.Forced {
		sb.commit(ctx, c.ID, cluster.AbortFailover{ID: c.ID, Host: sb.Host, Attempt: f.Attempt})
	}
}

// save stores the takeovers durably. Grants continue meanwhile.
func (sb *Standby) save() error {
	sb.mu.Lock()
	takeovers := sb.grantor.Takeovers()
	sb.mu.Unlock()
	if slices.Equal(takeovers, sb.stored) {
		return nil
	}
	raw, err := json.Marshal(takeoverFile{sb.Epoch, takeovers})
	if err == nil {
		err = atomicfile.WriteFile(sb.File, raw, 0o600)
	}
	if err == nil {
		sb.stored = takeovers
	}
	return err
}

func (sb *Standby) commit(ctx context.Context, id int, command cluster.Command) {
	sb.tasks.start("commit", id, func() {
		limited, cancel := context.WithTimeout(ctx, sb.Duration.Grant()/2)
		defer cancel()
		if _, err := sb.Store.Commit(limited, command); err != nil && !errors.Is(err, cluster.ErrStale) && ctx.Err() == nil {
			sb.Log.Warn("failed to end a failover", "container", id, "error", err)
		}
	})
}
