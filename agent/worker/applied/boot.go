package applied

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// bootFile lists the containers that were here at boot, until all are handled. It lets the next agent continue if this
// one is killed. The name cannot collide with a CTID.
const bootFile = "booted"

// bootRecord is the content of bootFile.
type bootRecord struct {
	Boot  string `json:"boot"`
	Found []int  `json:"found,omitempty"`
}

// readBoot loads the boot record, if an earlier agent wrote one since the host booted.
func (r *Records) readBoot() {
	var b bootRecord
	raw, err := os.ReadFile(filepath.Join(r.dir, bootFile))
	if err != nil || json.Unmarshal(raw, &b) != nil || b.Boot != r.boot {
		r.bootToken = store.NewID()
		return
	}
	found := map[int]bool{}
	for _, id := range b.Found {
		if _, did := r.states[id]; !did {
			found[id] = true
		}
	}
	if len(found) == 0 {
		r.found = found
		return
	}
	r.bootLeftover = found
	r.bootToken = store.NewID() // the state of the leftovers is known only once the replica has caught up
}

func (r *Records) writeBoot(found map[int]bool) {
	raw, err := json.Marshal(bootRecord{Boot: r.boot, Found: slices.Sorted(maps.Keys(found))})
	if err == nil {
		err = atomicfile.WriteFileNoSync(filepath.Join(r.dir, bootFile), raw, 0o600)
	}
	if err != nil {
		r.log.Error("failed to write the boot record", "error", err)
	}
}

// BootID returns the kernel's boot ID.
func (r *Records) BootID() string { return r.boot }

// BootToken returns a value that the agent must commit as the host's Boot. The reconciler handles the boot once the
// replica shows it. It is "" if an earlier agent has handled this boot.
func (r *Records) BootToken() string { return r.bootToken }

// BootUnknown reports whether the host has booted and SetBooted has not been called since.
func (r *Records) BootUnknown() bool { return r.Get(0).BootUnknown }

// SetBooted records which containers were here at boot, except those that an earlier agent has handled.
func (r *Records) SetBooted(here []*cluster.Container) {
	found := map[int]bool{}
	for _, c := range here {
		if r.bootLeftover == nil || r.bootLeftover[c.ID] {
			found[c.ID] = true
		}
	}
	r.writeBoot(found)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.found = found
}

// BootHandled records that the host's boot requires no action for a container.
func (r *Records) BootHandled(id int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.handled(id)
}

// handled is BootHandled for a caller that holds mu. It also closes the channel of Changed.
func (r *Records) handled(id int) {
	if r.found[id] {
		delete(r.found, id)
		if len(r.found) == 0 {
			r.writeBoot(nil)
		}
	}
	close(r.changed)
	r.changed = make(chan struct{})
}
