// Package applied records what the reconciler has applied to each container since the host booted, and which containers
// still wait for that boot to be handled. It decides nothing and does not call the runtime.
//
// The one rule for callers: only the reconciler records a state. All others read, or remove a container that has left.
package applied

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
)

// Records holds the applied states of a host. It is safe for concurrent use.
type Records struct {
	dir          string
	log          *slog.Logger
	boot         string       // the kernel's boot ID
	bootToken    string       // see BootToken
	bootLeftover map[int]bool // the part of found that a killed agent left unhandled; nil if none

	mu      sync.Mutex
	states  map[int]State
	changed chan struct{} // closed and replaced when states or found change
	present map[int]bool
	found   map[int]bool // containers that were here at boot and are not handled yet; nil until known
}

// Entry is what the records say about a container at one instant.
type Entry struct {
	State
	Present     bool // processes, a cgroup or a layer exist here
	BootPending bool // it was here at boot and is not handled yet
	BootUnknown bool // the containers that were here at boot are not known yet
}

// Open reads the records that earlier agents wrote to dir since the host booted. Dir need not survive a reboot.
func Open(dir string, log *slog.Logger) (*Records, error) {
	boot, err := kernel.ReadBootID()
	if err != nil {
		return nil, fmt.Errorf("failed to read the boot ID: %w", err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("failed to create the directory for applied state: %w", err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("failed to read the applied state: %w", err)
	}
	r := &Records{
		dir: dir, log: log, boot: boot,
		states: map[int]State{}, present: map[int]bool{}, changed: make(chan struct{}),
	}
	for _, e := range entries {
		id, err := strconv.Atoi(strings.TrimSuffix(e.Name(), ".json"))
		if err != nil {
			continue
		}
		var a State
		raw, err := os.ReadFile(r.path(id))
		if err == nil && json.Unmarshal(raw, &a) == nil && a.Boot == r.boot {
			r.states[id] = a
		}
	}
	r.readBoot()
	return r, nil
}

func (r *Records) path(id int) string { return filepath.Join(r.dir, strconv.Itoa(id)+".json") }

// Get returns the entry of a container. Its state is zero if nothing was applied.
func (r *Records) Get(id int) Entry {
	r.mu.Lock()
	defer r.mu.Unlock()
	return Entry{r.states[id], r.present[id], r.found[id], r.found == nil}
}

// Has reports whether a container has data or a record on this host.
func (r *Records) Has(id int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, recorded := r.states[id]
	return recorded || r.present[id]
}

// Record saves the state of a container. The file is not synced, because a reboot invalidates it.
func (r *Records) Record(id int, a State) error {
	a.Boot = r.boot
	raw, err := json.Marshal(a)
	if err != nil {
		return err
	}
	if err := atomicfile.WriteFileNoSync(r.path(id), raw, 0o600); err != nil {
		return fmt.Errorf("failed to save the applied state of container %d: %w", id, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.states[id] = a
	r.present[id] = true
	r.handled(id)
	return nil
}

// Remove deletes the record of a container that has left this host.
func (r *Records) Remove(id int) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.states, id)
	delete(r.present, id)
	r.handled(id)
	if err := os.Remove(r.path(id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Changed returns a channel that is closed at the next change of a record.
func (r *Records) Changed() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.changed
}

// SetPresent replaces the containers that have anything on this host. A record counts too, because a delayed migration
// may have removed everything else.
func (r *Records) SetPresent(ids []int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.present)
	for _, id := range slices.AppendSeq(ids, maps.Keys(r.states)) {
		r.present[id] = true
	}
}

// Present returns the containers that have anything on this host, regardless of their owner.
func (r *Records) Present() []int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Keys(r.present))
}

// Run identifies one run of a container. A migration or a restart starts a new one.
type Run struct{ Generation, Epoch uint64 }

// Runs returns the run that was last applied for each container.
func (r *Records) Runs() map[int]Run {
	r.mu.Lock()
	defer r.mu.Unlock()
	runs := make(map[int]Run, len(r.states))
	for id, a := range r.states {
		runs[id] = Run{a.Generation, a.Epoch}
	}
	return runs
}

// Current reports whether the current run of c is the one that was last applied.
func (r *Records) Current(c *cluster.Container) bool { return r.Get(c.ID).Current(c) }
