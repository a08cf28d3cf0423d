package confine

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestUsersPublishOnlyGrantedPorts(t *testing.T) {
	s := state.NewState()
	for _, c := range []state.Command{
		state.InitCluster{
			Settings: cluster.Settings{ID: "c", Pool: "10.77.0.0/16", PoolFirst: "10.77.1.1", PoolLast: "10.77.1.99"},
			Host:     cluster.Host{Name: "h1", Address: "10.77.0.11:7443", Gossip: "10.77.0.11:7946"},
		},
		state.AddProject{Project: cluster.Project{Name: "acme", Ports: "20000-22999"}},
		state.AddProject{Project: cluster.Project{Name: "bare"}},
	} {
		var err error
		if s, _, err = s.Apply(c); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		project, ports string
		allowed        bool
	}{
		{"acme", "auto:22 22990-22999", true},
		{"acme", "22990-23000", false},
		{"acme", "19999-20001", false},
		{"acme", "20000-21023", true},
		{"acme", "20000-21023 auto:22", false},
		{"bare", "auto:22", false},
	} {
		p := &policy{
			caller: rpc.Caller{User: "ann", Role: cluster.RoleOperator, Project: c.project, Confined: true},
			state:  func() *state.State { return s },
		}
		var ports []cluster.PublishedPort
		for word := range strings.FieldsSeq(c.ports) {
			port, _ := cluster.ParsePublishedPort(word)
			ports = append(ports, port)
		}
		if allowed := p.checkPorts(ports) == nil && p.checkPortCount(nil, ports) == nil; allowed != c.allowed {
			t.Errorf("%+v: allowed is %t", c, allowed)
		}
	}
}
