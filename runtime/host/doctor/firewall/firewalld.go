package firewall

import (
	"fmt"
	"slices"
	"strings"
)

// zone is the firewalld zone for the bridges that carry only the traffic of containers. It accepts nothing by itself.
const zone = "vzcluster"

const permanent = "firewall-cmd -q --permanent "

// firewalldCommands allows routed traffic in one policy for each pair of zones, and bridged traffic within a zone.
func firewalldCommands(dropped, all []*probe) (commands []string) {
	var bridges []string
	for _, p := range dropped {
		if p.needs.v6 && p.trail.last.chain == "filter_PREROUTING" {
			// The reverse path filter has no exceptions, and the host has no route to an overlay without NAT.
			commands = []string{"sed -i 's/^IPv6_rpfilter=.*/IPv6_rpfilter=no/' /etc/firewalld/firewalld.conf"}
		}
		if bridge := p.needs.bridge(); isPrivate(bridge) {
			bridges = appendNew(bridges, bridge)
		}
	}
	if len(bridges) > 0 {
		const move = " --change-interface="
		commands = append(commands, create("zone", zone), permanent+"--zone="+zone+move+strings.Join(bridges, move))
	}

	var policies []policy
	rules := map[policy][]string{}
	for _, p := range all {
		o := p.needs
		// A bridge loses what its former zone has allowed. Published ports and replies depend on no zone.
		moved := slices.Contains(bridges, o.bridge()) && !o.published
		needed := moved || slices.Contains(dropped, p)
		if !needed || p.isReply() {
			continue
		}
		if o.bridged() {
			commands = appendNew(commands, forwardWithin(o.in))
			continue
		}
		between := policyFor(o)
		policies = appendNew(policies, between)
		rules[between] = appendNew(rules[between], richRule(o))
	}
	for _, p := range policies {
		change := permanent + "--policy=" + p.name() + " "
		commands = append(commands, create("policy", p.name()), change+"--add-ingress-zone="+p.from,
			change+"--add-egress-zone="+p.to, change+strings.Join(rules[p], " "))
	}
	return append(commands, "firewall-cmd -q --reload")
}

// create returns a command that creates a zone or a policy, unless earlier advice has.
func create(kind, name string) string {
	const nameConflict = 26
	return fmt.Sprintf("{ %s--new-%s=%s || [ $? = %d ]; }", permanent, kind, name, nameConflict)
}

// forwardWithin allows traffic within the zone of a bridge. A bridge on the LAN stays in its zone, which protects the
// host. It must be bound to it, even if that is the default zone.
func forwardWithin(bridge string) string {
	if isPrivate(bridge) {
		return permanent + "--zone=" + zone + " --add-forward"
	}
	return fmt.Sprintf(
		"zone=$(firewall-cmd --get-zone-of-interface=%[1]s 2>/dev/null || firewall-cmd --get-default-zone) && "+
			"%[2]s--zone=$zone --add-interface=%[1]s && %[2]s--zone=$zone --add-forward", bridge, permanent)
}

// policy is a pair of zones.
type policy struct{ from, to string }

func policyFor(o opening) policy {
	side := func(link string, isHost bool) string {
		if isHost {
			return "HOST"
		}
		if isPrivate(link) {
			return zone
		}
		return "ANY"
	}
	return policy{from: side(o.in, o.hook == output), to: side(o.out, o.hook == input)}
}

// name has at most 18 characters, which is the limit of firewalld.
func (p policy) name() string { return strings.ToLower("vz-" + p.from + "-" + p.to) }

func richRule(o opening) string {
	var w words
	w.add(!o.v6, "family=ipv4")
	w.add(o.v6, "family=ipv6")
	w.add(o.from.IsValid(), "source address=%s", o.from)
	w.add(o.to.IsValid(), "destination address=%s", o.to)
	w.add(o.port.Number != 0, "port port=%d protocol=%s", o.port.Number, protocolName(o.port.Proto))
	return fmt.Sprintf("--add-rich-rule='rule %s accept'", w)
}
