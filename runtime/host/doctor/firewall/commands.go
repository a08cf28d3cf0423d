package firewall

import (
	"fmt"
	"slices"
	"strings"
)

// unsaved ends the commands for rules whose source is unknown.
const unsaved = " # also add this to the file or script that loads your firewall"

func ufwCommands(dropped []*probe) (commands []string) {
	for _, p := range dropped {
		for _, o := range p.openings() {
			w := words{"ufw"}
			w.add(o.hook == forward, "route")
			w.add(!p.trail.ended || strings.Contains(p.trail.last.chain, "-user-"), "prepend")
			w.add(true, "allow")
			w.add(o.in != "", "in on %s", o.in)
			w.add(o.out != "", "out on %s", o.out)
			w.add(o.out == "" && o.hook == output, "out")
			w.add(o.from.IsValid(), "from %s", o.from)
			w.add(o.to.IsValid(), "to %s", o.to)
			w.add(!o.to.IsValid() && o.port.Number != 0, "to any")
			w.add(o.port.Number != 0, "port %d proto %s", o.port.Number, protocolName(o.port.Proto))
			commands = appendNew(commands, w.String())
		}
	}
	return commands
}

// iptablesRules returns the programs that manage the blocking chains, and for each the arguments that follow -I.
func iptablesRules(dropped []*probe) (programs []string, rules map[string][]string) {
	rules = map[string][]string{}
	for _, p := range dropped {
		program := "iptables-legacy"
		table := p.trail.legacy
		if p.trail.ended {
			program = "iptables-nft"
			table = p.trail.last.table
		}
		if p.needs.v6 {
			program = strings.Replace(program, "ip", "ip6", 1)
		}
		programs = appendNew(programs, program)

		chain := strings.ToUpper(string(p.trail.hook))
		if p.trail.ended && slices.Contains(p.trail.chains, "DOCKER-USER") {
			chain = "DOCKER-USER"
		}
		for _, o := range p.openings() {
			w := words{chain}
			w.add(table != "filter", "-t %s", table)
			w.add(o.in != "", "-i %s", o.in)
			w.add(o.out != "", "-o %s", o.out)
			w.add(o.from.IsValid(), "-s %s", o.from)
			w.add(o.to.IsValid(), "-d %s", o.to)
			w.add(o.port.Number != 0, "-p %s --dport %d", protocolName(o.port.Proto), o.port.Number)
			w.add(o.published, "-m conntrack --ctstate DNAT")
			w.add(o.reply, "-m conntrack --ctstate ESTABLISHED,RELATED")
			rules[program] = appendNew(rules[program], w.String()+" -j ACCEPT")
		}
	}
	return programs, rules
}

func (s system) iptablesCommands(dropped []*probe) (commands []string) {
	programs, rules := iptablesRules(dropped)
	for _, program := range programs {
		for _, rule := range rules[program] {
			commands = append(commands, program+" -I "+rule)
		}
	}
	if s.persistent {
		return append(commands, "netfilter-persistent save")
	}
	commands[len(commands)-1] += unsaved
	return commands
}

// dockerCommands also makes docker.service add the rules at each start, because Docker saves none.
func dockerCommands(dropped []*probe) []string {
	const dir = "/etc/systemd/system/docker.service.d"
	const loop = `for rule in '%[1]s'; do %[2]s -I $rule && ` +
		`printf '%%s\n' '[Service]' "ExecStartPost=-/bin/sh -c '%[2]s -w -C $rule || %[2]s -w -I $rule'" ` +
		`>>` + dir + `/vzcluster.conf; done`
	commands := []string{"mkdir -p " + dir}
	programs, rules := iptablesRules(dropped)
	for _, program := range programs {
		commands = append(commands, fmt.Sprintf(loop, strings.Join(rules[program], "' '"), program))
	}
	return append(commands, "systemctl daemon-reload")
}

func (s system) nftCommands(dropped []*probe) (commands []string) {
	var saved, others []string
	for _, p := range dropped {
		at := p.trail.last
		for _, match := range nftMatches(p) {
			rule := fmt.Sprintf("insert rule %s %s %s %s accept", at.family, at.table, p.trail.chains[0], match)
			if s.defines(at) {
				saved = appendNew(saved, rule)
			} else {
				others = appendNew(others, rule)
			}
		}
	}
	if len(saved) > 0 {
		commands = append(commands, fmt.Sprintf(
			`for rule in '%s'; do nft "$rule" && printf '\n%%s\n' "$rule" >>%s; done`,
			strings.Join(saved, "' '"), s.nftFile))
	}
	if len(others) > 0 {
		commands = append(commands, "nft '"+strings.Join(others, "; ")+"'"+unsaved)
	}
	return commands
}

func nftMatches(p *probe) (all []string) {
	if p.trail.last.family == "bridge" { // it sees ports instead of bridges, and ARP too
		return []string{`iifname "vz*"`, `oifname "vz*"`}
	}
	ip := "ip"
	if p.needs.v6 {
		ip = "ip6"
	}
	for _, o := range p.openings() {
		var w words
		w.add(o.in != "", "iifname %q", o.in)
		w.add(o.out != "", "oifname %q", o.out)
		w.add(o.from.IsValid(), "%s saddr %s", ip, o.from)
		w.add(o.to.IsValid(), "%s daddr %s", ip, o.to)
		w.add(o.port.Number != 0, "%s dport %d", protocolName(o.port.Proto), o.port.Number)
		w.add(o.published, "ct status dnat")
		w.add(o.reply && p.trail.hook != ingress, "ct state established,related")
		all = append(all, w.String())
	}
	return all
}
