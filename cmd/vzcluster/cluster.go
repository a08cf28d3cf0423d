package main

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
)

func initCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "init", Usage: "create a new cluster with this host as its first member",
		Description: `Containers get their addresses from a pool. Flags that you omit default to the values in the
agent's configuration.`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "pool", Usage: "assign container addresses from `CIDR`"},
			&cli.StringFlag{Name: "pool-first", Usage: "first `ADDR` of the pool that containers may use"},
			&cli.StringFlag{Name: "pool-last", Usage: "last `ADDR` of the pool that is assigned automatically"},
			&cli.StringFlag{Name: "gateway", Usage: "default gateway `ADDR` of containers"},
		},
		Action: e.with(0, 0, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
			st, err := cl.Init(ctx, api.InitRequest{
				Pool: c.String("pool"), PoolFirst: c.String("pool-first"), PoolLast: c.String("pool-last"), Gateway: c.String("gateway"),
			})
			if err != nil {
				return err
			}
			e.progress("created a cluster on %s; to add a host, get a join token with 'vzcluster token create'", st.Host)
			return e.showStatus(c, st)
		}),
	}
}

func joinCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "join", Usage: "add this host to an existing cluster", ArgsUsage: "ADDR",
		Description: `ADDR is the host:port of any cluster host. Run 'vzcluster token create' there to get a
token.`,
		Flags: []cli.Flag{&cli.StringFlag{Name: "token", Usage: "single-use join `TOKEN`"}},
		Action: e.with(1, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
			if c.String("token") == "" {
				return usagef(c, "missing flag --token; run 'vzcluster token create' on a cluster host to get one")
			}
			if err := checkToken(c.String("token")); err != nil {
				return usagef(c, "--token: %v", err)
			}
			st, err := cl.Join(ctx, api.JoinRequest{Address: c.Args().First(), Token: c.String("token")})
			if err != nil {
				return err
			}
			e.progress("%s joined the cluster, which now has %s", st.Host, number(len(st.Hosts), "host"))
			return e.showStatus(c, st)
		}),
	}
}

func tokenCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "token", Usage: "manage join tokens",
		Subcommands: []*cli.Command{
			{
				Name: "create", Usage: "create a single-use token that lets one host join",
				Flags:  []cli.Flag{&cli.StringFlag{Name: "ttl", Value: "1h", Usage: "expire the token after `DURATION`"}},
				Action: e.with(0, 0, e.createToken),
			},
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list tokens (secrets are not shown)",
				Action: e.with(0, 0, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
					ts, err := cl.Tokens(ctx)
					if err != nil {
						return err
					}
					return e.show(c, ts, tokenView(ts))
				}),
			},
			{
				Name: "revoke", Aliases: []string{"rm"}, Usage: "revoke a token", ArgsUsage: "ID",
				Action: e.with(1, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
					id := c.Args().First()
					if err := cl.RevokeToken(ctx, id); err != nil {
						return err
					}
					return e.show(c, map[string]string{"revoked": id}, view{names: []string{id}, text: "revoked " + id + "\n"})
				}),
			},
		},
	}
}

func (e *env) createToken(ctx context.Context, c *cli.Context, cl *client.Client) error {
	ttl, err := flagValue(c, "ttl", parseDuration)
	if err != nil {
		return err
	}
	if ttl == 0 {
		return usagef(c, "--ttl must be greater than 0")
	}
	t, err := cl.CreateToken(ctx, ttl)
	if err != nil {
		return err
	}
	e.progress("the token is valid for one host until %s; on that host, run: vzcluster join ADDR --token TOKEN", moment(t.Expires))
	return e.show(c, t, view{names: []string{t.Token}, text: t.Token + "\n"})
}

// number prints a count with its noun.
func number(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
