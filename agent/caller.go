package agent

import (
	"context"
	"net"
	"net/http"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

// caller is who sent a request.
type caller struct {
	remote bool   // over the port, not the socket
	root   bool   // over the socket, by root
	peer   string // the host whose certificate was shown, empty on the socket
}

type callerKey struct{}

// rootKey marks connections of root over the socket.
type rootKey struct{}

// markRoot is asked once for each connection.
func markRoot(ctx context.Context, conn net.Conn) context.Context {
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

func who(r *http.Request) caller {
	c, _ := r.Context().Value(callerKey{}).(caller)
	return c
}

func peerOf(r *http.Request) string { return who(r).peer }

// identify finds out who calls. Over the port that must be a host of the cluster, with the certificate that the
// cluster issued to it last; only a joining host comes without.
func (a *Agent) identify(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := caller{root: r.Context().Value(rootKey{}) != nil}
		if r.TLS != nil {
			c.remote = true
			name, serial, ok := trust.PeerOf(*r.TLS)
			m := a.member.Load()
			if ok && m != nil && r.URL.Path == api.RoutePeerMembership.Path() {
				m.handleMembership(w, r)
				return
			}
			if ok && m != nil && m.mayAsk(name, serial) {
				c.peer = name
			} else if api.Route(r.Method+" "+r.URL.Path) != api.RouteEnroll {
				respond(w, nil, api.Errorf(api.CodeDenied, "use the agent's socket, or join the cluster",
					"only hosts of this cluster may ask from afar"))
				return
			}
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), callerKey{}, c)))
	})
}

// hostsOnly refuses users.
func hostsOnly(h handler) handler {
	return func(m *member, w http.ResponseWriter, r *http.Request) {
		if peerOf(r) == "" {
			respond(w, nil, api.Errorf(api.CodeDenied, "", "%s is for the agents of this cluster", r.URL.Path))
			return
		}
		h(m, w, r)
	}
}

// rootOnly refuses whoever is not root on the host that is asked, so that nobody sets by mistake what runs as root on the hosts. It is
// no boundary: members of the socket's group may give containers folders and devices of hosts.
func rootOnly(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if c := who(r); !c.remote && !c.root {
			respond(w, nil, api.Errorf(api.CodeDenied, "call it as root", "only root may do this: action scripts run as root on the hosts"))
			return
		}
		next(w, r)
	}
}
