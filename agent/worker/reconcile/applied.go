package reconcile

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/atomicfile"
)

// load reads the records that earlier agents wrote since the host booted.
func (rc *Reconciler) load() error {
	if err := os.MkdirAll(rc.Dir, 0o700); err != nil {
		return fmt.Errorf("failed to create the directory for applied state: %w", err)
	}
	entries, err := os.ReadDir(rc.Dir)
	if err != nil {
		return fmt.Errorf("failed to read the applied state: %w", err)
	}
	for _, e := range entries {
		id, err := strconv.Atoi(strings.TrimSuffix(e.Name(), ".json"))
		if err != nil {
			continue
		}
		var a appliedState
		raw, err := os.ReadFile(rc.path(id))
		if err == nil && json.Unmarshal(raw, &a) == nil && a.Boot == rc.boot {
			rc.applied[id] = a
		}
	}
	return nil
}

func (rc *Reconciler) path(id int) string {
	return filepath.Join(rc.Dir, strconv.Itoa(id)+".json")
}

func (rc *Reconciler) lastApplied(id int) appliedState {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	return rc.applied[id]
}

// record saves the applied state of a container. The file is not synced, because a reboot invalidates it.
func (rc *Reconciler) record(id int, a appliedState) error {
	a.Boot = rc.boot
	raw, err := json.Marshal(a)
	if err != nil {
		return err
	}
	if err := atomicfile.WriteFileNoSync(rc.path(id), raw, 0o600); err != nil {
		return fmt.Errorf("failed to save the applied state of container %d: %w", id, err)
	}
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.applied[id], rc.present[id] = a, true
	rc.bootHandledLocked(id)
	rc.notify()
	return nil
}

// Remove deletes the applied state of a container that has left this host.
func (rc *Reconciler) Remove(id int) error {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	delete(rc.applied, id)
	delete(rc.present, id)
	rc.bootHandledLocked(id)
	rc.notify()
	if err := os.Remove(rc.path(id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// markBootHandled records that the host's boot requires no action for a container.
func (rc *Reconciler) markBootHandled(id int) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.bootHandledLocked(id)
	rc.notify()
}

// notify wakes the waiters of appliedChanged. rc.mu must be held.
func (rc *Reconciler) notify() {
	close(rc.changed)
	rc.changed = make(chan struct{})
}

// appliedChanged returns a channel that is closed at the next change of a record.
func (rc *Reconciler) appliedChanged() <-chan struct{} {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	return rc.changed
}

// handleSync waits until this host has applied the requested change.
func (rc *Reconciler) handleSync(r *http.Request, req peer.SyncRequest) (any, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, err
	}
	for {
		changed := rc.appliedChanged()
		a := rc.lastApplied(id)
		if a.Epoch >= req.Epoch && (req.Limits == nil || a.Limits == *req.Limits) && (req.Network == "" || a.Network == req.Network) && (req.DNS == nil || a.DNS == *req.DNS) {
			if a.LimitsError != "" && req.Limits != nil {
				return nil, api.Errorf(api.CodeRefused, "nothing was changed", "%s", a.LimitsError)
			}
			if a.NetworkError != "" && req.Network != "" {
				return nil, api.Errorf(api.CodeRefused, "nothing was changed", "%s", a.NetworkError)
			}
			if a.DNSError != "" && req.DNS != nil {
				return nil, api.Errorf(api.CodeRefused, "nothing was changed", "%s", a.DNSError)
			}
			return nil, nil
		}
		select {
		case <-changed:
		case <-r.Context().Done():
			return nil, r.Context().Err()
		}
	}
}

// Run identifies one run of a container. A migration or a restart starts a new one.
type Run struct{ Generation, Epoch uint64 }

// Runs returns the run that was last applied for each container.
func (rc *Reconciler) Runs() map[int]Run {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	runs := make(map[int]Run, len(rc.applied))
	for id, a := range rc.applied {
		runs[id] = Run{a.Generation, a.Epoch}
	}
	return runs
}

// Applied reports whether the current run of c is the one that was last applied.
func (rc *Reconciler) Applied(c *cluster.Container) bool { return rc.lastApplied(c.ID).current(c) }
