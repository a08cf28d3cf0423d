package server

import (
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
)

func TestAccess(t *testing.T) {
	callers := map[string]caller{
		"user":     {},
		"root":     {root: true},
		"stranger": {remote: true},
		"removed":  {remote: true, certified: true},
		"member":   {remote: true, certified: true, member: true},
	}
	for access, allowed := range map[api.Access][]string{
		api.Authenticated:   {"user", "root", "member"},
		api.SocketOnly:      {"user", "root"},
		api.RootOnly:        {"root", "member"},
		api.PeersOnly:       {"member"},
		api.HostCertificate: {"removed", "member"},
		api.TokenHolder:     {"user", "root", "stranger", "removed", "member"},
	} {
		for name, c := range callers {
			err := c.check(access, "/path")
			if want := slices.Contains(allowed, name); want != (err == nil) || !want && api.CodeOf(err) != api.CodeDenied {
				t.Errorf("access %d, caller %s: got %v, want allowed = %v", access, name, err, want)
			}
		}
	}
}

func TestAttachNeedsEveryHandler(t *testing.T) {
	if err := New(rpc.Handlers{}).Attach(Services{}); err == nil {
		t.Error("Attach accepted a route without a handler")
	}
}
