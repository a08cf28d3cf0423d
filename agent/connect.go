package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/proposal"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/atomicfile"
)

// Connector connects a host to the network of the cluster that it creates or joins.
type Connector interface {
	// Survey describes the host's own network.
	Survey() (runtime.Survey, error)
	// Connect sets up the bridge. After an error, and after undo, the host's interfaces are as before.
	Connect(ctx context.Context, at runtime.Attachment) (undo func() error, err error)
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
	lan = known && !saved.NAT || !known && cfg.Network.Pool != ""
	if known && !cfg.Network.Attached() {
		return saved.Attachment, lan
	}
	return runtime.Attachment{Bridge: cfg.Network.Bridge, Uplink: cfg.Network.Uplink}, lan
}

// surveyHost returns what the choice of a network depends on.
func (a *Agent) surveyHost() (h proposal.Host, err error) {
	h.Config = a.cfg.Network
	h.Survey, err = a.deps.Connector.Survey()
	return h, err
}

// connectAnd connects this host and then calls enter, which must make it a member. It restores the host's network if
// enter fails before it has saved the identity.
func (a *Agent) connectAnd(ctx context.Context, c connection, enter func() error) error {
	raw, err := json.Marshal(c)
	if err != nil {
		return err
	}
	undo, err := a.deps.Connector.Connect(ctx, c.Attachment)
	if err != nil {
		return fmt.Errorf("failed to connect this host to the containers' network: %w", err)
	}
	if err = os.MkdirAll(a.identityDir(), 0o700); err == nil {
		err = atomicfile.WriteFile(connectionPath(a.cfg), raw, 0o600)
	}
	if err == nil {
		err = enter()
	}
	if err != nil && !IsMember(a.cfg) {
		if failed := errors.Join(undo(), os.RemoveAll(connectionPath(a.cfg))); failed != nil {
			return errors.Join(err, failed)
		}
	}
	return err
}
