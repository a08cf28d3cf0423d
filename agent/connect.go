package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/defaultnetwork"
	"github.com/vzcluster/vzcluster/cluster/trust"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
	"github.com/vzcluster/vzcluster/runtime/sys/spare"
)

// Connector connects a host to the network of the cluster that it creates or joins.
type Connector interface {
	// Survey describes the host's own network.
	Survey() (runtime.Survey, error)
	// Connect sets up the bridge. It calls save before it changes anything.
	Connect(ctx context.Context, at runtime.Attachment, save func(runtime.Rollback) error) error
	// Undo reverses a Connect, even one that failed or that a crash interrupted.
	Undo(runtime.Rollback) error
}

// connection records how init or join connected this host.
type connection struct {
	runtime.Attachment
	NAT bool `json:"nat,omitempty"` // the default network is an overlay
}

// connectionPath is in the identity directory, so that the file is deleted when the host leaves its cluster.
func connectionPath(cfg config.Config) string {
	return filepath.Join(cfg.DataDir, identityDir, "network.json")
}

// Connection returns the bridge and uplink of a host: those of agent.yaml if it sets any, and otherwise those that init
// or join chose. Lan reports whether the default network needs the bridge to reach the LAN.
func Connection(cfg config.Config) (at runtime.Attachment, lan bool) {
	var saved connection
	raw, _ := os.ReadFile(connectionPath(cfg))
	known := IsMember(cfg) && json.Unmarshal(raw, &saved) == nil
	lan = cfg.Network.Pool != ""
	if known {
		lan = !saved.NAT
	}
	if known && !cfg.Network.Attached() {
		return saved.Attachment, lan
	}
	return runtime.Attachment{Bridge: cfg.Network.Bridge, Uplink: cfg.Network.Uplink}, lan
}

// surveyHost returns what the choice of a network depends on.
func (a *Agent) surveyHost() (h defaultnetwork.Host, err error) {
	h.Config = a.cfg.Network
	h.Survey, err = a.deps.Connector.Survey()
	return h, err
}

// rollbackPath is the file that holds a runtime.Rollback while init or join runs. A reboot restores the host's network
// and empties the run directory.
func (a *Agent) rollbackPath() string { return filepath.Join(a.cfg.RunDir, "rollback.json") }

// connectAnd connects this host and then calls enter, which must make it a member. It restores the host's network if
// enter fails before it has saved the identity.
func (a *Agent) connectAnd(ctx context.Context, at runtime.Attachment, enter func() error) error {
	if err := a.settleConnection(); err != nil {
		return err
	}
	err := a.deps.Connector.Connect(ctx, at, func(r runtime.Rollback) error { return saveJSON(a.rollbackPath(), r) })
	if err != nil {
		err = fmt.Errorf("failed to connect this host to the containers' network: %w", err)
	} else {
		err = enter()
	}
	if failed := a.settleConnection(); failed != nil {
		return errors.Join(err, failed)
	}
	return err
}

// settleConnection ends an init or join, also one that a crash interrupted. A member keeps its bridge, and any other
// host gets its interfaces back.
func (a *Agent) settleConnection() error {
	raw, err := os.ReadFile(a.rollbackPath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil && !IsMember(a.cfg) {
		var r runtime.Rollback
		if err = json.Unmarshal(raw, &r); err == nil {
			err = errors.Join(a.deps.Connector.Undo(r), spare.Remove(connectionPath(a.cfg)))
		}
	}
	if err != nil {
		return fmt.Errorf("failed to restore the network of this host; a reboot restores it: %w", err)
	}
	return os.Remove(a.rollbackPath())
}

// saveConnection must precede the identity, so that every member knows its bridge.
func (a *Agent) saveConnection(c connection) error {
	if err := os.MkdirAll(a.identityDir(), 0o700); err != nil {
		return err
	}
	defer spare.Keep(connectionPath(a.cfg))
	return saveJSON(connectionPath(a.cfg), c)
}

func saveJSON(path string, v any) error {
	raw, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return atomicfile.WriteFile(path, raw, 0o600)
}

// RepairIdentity restores the damaged files that make the host a member. It must precede each use of them.
func RepairIdentity(cfg config.Config) error {
	if errors.Is(CheckFormats(cfg), formatversion.ErrNewer) { // that is no damage
		return nil
	}
	if err := trust.RepairIdentity(filepath.Join(cfg.DataDir, identityDir)); err != nil {
		return err
	}
	return spare.Repair(connectionPath(cfg), json.Valid)
}
