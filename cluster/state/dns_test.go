package state

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestResolver(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	s, ct := apply[*cluster.Container](t, s, create(101, "h1"))
	if raw, err := json.Marshal(ct); err != nil || strings.Contains(string(raw), "nameserver") ||
		strings.Contains(string(raw), "search") {
		t.Errorf("a container without its own resolver is kept as %s: %v", raw, err)
	}
	like := create(102, "h1")
	like.Container.NameServers, like.Container.SearchDomains =
		[]string{"10.0.0.1", "fd00::1"}, []string{cluster.DefaultDNS}
	s, ct = apply[*cluster.Container](t, s, like)
	if got := fmt.Sprint(ct.NameServers, ct.SearchDomains); got != "[10.0.0.1 fd00::1] []" {
		t.Errorf("created with %s", got)
	}
	for _, step := range []struct {
		servers, domains []string
		want             string
	}{
		{[]string{"10.0.0.2"}, nil, "[10.0.0.2] []"},
		{nil, []string{"example.org", "_tcp.Example.org."}, "[10.0.0.2] [example.org _tcp.Example.org.]"},
		{[]string{cluster.DefaultDNS}, nil, "[] [example.org _tcp.Example.org.]"},
		{nil, []string{"."}, "[] [.]"},
		{[]string{"127.0.0.1"}, []string{cluster.DefaultDNS}, "[127.0.0.1] []"},
	} {
		values := cluster.Values{"nameserver": step.servers, "searchdomain": step.domains}
		maps.DeleteFunc(values, func(_ string, list any) bool { return list.([]string) == nil })
		s, ct = apply[*cluster.Container](t, s, SetContainer{ID: 102, Values: values})
		if got := fmt.Sprint(ct.NameServers, ct.SearchDomains); got != step.want {
			t.Errorf("%v, %v: %s, want %s", step.servers, step.domains, got, step.want)
		}
	}
	for _, bad := range []SetContainer{
		{Values: cluster.Values{"nameserver": []string{""}}},
		{Values: cluster.Values{"nameserver": []string{"10.0.0.300"}}},
		{Values: cluster.Values{"nameserver": []string{"10.0.0.1\nevil"}}},
		{Values: cluster.Values{"nameserver": []string{"fe80::1%eth0"}}},
		{Values: cluster.Values{"nameserver": []string{"0.0.0.0"}}},
		{Values: cluster.Values{"nameserver": []string{"224.0.0.1"}}},
		{Values: cluster.Values{"nameserver": []string{cluster.DefaultDNS, "10.0.0.1"}}},
		{Values: cluster.Values{"nameserver": []string{"10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4"}}},
		{Values: cluster.Values{"searchdomain": []string{""}}},
		{Values: cluster.Values{"searchdomain": []string{"a b"}}},
		{Values: cluster.Values{"searchdomain": []string{"a..b"}}},
		{Values: cluster.Values{"searchdomain": []string{"-a"}}},
		{Values: cluster.Values{"searchdomain": []string{"a", "b", "c", "d", "e", "f", "g"}}},
		{Values: cluster.Values{"searchdomain": []string{strings.Repeat("a", 254)}}},
		{Values: cluster.Values{"searchdomain": []string{strings.Repeat("a", 200), strings.Repeat("b", 200)}}},
	} {
		bad.ID = 102
		if next, _, err := s.Apply(bad); !errors.Is(err, cluster.ErrInvalid) || next.Container(102) != ct {
			t.Errorf("%+v: %v", bad, err)
		}
		worse := create(103, "h1")
		worse.Container.Spec, _ = worse.Container.With(bad.Values)
		if _, _, err := s.Apply(worse); !errors.Is(err, cluster.ErrInvalid) {
			t.Errorf("created with %+v: %v", bad, err)
		}
	}
}
