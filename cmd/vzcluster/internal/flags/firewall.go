package flags

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

func firewallFlag() cli.Flag {
	return &cli.StringSliceFlag{
		Name:  "firewall",
		Usage: "set the firewall to these rules, in order; `RULE` is like \"allow tcp/80\" or \"deny out tcp/25 10.77.0.0/16\"; \"deny else\" drops unmatched traffic; none allows everything (repeatable)",
	}
}

// readFirewall parses --firewall. It returns nil if the flag is not set.
func readFirewall(c *cli.Context) (*cluster.Firewall, error) {
	if !c.IsSet("firewall") {
		return nil, nil
	}
	f, err := parseFirewall(c.StringSlice("firewall"))
	if err != nil {
		return nil, command.Usagef(c, "--firewall: %v", err)
	}
	return f, nil
}

// unmatched is the keyword for traffic that matches no rule.
const unmatched = "else"

// parseFirewall reads ACTION [out] WHAT [CIDR], for each rule; none alone is no rule.
func parseFirewall(rules []string) (*cluster.Firewall, error) {
	f := &cluster.Firewall{}
	if slices.Equal(rules, []string{"none"}) {
		return f, nil
	}
	for _, text := range rules {
		words := strings.Fields(text)
		out := len(words) > 1 && words[1] == "out"
		if out {
			words = slices.Delete(words, 1, 2)
		}
		if len(words) < 2 || len(words) > 3 || words[0] != cluster.Allow && words[0] != cluster.Deny {
			return nil, fmt.Errorf("invalid rule %q; use for example \"allow tcp/80\" or \"deny out tcp/25 10.77.0.0/16\"", text)
		}
		if words[1] == unmatched && len(words) == 2 {
			policy := &f.In
			if out {
				policy = &f.Out
			}
			*policy = strings.TrimPrefix(words[0], cluster.Allow) // an empty policy means allow
			continue
		}
		r, err := cluster.ParseFirewallRule(words[1])
		if err != nil {
			return nil, err
		}
		r.Action, r.Out, r.Peer = words[0], out, strings.Join(words[2:], "")
		f.Rules = append(f.Rules, r)
	}
	return f, f.Check()
}

// FormatFirewall returns the --firewall values that describe f.
func FormatFirewall(f *cluster.Firewall) (words []string) {
	if f.Empty() {
		return nil
	}
	for _, r := range f.Rules {
		word := r.Action + " "
		if r.Out {
			word += "out "
		}
		words = append(words, strings.TrimSpace(word+r.Match()+" "+r.Peer))
	}
	if f.In == cluster.Deny {
		words = append(words, "deny "+unmatched)
	}
	if f.Out == cluster.Deny {
		words = append(words, "deny out "+unmatched)
	}
	return words
}
