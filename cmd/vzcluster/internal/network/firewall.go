package network

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func firewallCommand() *cli.Command {
	ruleFlags := []cli.Flag{
		&cli.StringFlag{Name: "peer", Usage: "match only remote addresses in `CIDR`"},
		&cli.BoolFlag{Name: "out", Usage: "match outgoing connections (default: incoming)"},
		&cli.IntFlag{Name: "at", Usage: "insert the rule before rule `NUMBER` (default: append it)"},
	}
	const about = `TRAFFIC is a protocol with optional ports: tcp/80, udp/5000-5010, tcp, icmp or all. The first
matching rule applies. Open connections that the new rules refuse are reset.

Example:
  vzcluster firewall allow web tcp/80`
	return &cli.Command{
		Name: "firewall", Usage: "manage container firewalls (changes apply immediately)",
		Subcommands: []*cli.Command{
			{
				Name: "list", Aliases: []string{"ls"}, ArgsUsage: "CT",
				Usage:  "list a container's rules, and the packets that each has dropped",
				Action: command.WithClient(1, 1, listRules),
			},
			{
				Name: "log", Usage: "show the packets that the firewall has dropped in the last hour", ArgsUsage: "CT",
				Description: `Packets with the same protocol, addresses and ports have one line, with the time of the last. After
100 packets in a direction, the log takes one packet a second. It begins again after a migration.`,
				Action: command.WithClient(1, 1, showLog),
			},
			{
				Name: "allow", Usage: "add a rule that allows traffic", ArgsUsage: "CT TRAFFIC", Description: about,
				Flags: ruleFlags, Action: command.WithClient(2, 2, addRule(cluster.Allow)),
			},
			{
				Name: "deny", Usage: "add a rule that drops traffic", ArgsUsage: "CT TRAFFIC", Description: about,
				Flags: ruleFlags, Action: command.WithClient(2, 2, addRule(cluster.Deny)),
			},
			{
				Name: "policy", Usage: "set the default action for traffic that matches no rule", ArgsUsage: "CT",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "in", Usage: "default `ACTION` for incoming connections: allow or deny"},
					&cli.StringFlag{Name: "out", Usage: "default `ACTION` for outgoing connections: allow or deny"},
				},
				Description: `To accept only the incoming traffic that a rule allows:
  vzcluster firewall policy web --in deny`,
				Action: command.WithClient(1, 1, setPolicies),
			},
			{
				Name: "rm", Usage: "remove a rule by its number", ArgsUsage: "CT NUMBER",
				Action: command.WithClient(2, 2, removeRule),
			},
			{
				Name: "clear", Usage: "remove all rules and allow all traffic", ArgsUsage: "CT",
				Action: command.WithClient(1, 1,
					func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
						return changeFirewall(ctx, e, c, cl,
							func(f *cluster.Firewall) error { *f = cluster.Firewall{}; return nil })
					}),
			},
		},
	}
}

// changeFirewall reads a container's firewall, changes it and sends it back.
func changeFirewall(
	ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, change func(f *cluster.Firewall) error,
) error {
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
	if ct, err = cl.Set(ctx, strconv.Itoa(ct.ID), api.SetRequest{"firewall": &f}); err != nil {
		return err
	}
	return showFirewall(e, c, ct, nil)
}

func addRule(action string) command.Action {
	return func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
		r, err := cluster.ParseFirewallRule(c.Args().Get(1))
		if err != nil {
			return command.Usagef(c, "%v", err)
		}
		r.Action = action
		r.Out = c.Bool("out")
		r.Peer = setting.PeerPrefix(c.String("peer"))
		if r.Peer != "" {
			if _, err := netip.ParsePrefix(r.Peer); err != nil {
				return command.Usagef(c,
					"--peer: invalid network %q; use an address, or a subnet such as 10.77.0.0/16", r.Peer)
			}
		}
		return changeFirewall(ctx, e, c, cl, func(f *cluster.Firewall) error {
			at := len(f.Rules)
			if c.IsSet("at") {
				at = c.Int("at") - 1
			}
			if at < 0 || at > len(f.Rules) {
				return command.Usagef(c, "--at: rule %d does not exist; the firewall has %s", at+1,
					view.Count(len(f.Rules), "rule"))
			}
			f.Rules = slices.Insert(f.Rules, at, r)
			if n := f.Overriding(at) + 1; n > 0 {
				e.Progressf("warning: the new rule has no effect, because rule %d matches first; add it with --at %d",
					n, n)
			}
			return nil
		})
	}
}

func setPolicies(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	if !c.IsSet("in") && !c.IsSet("out") {
		return command.Usagef(c, "missing flag --in or --out, for example --in deny")
	}
	for _, name := range []string{"in", "out"} {
		if v := c.String(name); c.IsSet(name) && v != cluster.Allow && v != cluster.Deny {
			return command.Usagef(c, "--%s: invalid action %q; use allow or deny", name, v)
		}
	}
	return changeFirewall(ctx, e, c, cl, func(f *cluster.Firewall) error {
		for name, to := range map[string]*string{"in": &f.In, "out": &f.Out} {
			if c.IsSet(name) {
				*to = c.String(name)
			}
		}
		return nil
	})
}

func removeRule(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	return changeFirewall(ctx, e, c, cl, func(f *cluster.Firewall) error {
		n, err := strconv.Atoi(c.Args().Get(1))
		if err != nil || n < 1 || n > len(f.Rules) {
			return command.Usagef(c, "rule %s does not exist; the firewall has %s", c.Args().Get(1),
				view.Count(len(f.Rules), "rule"))
		}
		f.Rules = slices.Delete(f.Rules, n-1, n)
		return nil
	})
}

func listRules(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	ct, err := cl.Container(ctx, c.Args().First())
	if err != nil {
		return err
	}
	const patience = 5 * time.Second // the rules are worth showing while the container's host is down
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	drops, err := cl.FirewallDrops(ctx, strconv.Itoa(ct.ID))
	if err != nil {
		e.Progressf("cannot count the dropped packets: %v", err)
	}
	return showFirewall(e, c, ct, drops.Rules)
}

// listedFirewall is the output of the commands that list or change rules.
type listedFirewall struct {
	cluster.Firewall
	Dropped []api.RuleDrops `json:"dropped,omitempty"`
}

func showFirewall(e *command.Env, c *cli.Context, ct api.Container, drops []api.RuleDrops) error {
	f := cmp.Or(ct.Firewall, &cluster.Firewall{})
	v := view.View{Header: []string{"NUMBER", "DIRECTION", "ACTION", "TRAFFIC", "PEER", "DROPPED"}}
	row := func(r cluster.RuleOrigin) {
		dropped := "-"
		if at := slices.IndexFunc(drops, func(d api.RuleDrops) bool { return d.RuleOrigin == r }); at >= 0 {
			dropped = strconv.FormatInt(drops[at].Packets, 10)
		}
		action := cmp.Or(r.Action, cluster.Allow)
		v.Rows = append(v.Rows, []string{ruleName(r), direction(r.Out), action, r.Match(), view.Dash(r.Peer), dropped})
	}
	for i, r := range f.Rules {
		v.Names = append(v.Names, strconv.Itoa(i+1))
		row(cluster.RuleOrigin{Number: i + 1, FirewallRule: r})
	}
	row(cluster.RuleOrigin{FirewallRule: cluster.FirewallRule{Action: f.In}})
	row(cluster.RuleOrigin{FirewallRule: cluster.FirewallRule{Action: f.Out, Out: true}})
	for _, d := range drops {
		if d.Project {
			row(d.RuleOrigin)
		}
	}
	return e.Show(c, listedFirewall{*f, drops}, v)
}

func ruleName(r cluster.RuleOrigin) string {
	name := "default"
	if r.Number > 0 {
		name = strconv.Itoa(r.Number)
	}
	if r.Project {
		return "project " + name
	}
	return name
}

func direction(out bool) string {
	if out {
		return "out"
	}
	return "in"
}

func showLog(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	drops, err := cl.FirewallDrops(ctx, c.Args().First())
	if err != nil {
		return err
	}
	v := view.View{Header: []string{"TIME", "DIRECTION", "PROTOCOL", "SOURCE", "DESTINATION", "RULE"}}
	for _, a := range drops.Log {
		rule := "removed"
		if a.Rule != nil {
			rule = ruleName(*a.Rule)
		}
		at := a.At.Local().Format(time.TimeOnly)
		v.Rows = append(v.Rows, []string{at, direction(a.Out), a.Proto, a.Source, a.Destination, rule})
	}
	return e.Show(c, drops.Log, v)
}
