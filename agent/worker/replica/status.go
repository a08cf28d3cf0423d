package replica

import (
	"net/http"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
)

// Handlers returns the handlers of the routes that a host serves as an owner and as a standby.
func Handlers(s *Syncer, k *Keeper) rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerReplication: rpc.JSON(func(*http.Request) (any, error) { return []api.Replication{}, nil }),
	}
}
