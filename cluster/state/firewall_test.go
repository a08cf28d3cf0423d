package state

import (
	"errors"
	"reflect"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestFirewallInState(t *testing.T) {
	s, c := dual(t)
	web := cluster.Firewall{
		In: cluster.Deny, Rules: []cluster.FirewallRule{
			{Action: cluster.Allow, Proto: "tcp", First: 80, Last: 80},
			{Action: cluster.Deny, Out: true, Peer: "10.0.0.0/8"},
		},
	}
	s = must(t, s, SetContainer{ID: c.ID, Values: cluster.Values{"firewall": &web}})
	if got := s.Container(c.ID).Firewall; !reflect.DeepEqual(got, &web) {
		t.Fatalf("the firewall is %+v", got)
	}
	if next, _, err := s.Apply(SetContainer{ID: c.ID, Values: cluster.Values{"firewall": &web}}); err != nil ||
		next != s {
		t.Errorf("the same firewall again: %v", err)
	}
	for _, bad := range []cluster.Firewall{
		{In: "maybe"},
		{Rules: []cluster.FirewallRule{{Action: "let"}}},
		{Rules: []cluster.FirewallRule{{Action: cluster.Allow, Proto: "gre"}}},
		{Rules: []cluster.FirewallRule{{Action: cluster.Allow, First: 80, Last: 80}}},
		{Rules: []cluster.FirewallRule{{Action: cluster.Allow, Proto: "tcp", First: 81, Last: 80}}},
		{Rules: []cluster.FirewallRule{{Action: cluster.Allow, Peer: "10.0.0.1"}}},
		{Rules: make([]cluster.FirewallRule, cluster.MaxFirewallRules+1)},
	} {
		if next, _, err := s.Apply(SetContainer{ID: c.ID, Values: cluster.Values{"firewall": &bad}}); !errors.Is(err,
			cluster.ErrInvalid) || next != s {
			t.Errorf("%+v: %v, want it refused and nothing changed", bad, err)
		}
	}
	s = must(t, s, SetContainer{ID: c.ID, Values: cluster.Values{"firewall": &cluster.Firewall{In: cluster.Allow}}})
	if got := s.Container(c.ID).Firewall; got != nil {
		t.Errorf("a firewall that lets everything through is kept: %+v", got)
	}
}
