package store

import (
	"context"
	"log/slog"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

// raftLayer implements raft.StreamLayer on the agent's mTLS port. Raft's addresses are host names, which the address
// book resolves, so a change of address needs no quorum.
type raftLayer struct {
	net.Listener
	store  *Store
	log    *slog.Logger
	opened chan struct{} // closed by Open when store has its raft node
}

// Accept returns the next connection of a host of the cluster.
func (l *raftLayer) Accept() (net.Conn, error) {
	<-l.opened
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		name, _, ok := peer.Identity(conn)
		if ok && l.accepts(name, l.store.peers.Standing(conn)) {
			return conn, nil
		}
		l.log.Warn("refused a raft connection", "from", conn.RemoteAddr(), "certificate", name)
		conn.Close()
	}
}

// accepts also admits a newcomer while this host has no other leader, because its replica may lag behind. Otherwise a
// host that was down while another one joined could never follow that host.
func (l *raftLayer) accepts(name string, standing trust.Standing) bool {
	if standing != trust.Newcomer {
		return standing == trust.Member
	}
	leader, _ := l.store.Raft.Leader()
	return leader == "" || leader == name
}

// Dial connects to the host with the given name.
func (l *raftLayer) Dial(name raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	<-l.opened
	ctx, cancel := context.WithTimeout(l.store.ctx, timeout)
	defer cancel()
	return l.store.peers.Dial(ctx, string(name), l.store.AddressOf(string(name)), peer.ProtoRaft)
}

// Addr returns this host's name.
func (l *raftLayer) Addr() net.Addr { return hostName(l.store.host) }

// hostName is a host's address in raft.
type hostName string

func (hostName) Network() string  { return "vzcluster" }
func (n hostName) String() string { return string(n) }
