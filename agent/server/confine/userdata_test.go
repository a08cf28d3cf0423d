package confine

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestViewersDoNotSeeTheDigestOfUserData(t *testing.T) {
	c := api.NewContainer(&cluster.Container{UserData: "#!/bin/sh\n"})
	for role, want := range map[cluster.Role]string{cluster.RoleViewer: api.HiddenDigest, cluster.RoleOperator: c.UserDataDigest} {
		p := &policy{caller: rpc.Caller{User: "ann", Role: role}}
		if got := p.filterContainer(c).UserDataDigest; got != want || got == "" {
			t.Errorf("a user with the role %s sees %q", role, got)
		}
	}
}
