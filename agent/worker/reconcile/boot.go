package reconcile

import (
	"context"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/atomicfile"
)

// bootWait limits how long a container waits for those that precede it in the boot order.
const bootWait = 2 * time.Minute

// bootFile lists the containers that were here at boot, until all are handled. It lets the next agent continue if this
// one is killed. The name cannot collide with a CTID.
const bootFile = "booted"

// bootRecord is the content of bootFile.
type bootRecord struct {
	Boot  string `json:"boot"`
	Found []int  `json:"found,omitempty"`
}

// readBoot loads the boot record, if an earlier agent wrote one since the host booted.
func (rc *Reconciler) readBoot() {
	var b bootRecord
	raw, err := os.ReadFile(filepath.Join(rc.Dir, bootFile))
	if err != nil || json.Unmarshal(raw, &b) != nil || b.Boot != rc.boot {
		rc.bootToken = store.NewID()
		return
	}
	found := map[int]bool{}
	for _, id := range b.Found {
		if _, did := rc.applied[id]; !did {
			found[id] = true
		}
	}
	if len(found) == 0 {
		rc.found = found
		return
	}
	rc.bootLeftover, rc.bootToken = found, store.NewID() // their state is known only once the replica has caught up
}

func (rc *Reconciler) writeBoot(found map[int]bool) {
	raw, err := json.Marshal(bootRecord{Boot: rc.boot, Found: slices.Sorted(maps.Keys(found))})
	file := filepath.Join(rc.Dir, bootFile)
	if err == nil {
		err = atomicfile.WriteFileNoSync(file, raw, 0o600)
	}
	if err != nil {
		rc.Log.Error("failed to write the boot record", "error", err)
	}
}

// findBooted records which containers were here at boot. It does nothing until the replica shows the boot token, which
// proves that the replica has caught up.
func (rc *Reconciler) findBooted(s *state.State) {
	rc.mu.Lock()
	known := rc.found != nil
	rc.mu.Unlock()
	if h := s.Host(rc.Host); known || h == nil || h.Boot != rc.bootToken {
		return
	}
	found, here := map[int]bool{}, s.On(rc.Host)
	for _, c := range here {
		if rc.bootLeftover == nil || rc.bootLeftover[c.ID] {
			found[c.ID] = true
		}
	}
	rc.writeBoot(found)
	rc.mu.Lock()
	rc.found = found
	rc.mu.Unlock()
	for _, c := range here { // containers that arrived since have waited too
		rc.Enqueue(c.ID)
	}
}

// bootHandledLocked records that the boot is handled for a container. rc.mu must be held.
func (rc *Reconciler) bootHandledLocked(id int) {
	if !rc.found[id] {
		return
	}
	if delete(rc.found, id); len(rc.found) == 0 {
		rc.writeBoot(nil)
	}
}

// bootUnknown reports whether findBooted is still waiting for the replica. rc.mu must be held.
func (rc *Reconciler) bootUnknown() bool { return rc.found == nil }

// bootPending reports whether a container was here at boot and is not handled yet. rc.mu must be held.
func (rc *Reconciler) bootPending(id int) bool { return rc.found[id] }

// waitForBootOrder waits until the containers that precede c in the boot order have started.
func (rc *Reconciler) waitForBootOrder(ctx context.Context, c *cluster.Container) {
	ctx, cancel := context.WithTimeout(ctx, bootWait)
	defer cancel()
	for {
		changed := rc.appliedChanged()
		if !rc.mustWait(c) {
			return
		}
		select {
		case <-changed:
		case <-time.After(10 * rc.Timing.Retry): // a change of the desired state sends no notification
		case <-ctx.Done():
			return
		}
	}
}

func (rc *Reconciler) mustWait(c *cluster.Container) bool {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	return rc.bootPending(c.ID) && slices.ContainsFunc(rc.Store.State().On(rc.Host), func(o *cluster.Container) bool {
		return o.BootOrder > c.BootOrder && o.Operation == "" && o.Desired == cluster.WantRunning && rc.bootPending(o.ID)
	})
}

// BootID returns the kernel's boot ID.
func (rc *Reconciler) BootID() string { return rc.boot }

// BootToken returns a value that the agent must commit as the host's Boot. The reconciler handles the boot once the
// replica shows it. It is "" if an earlier agent has handled this boot.
func (rc *Reconciler) BootToken() string { return rc.bootToken }
