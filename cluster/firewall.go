package cluster

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// Firewall controls new connections to and from a container; replies are always allowed. The first matching rule wins.
type Firewall struct {
	In    string         `json:"in,omitempty"`  // default for inbound connections: allow (or empty) or deny
	Out   string         `json:"out,omitempty"` // default for outbound connections
	Rules []FirewallRule `json:"rules,omitempty"`
}

// FirewallRule allows or denies matching connections.
type FirewallRule struct {
	Action string `json:"action"`          // allow or deny
	Out    bool   `json:"out,omitempty"`   // outbound instead of inbound
	Proto  string `json:"proto,omitempty"` // tcp, udp or icmp; empty: all
	First  uint16 `json:"first,omitempty"` // first destination port, tcp and udp only; 0: all
	Last   uint16 `json:"last,omitempty"`  // the same as First for one port
	Peer   string `json:"peer,omitempty"`  // CIDR of the other side; empty: any
}

// Firewall actions.
const (
	Allow = "allow"
	Deny  = "deny"
)

const MaxFirewallRules = 200

// Empty reports whether the firewall allows everything.
func (f *Firewall) Empty() bool {
	if f == nil {
		return true
	}
	return f.In != Deny && f.Out != Deny && len(f.Rules) == 0
}

// Check returns ErrInvalid if the firewall is invalid.
func (f *Firewall) Check() error {
	if f == nil {
		return nil
	}
	for _, policy := range []string{f.In, f.Out} {
		if policy != "" && policy != Allow && policy != Deny {
			return Refuse(ErrInvalid, "invalid firewall policy %q; use allow or deny", policy)
		}
	}
	if len(f.Rules) > MaxFirewallRules {
		return Refuse(ErrInvalid, "a firewall can have at most %d rules", MaxFirewallRules)
	}
	for i, r := range f.Rules {
		if err := r.check(); err != nil {
			return Refuse(ErrInvalid, "firewall rule %d: %v", i+1, err)
		}
	}
	return nil
}

func (r FirewallRule) check() error {
	if r.Action != Allow && r.Action != Deny {
		return fmt.Errorf("%q is neither allow nor deny", r.Action)
	}
	if !slices.Contains([]string{"", "tcp", "udp", "icmp"}, r.Proto) {
		return fmt.Errorf("protocol %q is not tcp, udp or icmp", r.Proto)
	}
	if r.First != 0 || r.Last != 0 {
		switch {
		case r.Proto != "tcp" && r.Proto != "udp":
			return fmt.Errorf("only tcp and udp have ports")
		case r.First == 0 || r.Last < r.First:
			return fmt.Errorf("invalid port range %d-%d", r.First, r.Last)
		}
	}
	if r.Peer != "" {
		if _, err := netip.ParsePrefix(r.Peer); err != nil {
			return fmt.Errorf("%q is not a network in CIDR notation, such as 10.77.0.0/16", r.Peer)
		}
	}
	return nil
}

// ParseFirewallRule parses a protocol and ports: tcp/80, udp/5000-5010, tcp, icmp or all.
func ParseFirewallRule(what string) (r FirewallRule, err error) {
	proto, ports, some := strings.Cut(what, "/")
	r.Proto = strings.ToLower(proto)
	if r.Proto == "all" {
		r.Proto = ""
	}
	if some {
		first, last, span := strings.Cut(ports, "-")
		if !span {
			last = first
		}
		a, errA := strconv.ParseUint(first, 10, 16)
		b, errB := strconv.ParseUint(last, 10, 16)
		if errA != nil || errB != nil || a == 0 {
			return r, Refuse(ErrInvalid, "invalid port %q; use a value such as tcp/80 or udp/5000-5010", ports)
		}
		r.First = uint16(a)
		r.Last = uint16(b)
	}
	probe := r
	probe.Action = Allow
	if err := probe.check(); err != nil {
		return r, Refuse(ErrInvalid, "%v; use a value such as tcp/80, udp/5000-5010, icmp or all", err)
	}
	return r, nil
}

// Match formats the protocol and ports for ParseFirewallRule.
func (r FirewallRule) Match() string {
	what := r.Proto
	if what == "" {
		what = "all"
	}
	switch {
	case r.First == 0:
		return what
	case r.First == r.Last:
		return fmt.Sprintf("%s/%d", what, r.First)
	}
	return fmt.Sprintf("%s/%d-%d", what, r.First, r.Last)
}

// Within returns one firewall that allows a connection only if both f and outer do. Either may be nil, and both must be
// valid.
func (f *Firewall) Within(outer *Firewall) *Firewall {
	if outer.Empty() {
		return f
	}
	f = cmp.Or(f, &Firewall{})
	policies := []FirewallRule{{Action: cmp.Or(f.In, Allow)}, {Action: cmp.Or(f.Out, Allow), Out: true}}
	both := &Firewall{In: f.In, Out: f.Out}
	for _, o := range outer.Rules {
		if o.Action == Deny {
			both.Rules = append(both.Rules, o)
			continue
		}
		for _, r := range slices.Concat(f.Rules, policies) { // f decides about what o allows
			if r, ok := r.narrow(o); ok {
				both.Rules = append(both.Rules, r)
			}
		}
	}
	for _, r := range f.Rules {
		outerPolicy := outer.In
		if r.Out {
			outerPolicy = outer.Out
		}
		if outerPolicy != Deny {
			both.Rules = append(both.Rules, r)
		}
	}
	if outer.In == Deny {
		both.In = Deny
	}
	if outer.Out == Deny {
		both.Out = Deny
	}
	return both
}

// RuleOrigin names a rule or a policy of a container or of its project.
type RuleOrigin struct {
	Project bool `json:"project,omitempty"` // it belongs to the project's firewall
	Number  int  `json:"number,omitempty"`  // from 1; 0: it is the policy
	FirewallRule
}

// Denials returns the rules and policies of f and then of outer that deny. Either may be nil.
func (f *Firewall) Denials(outer *Firewall) (all []RuleOrigin) {
	for i, one := range []*Firewall{f, outer} {
		one = cmp.Or(one, &Firewall{})
		policies := []FirewallRule{{Action: one.In}, {Action: one.Out, Out: true}}
		for at, r := range slices.Concat(one.Rules, policies) {
			origin := RuleOrigin{Project: i == 1, FirewallRule: r}
			if at < len(one.Rules) {
				origin.Number = at + 1
			}
			if r.Action == Deny {
				all = append(all, origin)
			}
		}
	}
	return all
}

// OriginOf returns the index in denials of what has caused a rule or policy of Within that denies, or -1.
func OriginOf(merged FirewallRule, denials []RuleOrigin) int {
	same := func(o RuleOrigin) bool { return o.FirewallRule == merged }
	if at := slices.IndexFunc(denials, func(o RuleOrigin) bool { return o.Project && same(o) }); at >= 0 {
		return at
	}
	return slices.IndexFunc(denials, func(o RuleOrigin) bool {
		narrowed, ok := o.narrow(merged)
		return ok && narrowed == merged
	})
}

// Overriding returns the index of an earlier rule with the opposite action that leaves nothing for rule i, or -1.
func (f *Firewall) Overriding(i int) int {
	r := f.Rules[i]
	at := slices.IndexFunc(f.Rules[:i], func(earlier FirewallRule) bool {
		common, overlap := r.narrow(earlier)
		return overlap && common == r
	})
	if at < 0 || f.Rules[at].Action == r.Action {
		return -1
	}
	return at
}

// narrow returns r restricted to the connections that o matches too, and whether there are any.
func (r FirewallRule) narrow(o FirewallRule) (FirewallRule, bool) {
	otherProtocol := r.Proto != "" && o.Proto != "" && r.Proto != o.Proto
	if r.Out != o.Out || otherProtocol {
		return r, false
	}
	r.Proto = cmp.Or(r.Proto, o.Proto)
	if o.First != 0 {
		r.First = max(r.First, o.First)
		r.Last = min(cmp.Or(r.Last, o.Last), o.Last)
	}
	if r.Peer == "" || o.Peer == "" {
		r.Peer = cmp.Or(r.Peer, o.Peer)
		return r, r.First <= r.Last
	}
	own, _ := netip.ParsePrefix(r.Peer)
	other, _ := netip.ParsePrefix(o.Peer)
	if other.Bits() > own.Bits() {
		r.Peer = o.Peer
	}
	return r, r.First <= r.Last && own.Overlaps(other)
}
