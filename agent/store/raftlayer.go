package store

import (
	"context"
	"log/slog"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/vzcluster/vzcluster/agent/peer"
)

// raftLayer implements raft.StreamLayer on the agent's mTLS port.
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
		name, serial, ok := peer.Identity(conn)
		if ok && l.accepts(name, serial) {
			return conn, nil
		}
		l.log.Warn("refused a raft connection", "from", conn.RemoteAddr(), "certificate", name)
		conn.Close()
	}
}

// accepts also admits unknown names while this host has no leader, because its replica may lag behind. Otherwise a
// host that was down while another one joined could never follow that host.
func (l *raftLayer) accepts(name, serial string) bool {
	if h := l.store.State().Host(name); h != nil {
		return h.Serial == serial
	}
	leader, _ := l.store.Raft.Leader()
	return leader == "" || leader == name
}

// Dial connects to address. If the replica knows the host at that address, the peer must have its certificate.
func (l *raftLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	<-l.opened
	ctx, cancel := context.WithTimeout(l.store.ctx, timeout)
	defer cancel()
	name := ""
	for _, h := range l.store.State().Hosts() {
		if h.Address == string(address) {
			name = h.Name
			break
		}
	}
	return l.store.peers.Dial(ctx, name, string(address), peer.ProtoRaft)
}
