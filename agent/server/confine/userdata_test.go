package confine

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestViewersDoNotSeeTheDigestOfUserData(t *testing.T) {
	c := api.NewContainer(&cluster.Container{UserData: "#!/bin/sh\n"})
	for role, want := range map[cluster.Role]string{
		cluster.RoleViewer: api.HiddenDigest, cluster.RoleOperator: c.UserDataDigest,
	} {
		p := &policy{caller: rpc.Caller{User: "ann", Role: role}}
		if got := p.filterContainer(c).UserDataDigest; got != want || got == "" {
			t.Errorf("a user with the role %s sees %q", role, got)
		}
	}
}

func TestSecretsCannotBeGuessedWithoutAccess(t *testing.T) {
	ct := cluster.Container{
		Spec: cluster.Spec{
			Template: "tiny", Limits: setting.Defaults().Limits, Features: cluster.Features{"/dev/ttyUSB0"},
			Application: cluster.Application{Env: map[string]string{"PASSWORD": "hush"}},
		}, UserData: "#!/bin/sh\n",
	}
	s := state.NewState()
	for _, c := range []state.Command{
		state.PutTemplate{Template: cluster.Template{Name: "tiny", Digest: cluster.UserDataDigest("any")}},
		state.CreateContainers{Specs: []cluster.Container{ct}, Items: []state.NewContainer{{Name: "web", Waits: true}}},
	} {
		var err error
		if s, _, err = s.Apply(c); err != nil {
			t.Fatal(err)
		}
	}
	p := &policy{
		caller: rpc.Caller{User: "olga", Role: cluster.RoleOperator}, id: 101, state: func() *state.State { return s },
	}
	if got := p.filterContainer(api.NewContainer(&ct)).UserDataDigest; got != api.HiddenDigest {
		t.Errorf("an operator sees %q", got)
	}
	if err := p.checkSet(setting.Patch{"env": ct.Env}); api.CodeOf(err) != api.CodeDenied {
		t.Errorf("the right guess gives %v", err)
	}
}
