package firewall

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
)

// system says which programs manage the host's rules. It decides only the form of the advice.
type system struct {
	ufw, ufw6  bool // it is enabled, and also for IPv6
	docker     bool // it runs
	iptables   bool // iptables-nft is installed
	persistent bool // netfilter-persistent is installed

	nftFile, nftRules string // the path and content of the file that nftables.service loads
}

func readSystem() system {
	read := func(path string) string {
		content, _ := os.ReadFile(path) // missing unless the program is installed
		return string(content)
	}
	installed := func(program string) bool {
		_, err := exec.LookPath(program)
		return err == nil
	}
	s := system{
		ufw:      strings.Contains(read("/etc/ufw/ufw.conf"), "\nENABLED=yes"),
		docker:   read("/run/docker.pid") != "",
		iptables: installed("iptables-nft"), persistent: installed("netfilter-persistent"),
		nftFile: "/etc/nftables.conf",
	}
	s.ufw6 = s.ufw && strings.Contains(read("/etc/default/ufw"), "\nIPV6=yes")
	s.nftRules = read(s.nftFile)
	return s
}

// defines reports whether the file of nftables.service has the table of a step.
func (s system) defines(at step) bool {
	table := regexp.QuoteMeta(at.table)
	return regexp.MustCompile(`(?m)^\s*table\s+` + at.family + `\s+` + table + `\s*\{`).MatchString(s.nftRules)
}

// The firewalls for which there is advice.
const (
	byUFW       = "ufw"
	byFirewalld = "firewalld"
	byDocker    = "Docker"
	byIPTables  = "iptables"
	byNFTables  = "nftables"
)

// manager returns the firewall whose commands can allow a blocked probe.
func (s system) manager(p *probe) string {
	t := p.trail
	table := t.legacy
	if t.ended {
		table = t.last.table
		if table == "firewalld" {
			return byFirewalld
		}
		if !s.ownedByIPTables(t) {
			return byNFTables
		}
	}
	if table != "filter" {
		return byIPTables
	}
	byDefault := !t.ended || t.last.policy // iptables-legacy does not say which rule it was
	withinUFW := byDefault || strings.HasPrefix(t.last.chain, "ufw")
	ufw := s.ufw
	if p.needs.v6 {
		ufw = s.ufw6
	}
	switch {
	case ufw && withinUFW:
		return byUFW
	case slices.Contains(t.chains, t.chains[0]+"_direct"): // its iptables backend
		return byFirewalld
	case s.docker && t.hook == forward:
		return byDocker
	}
	return byIPTables
}

// ownedByIPTables reports whether the table that has ended a trail is one of iptables-nft, which could not read it
// after a change with nft.
func (s system) ownedByIPTables(t trail) bool {
	if !s.iptables || s.defines(t.last) {
		return false
	}
	isIP := t.last.family == "ip" || t.last.family == "ip6"
	builtIn := slices.Contains([]string{"raw", "mangle", "filter", "security"}, t.last.table)
	return isIP && builtIn && t.chains[0] == strings.ToUpper(string(t.hook))
}

// advise groups blocked probes by firewall.
func advise(dropped, sent []*probe, s system) (all []Block) {
	remedies := map[string]func([]*probe) []string{
		byUFW: ufwCommands, byDocker: dockerCommands, byIPTables: s.iptablesCommands, byNFTables: s.nftCommands,
		byFirewalld: func(group []*probe) []string { return firewalldCommands(group, sent) },
	}
	for len(dropped) > 0 {
		first := dropped[0]
		b := Block{Firewall: s.manager(first), Joining: first.joining}
		var group, others []*probe
		for _, p := range dropped {
			if s.manager(p) != b.Firewall || p.joining != b.Joining {
				others = append(others, p)
				continue
			}
			group = append(group, p)
			b.Traffic = appendNew(b.Traffic, p.traffic)
		}
		b.Example = fmt.Sprintf("%s in %s", first, first.trail.place())
		b.Remedy = strings.Join(remedies[b.Firewall](group), " && ")
		all = append(all, b)
		dropped = others
	}
	return all
}

func (t trail) place() string {
	if !t.ended {
		return "the legacy table " + t.legacy
	}
	return fmt.Sprintf("chain %s %s %s", t.last.family, t.last.table, t.last.chain)
}

// openings returns what the chain that has dropped the probe must accept, in the terms that its hook knows.
func (p *probe) openings() []opening {
	o := p.needs
	switch p.trail.hook {
	case forward:
		return append([]opening{o}, p.later...)
	case postrouting:
		o.in = ""
	case ingress, prerouting: // before NAT and routing
		o.in = p.in
		o.out = ""
		if o.reply {
			o.to = netip.Prefix{}
		}
		if o.published {
			o.published = false
			o.to = single(p.packet.To.Addr())
			o.port = runtime.Port{Proto: p.packet.Proto, Number: p.packet.To.Port()}
		}
	}
	return []opening{o}
}

// words builds a rule from its optional parts.
type words []string

func (w *words) add(wanted bool, format string, args ...any) {
	if wanted {
		*w = append(*w, fmt.Sprintf(format, args...))
	}
}

func (w words) String() string { return strings.Join(w, " ") }
