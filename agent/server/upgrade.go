package server

import (
	"net/http"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/server/confine"
	"github.com/vzcluster/vzcluster/cluster"
)

// explainUnknown implements rpc.ExplainUnknown. It changes err only if the client or another host is newer than this
// agent.
func (s *Server) explainUnknown(r *http.Request, err error) error {
	m := s.member.Load()
	if m == nil {
		return err
	}
	st := m.views.Store.State()
	newest := max(st.NewestLevel(), rpc.ClientLevel(r))
	if newest <= m.views.Peers.Level {
		return err
	}
	hint := confine.AskForUpgrade
	caller := rpc.CallerOf(r.Context())
	authenticated := caller.Role != "" || rpc.Peer(r) != ""
	if authenticated && !caller.Confined {
		hint = "upgrade " + cluster.HostNames(st.HostsBelow(newest)) + " first"
	}
	return api.Errorf(api.CodeUpgradeRequired, "if the request uses a new feature, "+hint, "%s", rpc.ToAPI(err).Message)
}

// checkClientKnows refuses to replace a record that has fields which the client does not know. Such a client has
// dropped them when it read the record.
func checkClientKnows(r *http.Request, what string, record any) error {
	if client := rpc.ClientLevel(r); client != 0 && client < cluster.LevelOf(record) {
		return api.Errorf(api.CodeUpgradeRequired, "upgrade the client",
			"cannot change %s: they use features that this client does not know, and would reset", what)
	}
	return nil
}
