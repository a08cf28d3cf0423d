package cluster

import (
	"cmp"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
)

// allows evaluates a firewall for a connection, which is a rule with one port and one address.
func allows(f *Firewall, c FirewallRule) bool {
	for _, r := range f.Rules {
		if r.Out == c.Out && cmp.Or(r.Proto, c.Proto) == c.Proto &&
			(r.First == 0 || r.First <= c.First && c.First <= r.Last) &&
			(r.Peer == "" || netip.MustParsePrefix(r.Peer).Contains(netip.MustParseAddr(c.Peer))) {
			return r.Action == Allow
		}
	}
	return c.Out && f.Out != Deny || !c.Out && f.In != Deny
}

func TestWithinAllowsWhatBothAllow(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(words ...string) string { return words[random.IntN(len(words))] }
	firewall := func() *Firewall {
		f := &Firewall{In: pick("", Allow, Deny), Out: pick("", Allow, Deny)}
		for range random.IntN(5) {
			r, _ := ParseFirewallRule(pick("all", "icmp", "tcp", "tcp/1", "tcp/1-2", "tcp/2-3", "udp/2"))
			r.Action, r.Out = pick(Allow, Deny), random.IntN(2) == 0
			r.Peer = pick("", "", "10.0.0.0/8", "10.1.0.0/16", "0.0.0.0/0", "2001:db8::/32")
			f.Rules = append(f.Rules, r)
		}
		return f
	}
	for range 2000 {
		own, outer := firewall(), firewall()
		both := own.Within(outer)
		if err := both.Check(); err != nil {
			t.Fatal(err)
		}
		for range 30 {
			c := FirewallRule{
				Out: random.IntN(2) == 0, Proto: pick("tcp", "udp", "icmp"), First: uint16(1 + random.IntN(4)),
				Peer: pick("10.1.0.1", "10.2.0.1", "192.0.2.1", "2001:db8::1"),
			}
			if allows(both, c) != (allows(own, c) && allows(outer, c)) {
				t.Fatalf("%+v within %+v gives %+v, which is wrong for %+v", own, outer, both, c)
			}
		}
	}
}

func TestOriginOfMergedRules(t *testing.T) {
	own := &Firewall{Out: Deny, Rules: []FirewallRule{
		{Action: Allow, Out: true, Proto: "tcp", First: 80, Last: 80},
		{Action: Deny, Out: true, Peer: "10.0.0.0/8"},
	}}
	project := &Firewall{Out: Deny, Rules: []FirewallRule{
		{Action: Deny, Out: true, Proto: "tcp", First: 25, Last: 25},
		{Action: Allow, Out: true, Proto: "tcp"},
	}}
	denials := own.Denials(project) // rule 2 and the policy, and then the project's rule 1 and its policy
	var got []int
	for _, merged := range own.Within(project).Denials(nil) {
		got = append(got, OriginOf(merged.FirewallRule, denials))
	}
	if want := []int{2, 0, 1, 3}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestOverriding(t *testing.T) {
	f := Firewall{Rules: []FirewallRule{
		{Action: Allow, Proto: "tcp", First: 80, Last: 90},
		{Action: Deny, Proto: "tcp", First: 80, Last: 80, Peer: "10.0.0.5/32"},
		{Action: Deny, Proto: "tcp", Peer: "10.0.0.5/32"},
		{Action: Deny, Out: true, Proto: "tcp", First: 80, Last: 80},
		{Action: Allow, Proto: "tcp", First: 81, Last: 81},
	}}
	for i, want := range []int{-1, 0, -1, -1, -1} {
		if got := f.Overriding(i); got != want {
			t.Errorf("rule %d is overridden by %d, want %d", i, got, want)
		}
	}
}
