package cluster

import "testing"

func TestParseFirewallRule(t *testing.T) {
	for _, what := range []string{"tcp/80", "udp/5000-5010", "tcp", "icmp", "all"} {
		r, err := ParseFirewallRule(what)
		if err != nil || r.Match() != what {
			t.Errorf("%s is read as %q, %v", what, r.Match(), err)
		}
	}
	for _, what := range []string{"", "tcp/", "tcp/0", "tcp/70000", "tcp/9-8", "icmp/8", "all/80", "sctp/1", "80"} {
		if r, err := ParseFirewallRule(what); err == nil && what != "" {
			t.Errorf("%q was read as %+v", what, r)
		}
	}
}
