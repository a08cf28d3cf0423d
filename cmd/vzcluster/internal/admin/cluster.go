package admin

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func joinCommand() *cli.Command {
	return &cli.Command{
		Name: "join", Usage: "add this host to an existing cluster", ArgsUsage: "ADDR",
		Description: `ADDR is the host:port of any cluster host. Run 'vzcluster token create' there to get a
token.

A witness lets a cluster of two hosts survive the loss of one. It needs nothing but this
program.`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "token", Usage: "single-use join `TOKEN`"},
			&cli.BoolFlag{Name: "witness", Usage: "only vote, and run no containers on this host"},
			uplinkFlag(),
		},
		Action: command.WithHostClient(1,
			1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				if c.String("token") == "" {
					return command.Usagef(c,
						"missing flag --token; run 'vzcluster token create' on a cluster host to get one")
				}
				if err := command.CheckToken(c.String("token")); err != nil {
					return command.Usagef(c, "--token: %v", err)
				}
				st, err := cl.Join(ctx,
					api.JoinRequest{
						Address: c.Args().First(), Token: c.String("token"), Witness: c.Bool("witness"),
						Uplink: c.String("uplink"),
					})
				if err != nil {
					return err
				}
				e.Progressf("%s joined the cluster, which now has %s", st.Host, view.Count(len(st.Hosts), "host"))
				if classes := view.CPUClasses(st.Hosts, st.Host); classes != "" {
					e.Progressf("%s", classes)
				}
				if !c.Bool("witness") {
					e.Progressf("to check the network and live migration on all hosts, run: vzcluster doctor --live")
				}
				return showStatus(e, c, st)
			}),
	}
}

func tokenCommand() *cli.Command {
	return &cli.Command{
		Name: "token", Usage: "manage join tokens",
		Subcommands: []*cli.Command{
			{
				Name: "create", Usage: "create a single-use token that lets one host join",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "ttl", Value: "1h", Usage: "expire the token after `DURATION`"},
				},
				Action: command.WithClient(0, 0, createToken),
			},
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list tokens (secrets are not shown)",
				Action: command.WithClient(0,
					0, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
						ts, err := cl.Tokens(ctx)
						if err != nil {
							return err
						}
						return e.Show(c, ts, tokenView(ts))
					}),
			},
			{
				Name: "revoke", Aliases: []string{"rm"}, Usage: "revoke a token", ArgsUsage: "ID",
				Action: command.WithClient(1,
					1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
						id := c.Args().First()
						if err := cl.RevokeToken(ctx, id); err != nil {
							return err
						}
						return e.Show(c, map[string]string{"revoked": id},
							view.View{Names: []string{id}, Text: "revoked " + id + "\n"})
					}),
			},
		},
	}
}

func createToken(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	ttl, err := flags.Value(c, "ttl", cluster.ParseDuration)
	if err != nil {
		return err
	}
	if ttl == 0 {
		return command.Usagef(c, "--ttl must be greater than 0")
	}
	t, err := cl.CreateToken(ctx, ttl)
	if err != nil {
		return err
	}
	e.Progressf("the token is valid for one host until %s; on that host, run: vzcluster join ADDR --token TOKEN",
		view.Time(t.Expires))
	return e.Show(c, t, view.View{Names: []string{t.Token}, Text: t.Token + "\n"})
}

func tokenView(ts []api.Token) view.View {
	v := view.View{Header: []string{"ID", "CREATED", "EXPIRES", "USED BY"}, Optional: []string{"CREATED"}}
	for _, t := range ts {
		v.Names = append(v.Names, t.ID)
		v.Rows = append(v.Rows, []string{t.ID, view.Time(t.Created), view.Time(t.Expires), view.Dash(t.UsedBy)})
	}
	return v
}
