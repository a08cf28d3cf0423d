package auth

import (
	"context"
	"net"
	"net/http"
	"os/user"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

// origin is what the first host has established about a caller.
type origin struct {
	rpc.Caller
	Token   string    `json:"token,omitempty"` // ID of the API token
	Expires time.Time `json:"expires,omitzero"`
	Session bool      `json:"session,omitempty"` // the token is a session
	Local   bool      `json:"local,omitempty"`   // the session belongs to a Unix user
}

// sender is what a connection and a request prove.
type sender struct {
	origin
	socket    bool   // on the local socket, without an API token
	root      bool   // root on the local socket
	certified bool   // has a certificate from the cluster's CA
	host      string // has the current certificate of this host of the cluster
	forwarded bool   // host sends the request on behalf of origin
}

// check returns an error unless s has the given access. RootOnly prevents mistakes and is no security boundary: members
// of the socket's group can give host directories and devices to containers.
func (s sender) check(access api.Access, r *http.Request) error {
	least, ofProject := access.LeastRoles()
	if s.Confined {
		least = ofProject
	}
	request := r.Method + " " + r.URL.Path
	switch {
	case access == api.Public, access == api.TokenHolder, access == api.HostCertificate && s.certified,
		access == api.PeersOnly && s.host != "", access == api.SocketOnly && s.socket:
		return nil
	case s.User == "" && s.certified:
		return api.Errorf(api.CodeDenied, "use the agent's socket, or join the cluster",
			"the certificate does not belong to a current host of the cluster")
	case s.User == "":
		return api.Errorf(api.CodeUnauthenticated,
			"log in with 'vzcluster login', or send an API token as 'Authorization: Bearer TOKEN'",
			"%s needs an API token", request)
	case access == api.SocketOnly:
		return api.Errorf(api.CodeDenied, "use the agent's socket on that host", "%s is only available locally",
			r.URL.Path)
	case access == api.PeersOnly, access == api.HostCertificate:
		return api.Errorf(api.CodeDenied, "", "%s is only available to the agents of this cluster", r.URL.Path)
	case access == api.RootOnly && s.Session:
		return api.Errorf(api.CodeDenied, "use an administrator's API token, or run the command as root on a host",
			"a session may not do this: action scripts run as root on the hosts")
	case access == api.RootOnly && s.socket && !s.root:
		return api.Errorf(api.CodeDenied, "run the command as root",
			"only root may do this: action scripts run as root on the hosts")
	case s.Role.Includes(least):
		return nil
	case least == "" && !s.Confined:
		return api.Errorf(api.CodeDenied, "", "%s is not available to any user", request)
	case least == "":
		return api.Errorf(api.CodeDenied, "ask an administrator of the cluster",
			"%s is not available to user %s, who belongs to project %s", request, s.User, s.Project)
	}
	return api.Errorf(api.CodeDenied, "ask an administrator of the cluster",
		"%s needs the role %s, and user %s has the role %s", request, least, s.User, s.Role)
}

// selectProject applies the query parameter that selects a project. The refusal is the same whether or not the project
// exists. A sender without a user selects none, and so cannot find out which exist.
func (s *sender) selectProject(name string) error {
	switch {
	case name == "" || name == s.Project || s.User == "":
		return nil
	case s.Confined:
		return api.Errorf(api.CodeDenied, "leave out the project",
			"user %s belongs to project %s and cannot select another", s.User, s.Project)
	}
	if err := cluster.CheckName("project", name); err != nil {
		return err
	}
	s.Project = name
	return nil
}

type socketKey struct{}

// socketUser is the Unix user at the other end of the local socket.
type socketUser struct {
	name string
	root bool
}

// ConnContext implements http.Server.ConnContext. It marks connections on the Unix socket with their user.
func ConnContext(ctx context.Context, conn net.Conn) context.Context {
	local, ok := conn.(*net.UnixConn)
	if !ok {
		return withConn(ctx, conn)
	}
	raw, err := local.SyscallConn()
	if err != nil {
		return ctx
	}
	var peer *unix.Ucred
	_ = raw.Control(func(fd uintptr) { peer, _ = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	if peer == nil {
		return ctx
	}
	uid := strconv.FormatUint(uint64(peer.Uid), 10)
	name := "uid:" + uid
	if u, err := user.LookupId(uid); err == nil {
		name = u.Username
	}
	return context.WithValue(ctx, socketKey{}, socketUser{name, peer.Uid == 0})
}

// addressOf returns the IP address of the connection, or "local" for the socket.
func addressOf(r *http.Request) string {
	if r.Context().Value(socketKey{}) != nil {
		return "local"
	}
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	return host
}
