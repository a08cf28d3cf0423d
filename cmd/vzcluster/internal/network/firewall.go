package network

import (
	"context"
	"net/netip"
	"slices"
	"strconv"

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
matching rule applies.

Example:
  vzcluster firewall allow web tcp/80`
	return &cli.Command{
		Name: "firewall", Usage: "manage container firewalls (changes apply immediately)",
		Subcommands: []*cli.Command{
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list a container's rules", ArgsUsage: "CT",
				Action: command.WithClient(1,
					1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
						ct, err := cl.Container(ctx, c.Args().First())
						if err != nil {
							return err
						}
						return showFirewall(e, c, ct)
					}),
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
	return showFirewall(e, c, ct)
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

func showFirewall(e *command.Env, c *cli.Context, ct api.Container) error {
	f := cluster.Firewall{}
	if ct.Firewall != nil {
		f = *ct.Firewall
	}
	v := view.View{Header: []string{"NUMBER", "DIRECTION", "ACTION", "TRAFFIC", "PEER"}}
	row := func(number string, out bool, action, what, peer string) {
		direction := "in"
		if out {
			direction = "out"
		}
		if action == "" {
			action = cluster.Allow
		}
		v.Rows = append(v.Rows, []string{number, direction, action, what, view.Dash(peer)})
	}
	for i, r := range f.Rules {
		v.Names = append(v.Names, strconv.Itoa(i+1))
		row(strconv.Itoa(i+1), r.Out, r.Action, r.Match(), r.Peer)
	}
	row("default", false, f.In, "all", "")
	row("default", true, f.Out, "all", "")
	return e.Show(c, f, v)
}
