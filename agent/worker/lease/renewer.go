// Package lease runs the lease protocol of package cluster/lease on this host. Renewer holds the leases of the
// containers that run here, and Enforcer fences those without one. Standby grants leases to other hosts and
// commits takeovers.
//
// The one rule for callers: call Renewer.Admit before a container starts, and Renewer.Await before a migration thaws
// it.
package lease

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/pace"
	"github.com/vzcluster/vzcluster/cluster"
	protocol "github.com/vzcluster/vzcluster/cluster/lease"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
	"github.com/vzcluster/vzcluster/runtime/sys/spare"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Renewer holds the leases of this host's containers. Set all exported fields, then call Open.
type Renewer struct {
	Host      string
	Store     *store.Store
	Peers     *peer.Client
	Log       *slog.Logger
	Duration  protocol.Duration
	Fencer    worker.Fencer
	Inspector worker.Inspector
	// File holds the leases. It is in run_dir, so that a slow data disk cannot delay a renewal.
	File   string
	BootID string
	Epoch  string // identifies the cluster and its epoch
	// Pacer is slowed while renewals are late.
	Pacer *pace.Pacer

	wake   wait.Bell // requests a renewal before the next interval
	tasks  tasks
	extra  coalescer  // of the renewals between two intervals, by standby
	owning sync.Mutex // held by own; taken before mu

	mu          sync.Mutex // renewals and probes need it, so it is not held while the kernel's filters change
	holder      *protocol.Holder
	stored      []protocol.Lease
	installed   map[int]time.Duration // the expiry that the kernel has
	changing    map[int]bool          // a goroutine attaches or removes the filters, and no other may set the expiry
	interrupted map[int]bool          // the lease may have expired since the container was last resumed
	unfenced    map[int]error         // why the fence cannot be restored
	cutOff      map[int]bool          // has the containers that may be disconnected; true: that is certain
	changed     chan struct{}         // closed and replaced by update
}

// leaseFile is the content of Renewer.File.
type leaseFile struct {
	Boot   string           `json:"boot"`
	Epoch  string           `json:"epoch,omitempty"`
	Leases []protocol.Lease `json:"leases"`
}

// Open reads the leases of earlier agents since the host booted.
func (r *Renewer) Open() error {
	var file leaseFile
	if err := readJSON(r.File, &file); err != nil {
		return err
	}
	if file.Boot != r.BootID {
		file.Leases = nil
	}
	for i, l := range file.Leases {
		file.Leases[i].Outdated = l.Outdated || file.Epoch != r.Epoch
	}
	r.holder = protocol.NewHolder(r.Host, r.Duration, file.Leases)
	r.wake = wait.NewBell()
	r.changed = make(chan struct{})
	r.installed = map[int]time.Duration{}
	r.changing = map[int]bool{}
	r.interrupted = map[int]bool{}
	r.unfenced = map[int]error{}
	r.cutOff = map[int]bool{}
	return nil
}

// readJSON repairs and decodes a file, unless it does not exist.
func readJSON(file string, to any) error {
	if err := spare.Repair(file, json.Valid); err != nil {
		return err
	}
	raw, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(raw, to)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("failed to read %s: %w", file, err)
	}
	return nil
}

// update changes the leases, stores them, and passes them to the kernel.
func (r *Renewer) update(change func(h *protocol.Holder, now time.Duration) error) error {
	unarmed, err := r.updateArmed(change, true)
	for id, at := range unarmed {
		failed := r.Fencer.Lease(map[int]time.Duration{id: at})
		_, later := r.updateArmed(func(*protocol.Holder, time.Duration) error { // the expiry may have changed meanwhile
			delete(r.changing, id)
			if failed == nil {
				r.installed[id] = at
				r.notify()
			}
			return failed
		}, false)
		err = errors.Join(err, later)
	}
	return err
}

// updateArmed is the fast part of update. With arm, it returns the leases that the kernel does not have yet, and marks
// them as changing.
func (r *Renewer) updateArmed(
	change func(*protocol.Holder, time.Duration) error, arm bool,
) (unarmed map[int]time.Duration, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := kernel.BootTime()
	err = change(r.holder, now)
	leases := r.holder.Leases()
	expiry := map[int]time.Duration{}
	unarmed = map[int]time.Duration{}
	for _, l := range leases {
		was, known := r.installed[l.ID]
		if was <= now {
			r.interrupted[l.ID] = true
		}
		switch {
		case l.Released || r.changing[l.ID]:
		case !known && arm:
			unarmed[l.ID] = l.Expiry
			r.changing[l.ID] = true
		case known && was != l.Expiry:
			expiry[l.ID] = l.Expiry
		}
	}
	if len(expiry) == 0 && slices.Equal(leases, r.stored) {
		return unarmed, err
	}
	defer r.notify()

	// The kernel gets the leases even if the file cannot be written.
	saveErr := r.save(leases)
	installErr := r.install(expiry)
	return unarmed, errors.Join(err, saveErr, installErr)
}

// notify needs mu.
func (r *Renewer) notify() {
	close(r.changed)
	r.changed = make(chan struct{})
}

func (r *Renewer) save(leases []protocol.Lease) error {
	raw, err := json.Marshal(leaseFile{r.BootID, r.Epoch, leases})
	if err == nil {
		err = atomicfile.WriteFileNoSync(r.File, raw, 0o600)
	}
	if err != nil {
		return fmt.Errorf("failed to store the leases: %w", err)
	}
	spare.Keep(r.File)
	r.stored = leases
	return nil
}

// install sets leases in the kernel. After an error it tries each alone, to learn which ones are in force.
func (r *Renewer) install(expiry map[int]time.Duration) (err error) {
	if len(expiry) == 0 {
		return nil
	}
	if err = r.Fencer.Lease(expiry); err != nil && len(expiry) == 1 {
		return err
	}
	together := err == nil
	for id, at := range expiry {
		if together || r.Fencer.Lease(map[int]time.Duration{id: at}) == nil {
			r.installed[id] = at
		}
	}
	return err
}

// Admit returns when a container of this host may start: it has a valid lease, or no standby. The record must come
// from the leader. Admit also serves to put a running container under a lease before its standby is reported as ready.
func (r *Renewer) Admit(ctx context.Context, c *cluster.Container) error {
	if _, held := r.lease(c.ID); !held && c.HA.Standby == "" && c.Host == r.Host {
		return nil
	}
	err := r.own(c)
	if err == nil {
		ctx, cancel := context.WithTimeout(ctx, r.Duration.Grant())
		defer cancel()
		err = r.Await(ctx, c.ID)
	}
	if err != nil {
		return fmt.Errorf("failed to get a lease for %s: %w", c.Ref(), err)
	}
	return nil
}

func (r *Renewer) own(c *cluster.Container) error {
	r.owning.Lock()
	defer r.owning.Unlock()
	status, err := r.Inspector.Status(c.ID)
	if err != nil {
		return err
	}
	return r.update(func(h *protocol.Holder, now time.Duration) error {
		return h.Own(now, protocol.RecordView(c), status.Running)
	})
}

// Expect begins to hold the lease of a container that migrates to this host, so that it is valid at the commit. The
// record must come from the leader, and no copy may exist here.
func (r *Renewer) Expect(c *cluster.Container) error {
	if _, held := r.lease(c.ID); !held && c.HA.Standby == "" {
		return nil
	}
	defer r.wake.Ring()
	return r.update(func(h *protocol.Holder, now time.Duration) error {
		h.Expect(now, protocol.RecordView(c))
		return nil
	})
}

// Await returns when the fence of a container is open. It fails if the container has another owner.
func (r *Renewer) Await(ctx context.Context, id int) error {
	for first := true; ; first = false {
		r.mu.Lock()
		l, held := r.holder.Lease(id)
		valid := !l.Released && kernel.BootTime() < min(l.Expiry, r.installed[id])
		_, cutOff := r.cutOff[id]
		unfenced := r.unfenced[id]
		open := valid && !cutOff && unfenced == nil
		changed := r.changed
		r.mu.Unlock()
		switch {
		case l.Superseded:
			return protocol.ErrSuperseded
		case !held || open:
			return nil
		case first:
			r.wake.Ring()
		}
		select {
		case <-changed:
		case <-ctx.Done():
			if unfenced != nil {
				return fmt.Errorf("%s cannot restore its fence (%v): %w", r.Host, unfenced, ctx.Err())
			}
			return fmt.Errorf("neither its standby %s nor the quorum granted one: %w", l.Standby, ctx.Err())
		}
	}
}

func (r *Renewer) lease(id int) (protocol.Lease, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.holder.Lease(id)
}

// Fenced reports whether the lease of a container has expired on this host, or is about to be withdrawn.
func (r *Renewer) Fenced(id int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	l, held := r.holder.Lease(id)
	return held && r.mustStop(l)
}

// mustStop reports whether a container must be disconnected and frozen. It needs mu.
func (r *Renewer) mustStop(l protocol.Lease) bool {
	if l.Released {
		return false
	}
	return !l.Open(kernel.BootTime()) || r.unfenced[l.ID] != nil
}

// Status returns the value of api.HA.Lease for a container on this host.
func (r *Renewer) Status(id int) string {
	switch l, held := r.lease(id); {
	case !held:
		return ""
	case l.Open(kernel.BootTime()):
		return api.LeaseHeld
	}
	return api.LeaseExpired
}

// Handlers returns the handler of the leader's probe.
func (r *Renewer) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerFenced: rpc.JSON(func(*http.Request) (any, error) {
			r.mu.Lock()
			defer r.mu.Unlock()
			fenced := []int{}
			now := kernel.BootTime()
			for _, l := range r.holder.Leases() {
				if !l.Open(now) {
					fenced = append(fenced, l.ID)
				}
			}
			return fenced, nil
		}),
	}
}
