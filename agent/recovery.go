package agent

import (
	"errors"
	"net/http"
	"path/filepath"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/recovery"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

// ErrRestart is returned by Run when the host has changed its cluster epoch or given up its raft log. The caller must
// run a new agent.
var ErrRestart = errors.New("the agent must be restarted")

const raftDir = "raft" // in the data directory

func (a *Agent) recoveryPaths() recovery.Paths {
	return recovery.Paths{
		Identity: a.identityDir(), Raft: filepath.Join(a.cfg.DataDir, raftDir),
		Applied: filepath.Join(a.cfg.RunDir, "containers"),
	}
}

// recoveryHost opens the host's epoch, and returns it with a client that calls the hosts of that epoch.
func (a *Agent) recoveryHost(id *trust.Identity) (recovery.Host, error) {
	disk, err := recovery.Open(a.recoveryPaths(), a.log)
	if err != nil {
		return recovery.Host{}, err
	}
	creds, err := trust.NewCredentials(id.InLineage(disk.Lineage(), disk.Epoch().Start.Index))
	if err != nil {
		return recovery.Host{}, err
	}
	rt := a.deps.Runtime
	if IsWitness(a.cfg) {
		rt.Inspector = nil
	}
	h := recovery.Host{
		Self: peer.Contact{Name: a.cfg.Name, Key: creds.Key, Address: a.cfg.Advertise, Gossip: a.cfg.Gossip.Advertise},
		Disk: disk, Peers: peer.NewClient(creds, a.log), Timing: a.deps.Timing, Log: a.log,
		Inspector: rt.Inspector, Lifecycle: rt.Lifecycle, Fencer: rt.Fencer,
		Stamps: ownership.Store{Dir: a.cfg.ContainersDir()}.Stamps,
		Restart: func() {
			a.restart.Store(true)
			time.AfterFunc(a.deps.Timing.Retry, a.cancel) // leave time to send a response
		},
	}
	h.Peers.Epoch = disk.Epoch().ID
	h.Peers.Book = peer.OpenAddressBook(filepath.Join(a.identityDir(), addressBookFile), h.Self)
	return h, nil
}

// runFenced runs a host that a newer cluster epoch does not include.
func (a *Agent) runFenced(h recovery.Host) {
	fenced := &recovery.Fenced{Host: h}
	handlers := a.withUpgrade(fenced.Handlers())
	handlers[api.RouteDoctor] = rpc.JSON(a.handleDoctor)
	handlers[api.RouteShutdown] = rpc.WithBody(a.handleShutdown)
	handlers[api.RouteHealth] = a.handleHealth
	handlers[api.RouteStatus] = rpc.JSON(func(*http.Request) (any, error) {
		st := a.emptyStatus()
		st.Joined = true
		st.Fenced = true
		st.Epoch = h.Disk.Epoch().Number
		st.Problem = fenced.Problem()
		return st, nil
	})
	a.server.Restrict(handlers, api.Errorf(api.CodeNoQuorum, "", "%s", fenced.Problem()))
	a.spawn("fence", fenced.Run)
}
