package server

import (
	"context"
	"net"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// reachAPI lets a host be the outside client of a published port. A container cannot be that client, because in an
// overlay its connections to a host do not pass that host's own interface and its firewall. It also proves that an
// agent accepts new connections, which calls between agents do not, because they reuse old ones.
type reachAPI struct{ Services }

const reachTimeout = 2 * time.Second

func (ra reachAPI) handlers() rpc.Handlers {
	return rpc.Handlers{api.RouteReach: rpc.JSON(ra.handleReach)}
}

// handleReach connects only to a published port or the agent's port of a host, and sends no data.
func (ra reachAPI) handleReach(r *http.Request) (any, error) {
	from, err := ra.Store.FindHost(r.PathValue("host"))
	if err != nil {
		return nil, err
	}
	target, err := ra.Store.FindHost(r.PathValue("target"))
	if err != nil {
		return nil, err
	}
	port := r.PathValue("port")
	address, clusterPort, _ := net.SplitHostPort(target.Address) // the state has validated it
	if port != clusterPort && !publishes(ra.Store.State(), port) {
		return nil, rpc.NotFound("published TCP port", port, "vzcluster ls")
	}

	var reach api.Reach
	if from.Name != ra.Host {
		err := ra.Peers.Call(r.Context(), from.Name, api.RouteReach.With(from.Name, target.Name, port), nil, &reach)
		return reach, err
	}
	reach.Address = net.JoinHostPort(address, port)
	ctx, cancel := context.WithTimeout(r.Context(), reachTimeout)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", reach.Address)
	if err != nil {
		reach.Error = err.Error()
		return reach, nil
	}
	return reach, conn.Close()
}

func publishes(s *state.State, port string) bool {
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return false
	}
	matches := cluster.PublishedPort{Host: uint16(number), Proto: "tcp"}.Overlaps
	for c := range s.With(state.PublishesPorts) {
		if !c.InTrash() && slices.ContainsFunc(c.Ports, matches) {
			return true
		}
	}
	return false
}
