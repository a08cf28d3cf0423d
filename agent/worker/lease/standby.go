package lease

import (
	"cmp"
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
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
	"github.com/vzcluster/vzcluster/runtime/sys/spare"
)

// Copies gives access to the standby copies of this host.
type Copies interface {
	// Heard notes that the owner of a container is up now.
	Heard(id int)
	// Describe reports false unless this host has a complete copy of the container's current disks.
	Describe(*cluster.Container) (protocol.Copy, bool)
	// CheckTakeover fails if this host could not start the container from that copy.
	CheckTakeover(*cluster.Container) error
}

// Standby grants the leases of the containers whose standby is on this host, and takes them over. Set all exported
// fields, then call Open.
type Standby struct {
	Host     string
	Store    *store.Store
	Log      *slog.Logger
	Duration protocol.Duration
	// File holds the takeovers that this host has tried. It must survive a power failure.
	File   string
	Epoch  string // identifies the cluster and its epoch
	Copies Copies
	// Retention is for how long a host keeps the copy that a failover leaves on it.
	Retention time.Duration

	mu      sync.Mutex
	grantor *protocol.Grantor

	tasks  tasks
	saving sync.Mutex
	stored []protocol.Takeover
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
	sb.grantor = protocol.NewGrantor(sb.Host, sb.Duration, sb.stored)
	return err
}

// Handlers returns the handler of lease requests.
func (sb *Standby) Handlers() rpc.Handlers {
	return rpc.Handlers{api.RoutePeerLeaseGrant: rpc.WithBody(func(r *http.Request,
		requests []protocol.Request,
	) (any, error) {
		sb.mu.Lock()
		defer sb.mu.Unlock()
		s := sb.Store.State()
		now := kernel.BootTime()
		replies := make([]protocol.Reply, len(requests))
		for i, request := range requests {
			replies[i] = sb.grantor.Grant(now, rpc.Peer(r), request, protocol.ViewOf(s, request.ID))
			if replies[i].Granted && replies[i].View.Host == rpc.Peer(r) {
				sb.Copies.Heard(request.ID)
			}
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
		if pause := sb.step(ctx); pause > 0 {
			again = time.After(pause)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-again:
		}
	}
}

// step decides all failovers that no lease delays any more, concurrently. It returns the time until the next step, or 0
// if no failover is pending.
func (sb *Standby) step(ctx context.Context) (pause time.Duration) {
	s := sb.Store.State()
	for _, c := range s.StandbysOn(sb.Host) {
		f := c.HA.Failover
		view := protocol.ViewOf(s, c.ID)
		if !f.Pending() {
			continue
		}
		if f.Blocked == "" {
			pause = sb.Duration.Renew() / 5
		}
		pause = cmp.Or(pause, 2*sb.Duration.Renew())
		sb.mu.Lock()
		over, synced := sb.grantor.Waited(kernel.BootTime(), view)
		sb.mu.Unlock()
		awaitsPowerOff := f.Expired && !f.PoweredOff // the leader is switching the owner off
		if over && !awaitsPowerOff {
			sb.tasks.start("decide", c.ID, func() { sb.commit(ctx, c.ID, sb.decide(c, view, synced)) })
		}
	}
	return pause
}

// decide returns the command that takes a container over, or says why this host does not. It returns nil if there is
// nothing to commit. No other code promotes a copy.
func (sb *Standby) decide(c *cluster.Container, view protocol.View, synced bool) state.Command {
	f := c.HA.Failover
	block := func(why string) state.Command {
		if why == f.Blocked {
			return nil
		}
		sb.Log.Error("did not take over a container", "container", c.ID, "owner", c.Host, "reason", why)
		return state.BlockFailover{ID: c.ID, Host: sb.Host, Attempt: f.Attempt, Why: why, At: time.Now().UTC()}
	}
	cp, usable := sb.Copies.Describe(c)
	if !usable {
		return block(sb.Host + " has no complete copy of its disks")
	}
	loss, refusal := protocol.Assess(c, cp, synced, time.Now(), sb.Duration)
	if refusal != "" {
		return block(refusal)
	}
	if err := sb.Copies.CheckTakeover(c); err != nil {
		return block(err.Error())
	}
	sb.mu.Lock()
	due := sb.grantor.Due(kernel.BootTime(), view, true)
	sb.mu.Unlock()
	if !due {
		return nil
	}
	if err := sb.save(); err != nil {
		sb.Log.Error("failed to record a takeover", "container", c.ID, "error", err)
		return block(sb.Host + " cannot write " + sb.File)
	}
	return state.CommitFailover{
		ID: c.ID, Host: sb.Host, Attempt: f.Attempt, Why: sb.reason(c, cp, loss), LossMS: loss.Milliseconds(),
		At: time.Now().UTC(),
	}
}

// reason describes a takeover for the container's history.
func (sb *Standby) reason(c *cluster.Container, cp protocol.Copy, loss time.Duration) string {
	why := c.Host + " stopped renewing its lease"
	if f := c.HA.Failover; f.NetworkFault {
		why = cluster.LeftNetworkFault + ", and it could not migrate"
	} else if f.Forced {
		why = "requested by a user"
	} else if f.DiskFailed {
		why = "its disks on " + c.Host + " could not be used"
	}
	if cp.Shared {
		return why + "; its disks are on shared storage, and have all synced writes"
	}
	if cp.Altered {
		return why + "; the disks were changed or restored on " + sb.Host + ", so their age is unknown"
	}
	why += "; the disks are as of " + cp.SyncedAt.UTC().Format(time.RFC3339)
	if loss < time.Millisecond {
		return why + ", and no writes stayed behind"
	}
	return fmt.Sprintf("%s; up to %s of writes stayed behind in an orphan on %s, which keeps it for %.0f hours once "+
		"it is up",
		why, cluster.Seconds(loss), c.Host, sb.Retention.Hours())
}

// save stores the takeovers durably. Grants continue meanwhile.
func (sb *Standby) save() error {
	sb.saving.Lock()
	defer sb.saving.Unlock()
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
		spare.Keep(sb.File)
		sb.stored = takeovers
	}
	return err
}

// commit accepts a nil command.
func (sb *Standby) commit(ctx context.Context, id int, command state.Command) {
	if command == nil {
		return
	}
	limited, cancel := context.WithTimeout(ctx, sb.Duration.Grant()/2)
	defer cancel()
	if _, err := sb.Store.Commit(limited,
		command); err != nil && !errors.Is(err, cluster.ErrStale) && ctx.Err() == nil {
		sb.Log.Warn("failed to end a failover", "container", id, "error", err)
	}
}
