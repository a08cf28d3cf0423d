package server

import (
	"context"
	"net"
	"net/http"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

// rootKey marks connections of root over the socket.
type rootKey struct{}

// ConnContext implements http.Server.ConnContext. It marks connections of root on the Unix socket.
func ConnContext(ctx context.Context, conn net.Conn) context.Context {
	local, ok := conn.(*net.UnixConn)
	if !ok {
		return ctx
	}
	raw, err := local.SyscallConn()
	if err != nil {
		return ctx
	}
	var peer *unix.Ucred
	_ = raw.Control(func(fd uintptr) { peer, _ = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	if peer == nil || peer.Uid != 0 {
		return ctx
	}
	return context.WithValue(ctx, rootKey{}, true)
}

// authorize wraps a handler with the access check of its route.
func (s *Server) authorize(access api.Access, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		c := caller{remote: r.TLS != nil, root: r.Context().Value(rootKey{}) != nil}
		if m := s.member.Load(); c.remote && m != nil {
			name, serial, ok := trust.PeerOf(*r.TLS)
			if c.certified, c.member = ok, ok && m.store.IsMember(name, serial); c.member {
				r = rpc.WithPeer(r, name)
			}
		}
		if err := c.check(access, r.URL.Path); err != nil {
			rpc.Respond(w, nil, err)
			return
		}
		next(w, r)
	}
}

// caller is what the connection proves about the sender of a request.
type caller struct {
	remote    bool // on the port, not the socket
	root      bool // root on the socket
	certified bool // has a certificate from the cluster's CA
	member    bool // has the current certificate of a host of the cluster
}

// check returns an error with api.CodeDenied unless c has the given access. RootOnly prevents mistakes and is no
// security boundary: members of the socket's group can give host directories and devices to containers.
func (c caller) check(access api.Access, path string) error {
	switch {
	case access == api.TokenHolder, access == api.HostCertificate && c.certified:
		return nil
	case c.remote && !c.member:
		return api.Errorf(api.CodeDenied, "use the agent's socket, or join the cluster", "remote requests need the certificate of a cluster host")
	case access == api.SocketOnly && c.remote:
		return api.Errorf(api.CodeDenied, "use the agent's socket on that host", "%s is only available locally", path)
	case access == api.RootOnly && !c.remote && !c.root:
		return api.Errorf(api.CodeDenied, "run the command as root", "only root may do this: action scripts run as root on the hosts")
	case access == api.HostCertificate, access == api.PeersOnly && !c.member:
		return api.Errorf(api.CodeDenied, "", "%s is only available to the agents of this cluster", path)
	}
	return nil
}
