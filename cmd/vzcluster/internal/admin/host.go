package admin

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func hostCommand() *cli.Command {
	return &cli.Command{
		Name: "host", Usage: "manage the hosts of the cluster",
		Subcommands: append([]*cli.Command{
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list hosts and their reserved resources",
				ArgsUsage: "[HOST...]",
				Flags: []cli.Flag{&cli.BoolFlag{
					Name: "usage", Usage: "show the CPU usage of each host's containers, and the pressure",
				}},
				Action: command.WithClient(0, -1, listHosts),
			},
			{
				Name: "show", Usage: "show a host, its health and its reserved resources", ArgsUsage: "HOST",
				Action: command.WithClient(1, 1, showHost),
			},
			{
				Name: "cordon", Usage: "stop placing new containers on a host", ArgsUsage: "HOST",
				Action: command.WithClient(1, 1, setHostState(cluster.HostCordoned)),
			},
			{
				Name: "activate", Usage: "allow new containers on a host again", ArgsUsage: "HOST",
				Action: command.WithClient(1, 1, setHostState(cluster.HostActive)),
			},
			{
				Name: "drain", Usage: "migrate all containers off a host", ArgsUsage: "HOST",
				Description: `The command shows the plan before it starts. The host stays cordoned until you run
'vzcluster host activate'.`,
				Flags:  planFlags(),
				Action: command.WithClient(1, 1, drain),
			},
			{
				Name: "reconnect", Usage: "find the other hosts again after their addresses changed",
				ArgsUsage: "ADDR...",
				Description: `Hosts find each other without this command as long as one can still reach another. If all
addresses changed at once, run it on one host, with the new addresses of the other hosts. ADDR is
an address or a name, with an optional port. The command needs no leader.`,
				Action: command.WithClient(1, -1, reconnect),
			},
		}, hostSettingCommands()...),
	}
}

func listHosts(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	hs, err := cl.Hosts(ctx)
	if err != nil {
		return err
	}
	names := c.Args().Slice()
	for _, name := range names {
		if !slices.ContainsFunc(hs, func(h api.Host) bool { return h.Name == name }) {
			return api.Errorf(api.CodeNotFound, "see 'vzcluster host ls'", "host %q not found", name)
		}
	}
	hs = slices.DeleteFunc(hs, func(h api.Host) bool { return len(names) > 0 && !slices.Contains(names, h.Name) })
	if c.Bool("usage") {
		return e.Show(c, hs, view.HostUsage(hs))
	}
	return e.Show(c, hs, view.Hosts(hs))
}

// reconnect tries every address, even if an earlier one fails.
func reconnect(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	var failed error
	found := []api.ReconnectReply{}
	v := view.View{Header: []string{"HOST", "ADDRESS"}}
	for _, address := range c.Args().Slice() {
		reply, err := cl.Reconnect(ctx, address)
		if err != nil {
			if failed != nil {
				e.Progressf("%v", failed)
			}
			failed = err
			continue
		}
		found = append(found, reply)
		v.Rows = append(v.Rows, []string{reply.Host, reply.Address})
		v.Names = append(v.Names, reply.Host)
	}
	if len(found) == 0 {
		return failed
	}
	return cmp.Or(e.Show(c, found, v), failed)
}

func showHost(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	h, err := command.FindHost(ctx, cl, c.Args().First())
	if err != nil {
		return err
	}
	return e.Show(c, h, view.Host(h))
}

func setHostState(state cluster.HostState) command.Action {
	return func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
		h, err := cl.SetHostState(ctx, c.Args().First(), state)
		if err != nil {
			return err
		}
		return e.Show(c, h, view.Hosts([]api.Host{h}))
	}
}

func drain(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	host := c.Args().First()
	return runPlan(ctx, e, c, planRun{
		cl: cl, name: "drain of " + host, emptyText: host + " has no containers to migrate",
		start: func(dry bool) (api.Operation, error) {
			return cl.Drain(ctx, host, planRequest(c, dry))
		},
		check: func(plan api.Operation) error {
			if c.Bool("partial") {
				return nil
			}
			return checkDrainable(ctx, cl, host, plan)
		},
	})
}

// checkDrainable returns an error that names the containers that plan leaves on host, if any.
func checkDrainable(ctx context.Context, cl *client.Client, host string, plan api.Operation) error {
	cs, err := cl.Containers(ctx)
	if err != nil {
		return err
	}
	var names []string
	for _, c := range cs {
		moves := slices.ContainsFunc(plan.Steps, func(m cluster.Move) bool { return m.Container == c.ID })
		if c.Host == host && !moves {
			names = append(names, c.Name)
		}
	}
	switch len(names) {
	case 0:
		return nil
	}
	return api.Errorf(api.CodeNoFit, "", "%s",
		cmp.Or(plan.Error, "cannot drain "+host+": cannot migrate "+strings.Join(names, ", ")))
}
