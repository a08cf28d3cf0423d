package reconcile

import (
	"context"
	"encoding/json"
	"log/slog"
	"reflect"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// RouteSyncer passes the routes and the isolation of the replicated state to the host's network, which keeps them.
type RouteSyncer struct {
	*Isolator
	Log *slog.Logger
}

// Isolator installs the rules that say whom containers may reach.
type Isolator struct {
	Config  config.Config
	Store   *store.Store
	Network runtime.HostNetwork

	mu       sync.Mutex         // orders the calls of Isolate by the age of their state
	isolated *runtime.Isolation // what is installed; nil: unknown
	checked  *state.State       // the state that isolated was last compared with
}

// routeRetry is the delay before a failed update is repeated.
const routeRetry = 5 * time.Second

// Run updates the host's routes whenever the state changes, until ctx ends.
func (rs *RouteSyncer) Run(ctx context.Context) error {
	applied := ""
	var routed *state.State // the state that applied was last compared with
	for {
		changed := rs.Store.Changed()
		failed := rs.isolate() // first, so that a port is filtered before it is published
		if failed != nil {
			rs.Log.Warn("failed to update the isolation of containers", "error", failed)
		}
		s := rs.Store.State()
		hasSettings := s.Settings() != nil
		current := hasSettings && applied != "" && spec.SameNetwork(routed, s, rs.Config)
		if hasSettings && !current {
			r := spec.Routes(s, rs.Config)
			raw, _ := json.Marshal(r) // plain values always marshal
			if string(raw) != applied {
				applied = string(raw)
				if err := rs.Network.SetRoutes(r); err != nil {
					rs.Log.Warn("failed to update the routes to containers", "error", err)
					applied = ""
				}
			}
		}
		routed = s
		again := make(<-chan time.Time)
		if applied == "" || failed != nil {
			again = time.After(routeRetry)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-again:
		}
	}
}

// SeparateProjects applies the current state to the rules between projects. It must succeed before a container gets its
// NICs: other hosts may not know the container yet, so its own host must know all others. The same rules
// recognize a container by a chosen MAC address.
func (rs *Isolator) SeparateProjects() error {
	if s := rs.Store.State(); !spec.SeparatesProjects(s) && !s.HasIndexedMACs() {
		return nil
	}
	return rs.isolate()
}

func (rs *Isolator) isolate() error {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	s := rs.Store.State()
	hasSettings := s.Settings() != nil
	current := hasSettings && rs.isolated != nil && spec.SameNetwork(rs.checked, s, rs.Config)
	if !hasSettings || current {
		rs.checked = s
		return nil
	}
	if want := spec.Isolation(s, rs.Config); !reflect.DeepEqual(&want, rs.isolated) {
		rs.isolated = nil
		if err := rs.Network.Isolate(want); err != nil {
			return err
		}
		rs.isolated = &want
	}
	rs.checked = s
	return nil
}
