package local

import (
	"context"
	"net/http"
	"sync"

	"golang.org/x/sync/singleflight"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/hooks"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
)

// HostAPI serves the requests of the leader about this host.
type HostAPI struct {
	Context context.Context // of the agent
	Host    string
	Store   *store.Store
	Hooks   hooks.Dir
	BootID  string

	running singleflight.Group // of maintenance hooks
	done    sync.Map           // set of the keys of the hooks that succeeded
}

// Handlers returns the handlers of the routes that ha serves.
func (ha *HostAPI) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerPowerOff:        rpc.JSON(ha.handlePoweroff),
		api.RoutePeerMaintenanceHook: rpc.WithBody(ha.handleHook),
		api.RoutePeerBootID:          rpc.JSON(func(*http.Request) (any, error) { return ha.BootID, nil }),
	}
}

// handlePoweroff powers off this host if it has no containers.
func (ha *HostAPI) handlePoweroff(r *http.Request) (any, error) {
	if n := ha.Store.State().CountOn(ha.Host); n > 0 {
		return nil, api.Errorf(api.CodeConflict, "", "cannot power off %s: it still has %d containers", ha.Host, n)
	}
	return nil, hooks.RunProgram(r.Context(), "systemctl", "poweroff")
}

// handleHook runs a maintenance hook. A repeated request with the same key does not rerun a hook that succeeded.
func (ha *HostAPI) handleHook(r *http.Request, req peer.HookRequest) (any, error) {
	if req.Check {
		return nil, ha.Hooks.Check(req.Hook)
	}
	if req.Boot != ha.BootID {
		return nil, nil // the hook rebooted the host
	}
	_, err, _ := ha.running.Do(req.Key, func() (any, error) {
		if _, did := ha.done.Load(req.Key); did {
			return nil, nil
		}
		err := ha.Hooks.Run(ha.Context, req.Hook, "maintain", ha.Host)
		if err == nil {
			ha.done.Store(req.Key, true)
			return nil, nil
		}
		return nil, api.Errorf(api.CodeFailed, "", "%v", err)
	})
	return nil, err
}
