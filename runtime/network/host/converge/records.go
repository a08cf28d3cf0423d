package converge

import (
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/runtime/network/host/desired"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
)

// ownedRecord is the name of the record of desired.Owned. That of a desired.Container is its CTID.
const ownedRecord = "host"

// records keeps the inputs that the next agent cannot get from the cluster or the kernel. They are not synced, because
// a reboot invalidates them.
type records struct {
	dir, boot string
	log       *slog.Logger
}

type record struct {
	Boot  string
	Value any
}

func openRecords(dir string, log *slog.Logger) records {
	boot, _ := kernel.ReadBootID() // the agent does not start without it
	return records{dir, boot, log}
}

func (r records) path(name string) string { return filepath.Join(r.dir, name+".json") }

// save removes a record that it cannot replace. A full disk must not keep a port from closing, and the next agent
// leaves a container without a record as it is.
func (r records) save(name string, value any) {
	if r.dir == "" {
		return
	}
	raw, _ := json.Marshal(record{r.boot, value}) // plain values always marshal
	err := os.MkdirAll(r.dir, 0o700)
	if err == nil {
		err = atomicfile.WriteFileNoSync(r.path(name), raw, 0o600)
	}
	if err != nil {
		r.log.Warn("failed to record the state of the network", "error", err)
		r.remove(name)
	}
}

func (r records) remove(name string) {
	if r.dir != "" {
		_ = os.Remove(r.path(name)) // load checks a record against the kernel
	}
}

func (r records) read(name string, value any) bool {
	raw, err := os.ReadFile(r.path(name))
	stored := record{Value: value}
	return err == nil && json.Unmarshal(raw, &stored) == nil && stored.Boot == r.boot
}

func (r records) load() *desired.Inputs {
	in := &desired.Inputs{Containers: map[int]*desired.Container{}}
	files, _ := os.ReadDir(r.dir) // there is none after a boot
	for _, file := range files {
		name := strings.TrimSuffix(file.Name(), ".json")
		var owned desired.Owned
		if name == ownedRecord && r.read(name, &owned) {
			in.Owned = owned
		}
		var c desired.Container
		if id, err := strconv.Atoi(name); err == nil && r.read(name, &c) && agreesWithKernel(id, &c) {
			in.Containers[id] = &c
		}
	}
	return in
}

// agreesWithKernel reports false for a record that is out of date, as after a crash or a downgrade.
func agreesWithKernel(id int, c *desired.Container) bool {
	found := unrecorded(id)
	if found.Plugged() && !c.Plugged() {
		return false
	}
	closed := c.Stage == desired.Open && found.Stage == desired.Held
	restarted := found.Plugged() && c.Process.PID != 0 && !isAlive(c.Process)
	fellAsleep := found.StandIn && !c.StandIn
	return !closed && !restarted && !fellAsleep
}

func isAlive(p desired.Process) bool {
	now, err := ProcessOf(p.PID)
	return err == nil && now == p
}
