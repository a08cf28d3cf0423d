package main

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

func firewallCommand(e *env) *cli.Command {
	ruleFlags := []cli.Flag{
		&cli.StringFlag{Name: "peer", Usage: "match only remote addresses in `CIDR`"},
		&cli.BoolFlag{Name: "out", Usage: "match outgoing connections (default: incoming)"},
		&cli.IntFlag{Name: "at", Usage: "insert the rule before rule `NUMBER` (default: append it)"},
	}
	const about = `TRAFFIC is a protocol with optional ports: tcp/80, udp/5000-5010, tcp, icmp or all. The first
matching rule applies.

Example:
  vzcluster firewall allow web tcp/80`
	return &cli.Command{
		Name: "firewall", Usage: "manage container firewalls (changes apply immediately)",
		Subcommands: []*cli.Command{
			{Name: "list", Aliases: []string{"ls"}, Usage: "list a container's rules", ArgsUsage: "CT", Action: e.with(1, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
				ct, err := cl.Container(ctx, c.Args().First())
				if err != nil {
					return err
				}
				return e.showFirewall(c, ct)
			})},
			{Name: "allow", Usage: "add a rule that allows traffic", ArgsUsage: "CT TRAFFIC", Description: about, Flags: ruleFlags, Action: e.with(2, 2, e.addRule(cluster.Allow))},
			{Name: "deny", Usage: "add a rule that drops traffic", ArgsUsage: "CT TRAFFIC", Description: about, Flags: ruleFlags, Action: e.with(2, 2, e.addRule(cluster.Deny))},
			{
				Name: "policy", Usage: "set the default action for traffic that matches no rule", ArgsUsage: "CT",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "in", Usage: "default `ACTION` for incoming connections: allow or deny"},
					&cli.StringFlag{Name: "out", Usage: "default `ACTION` for outgoing connections: allow or deny"},
				},
				Description: `To accept only the incoming traffic that a rule allows:
  vzcluster firewall policy web --in deny`,
				Action: e.with(1, 1, e.setPolicies),
			},
			{Name: "rm", Usage: "remove a rule by its number", ArgsUsage: "CT NUMBER", Action: e.with(2, 2, e.dropRule)},
			{Name: "clear", Usage: "remove all rules and allow all traffic", ArgsUsage: "CT", Action: e.with(1, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
				return e.changeFirewall(ctx, c, cl, func(f *cluster.Firewall) error { *f = cluster.Firewall{}; return nil })
			})},
		},
	}
}

// changeFirewall reads a container's firewall, changes it and sends it back.
func (e *env) changeFirewall(ctx context.Context, c *cli.Context, cl *client.Client, change func(f *cluster.Firewall) error) error {
	ct, err := cl.Container(ctx, c.Args().First())
	if err != nil {
		return err
	}
	var f cluster.Firewall
	if ct.Firewall != nil {
		f = *ct.Firewall
		f.Rules = slices.Clone(f.Rules)
	}
	if err := change(&f); err != nil {
		return err
	}
	if ct, err = cl.Set(ctx, strconv.Itoa(ct.ID), api.SetRequest{Firewall: &f}); err != nil {
		return err
	}
	return e.showFirewall(c, ct)
}

func (e *env) addRule(action string) func(context.Context, *cli.Context, *client.Client) error {
	return func(ctx context.Context, c *cli.Context, cl *client.Client) error {
		r, err := cluster.ParseFirewallRule(c.Args().Get(1))
		if err != nil {
			return usagef(c, "%v", err)
		}
		r.Action, r.Out, r.Peer = action, c.Bool("out"), c.String("peer")
		if r.Peer != "" {
			if _, err := netip.ParsePrefix(r.Peer); err != nil {
				return usagef(c, "--peer: invalid network %q; use CIDR notation, for example 10.77.0.0/16", r.Peer)
			}
		}
		return e.changeFirewall(ctx, c, cl, func(f *cluster.Firewall) error {
			at := len(f.Rules)
			if c.IsSet("at") {
				at = c.Int("at") - 1
			}
			if at < 0 || at > len(f.Rules) {
				return usagef(c, "--at: rule %d does not exist; the firewall has %s", at+1, number(len(f.Rules), "rule"))
			}
			f.Rules = slices.Insert(f.Rules, at, r)
			return nil
		})
	}
}

func (e *env) setPolicies(ctx context.Context, c *cli.Context, cl *client.Client) error {
	if !c.IsSet("in") && !c.IsSet("out") {
		return usagef(c, "missing flag --in or --out, for example --in deny")
	}
	for _, name := range []string{"in", "out"} {
		if v := c.String(name); c.IsSet(name) && v != cluster.Allow && v != cluster.Deny {
			return usagef(c, "--%s: invalid action %q; use allow or deny", name, v)
		}
	}
	return e.changeFirewall(ctx, c, cl, func(f *cluster.Firewall) error {
		for name, to := range map[string]*string{"in": &f.In, "out": &f.Out} {
			if c.IsSet(name) {
				*to = c.String(name)
			}
		}
		return nil
	})
}

func (e *env) dropRule(ctx context.Context, c *cli.Context, cl *client.Client) error {
	return e.changeFirewall(ctx, c, cl, func(f *cluster.Firewall) error {
		n, err := strconv.Atoi(c.Args().Get(1))
		if err != nil || n < 1 || n > len(f.Rules) {
			return usagef(c, "rule %s does not exist; the firewall has %s", c.Args().Get(1), number(len(f.Rules), "rule"))
		}
		f.Rules = slices.Delete(f.Rules, n-1, n)
		return nil
	})
}

func (e *env) showFirewall(c *cli.Context, ct api.Container) error {
	f := cluster.Firewall{}
	if ct.Firewall != nil {
		f = *ct.Firewall
	}
	v := view{head: []string{"NUMBER", "DIRECTION", "ACTION", "TRAFFIC", "PEER"}}
	row := func(number string, out bool, action, what, peer string) {
		direction := "in"
		if out {
			direction = "out"
		}
		if action == "" {
			action = cluster.Allow
		}
		v.rows = append(v.rows, []string{number, direction, action, what, dash(peer)})
	}
	for i, r := range f.Rules {
		v.names = append(v.names, strconv.Itoa(i+1))
		row(strconv.Itoa(i+1), r.Out, r.Action, r.What(), r.Peer)
	}
	row("default", false, f.In, "all", "")
	row("default", true, f.Out, "all", "")
	return e.show(c, f, v)
}

func firewallFlag() cli.Flag {
	return &cli.StringSliceFlag{
		Name:  "firewall",
		Usage: "set the firewall to these rules, in order; `RULE` is like \"allow tcp/80\" or \"deny out tcp/25 10.77.0.0/16\"; \"deny else\" drops unmatched traffic; none allows everything (repeatable)",
	}
}

// readFirewall reads the flag; nil when it is not there.
func readFirewall(c *cli.Context) (*cluster.Firewall, error) {
	if !c.IsSet("firewall") {
		return nil, nil
	}
	f, err := parseFirewall(c.StringSlice("firewall"))
	if err != nil {
		return nil, usagef(c, "--firewall: %v", err)
	}
	return f, nil
}

// anythingElse stands for what no rule is about.
const anythingElse = "else"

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
		if words[1] == anythingElse && len(words) == 2 {
			policy := &f.In
			if out {
				policy = &f.Out
			}
			*policy = strings.TrimPrefix(words[0], cluster.Allow) // which is what an empty one means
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

// firewallWords are what parseFirewall reads.
func firewallWords(f *cluster.Firewall) (words []string) {
	if f.Empty() {
		return nil
	}
	for _, r := range f.Rules {
		word := r.Action + " "
		if r.Out {
			word += "out "
		}
		words = append(words, strings.TrimSpace(word+r.What()+" "+r.Peer))
	}
	if f.In == cluster.Deny {
		words = append(words, "deny "+anythingElse)
	}
	if f.Out == cluster.Deny {
		words = append(words, "deny out "+anythingElse)
	}
	return words
}
