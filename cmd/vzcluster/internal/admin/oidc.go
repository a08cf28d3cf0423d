package admin

import (
	"cmp"
	"context"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func oidcCommand() *cli.Command {
	yes := &cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"}
	return &cli.Command{
		Name: "oidc", Usage: "let users log in through an OpenID Connect provider",
		Subcommands: []*cli.Command{
			{
				Name: "set", Usage: "add the identity provider, or change its settings",
				Description: `A setting that you leave out keeps its value. Register these redirect URIs at the
provider: https://HOST:7443/ for each address of the dashboard, and
http://127.0.0.1:17443/ for 'vzcluster login --oidc'.`,
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "issuer", Usage: "use the provider with the issuer `URL`"},
					&cli.StringFlag{Name: "client-id", Usage: "identify the cluster as the client `CLIENT`"},
					&cli.BoolFlag{Name: "secret-stdin", Usage: "read the client secret from standard input"},
					&cli.StringFlag{Name: "title", Usage: "call the provider `TEXT` on the login page"},
					&cli.StringFlag{
						Name: "scopes", Usage: "request the comma-separated `SCOPES` besides openid",
						DefaultText: "profile, email, and groups if offered",
					},
					&cli.StringFlag{
						Name: "name-claim", Usage: "name new users after `CLAIM`", DefaultText: "preferred_username",
					},
					&cli.StringFlag{Name: "groups-claim", Usage: "read the groups from `CLAIM`", DefaultText: "groups"},
					&cli.StringFlag{Name: "ca-file", Usage: "verify the provider with the PEM CA in `FILE`"},
				},
				Action: command.WithClient(0, 0, setOIDC),
			},
			{
				Name: "show", Usage: "show the identity provider and the roles of its groups",
				Action: command.WithClient(0, 0,
					func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
						return showOIDC(e, c)(cl.OIDC(ctx))
					}),
			},
			{
				Name: "map", Usage: "give a role to the members of a group", ArgsUsage: "GROUP",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "role", Usage: "give the members `ROLE`: admin, operator, user or viewer"},
					&cli.StringFlag{Name: "project", Usage: "confine the members to `PROJECT`"},
				},
				Action: command.WithClient(1, 1, mapGroup),
			},
			{
				Name: "unmap", Usage: "remove the role of a group, and delete the users who then have none",
				ArgsUsage: "GROUP", Action: command.WithClient(1, 1, unmapGroup),
			},
			{
				Name: "remove", Aliases: []string{"rm"}, Usage: "remove the identity provider and delete its users",
				Flags: []cli.Flag{yes}, Action: command.WithClient(0, 0, removeOIDC),
			},
		},
	}
}

func showOIDC(e *command.Env, c *cli.Context) func(api.OIDC, error) error {
	return func(p api.OIDC, err error) error {
		if err != nil {
			return err
		}
		stored := func(has bool) string { return map[bool]string{true: "stored", false: "none"}[has] }
		groups := view.View{Header: []string{"GROUP", "ROLE", "PROJECT"}}
		for _, m := range p.Groups {
			groups.Rows = append(groups.Rows, []string{m.Group, string(m.Role), cmp.Or(m.Project, "(all)")})
		}
		if len(p.Groups) == 0 {
			groups = view.View{Prose: "Nobody can log in until you map a group with 'vzcluster oidc map'.\n"}
		}
		return e.Show(c, p, view.View{Names: []string{p.Issuer}, Parts: []view.View{{Fields: []string{
			"issuer", p.Issuer, "title", p.Title, "client ID", p.ClientID, "client secret", stored(p.HasSecret),
			"CA", stored(p.CA != ""), "scopes", strings.Join(p.Scopes, ","), "name claim", p.NameClaim,
			"groups claim", p.GroupsClaim,
		}}, groups}})
	}
}

func setOIDC(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	old, err := cl.OIDC(ctx)
	if err != nil && api.CodeOf(err) != api.CodeNotFound {
		return err
	}
	req := api.OIDCRequest{OIDCClient: old.OIDCClient}
	for flag, field := range map[string]*string{
		"issuer": &req.Issuer, "client-id": &req.ClientID, "title": &req.Title, "name-claim": &req.NameClaim,
		"groups-claim": &req.GroupsClaim, "ca-file": &req.CA,
	} {
		if c.IsSet(flag) {
			*field = c.String(flag)
		}
	}
	if req.Issuer == "" || req.ClientID == "" {
		return command.Usagef(c, "--issuer and --client-id are required")
	}
	if c.IsSet("scopes") {
		req.Scopes = strings.Fields(strings.ReplaceAll(c.String("scopes"), ",", " "))
	}
	if file := c.String("ca-file"); file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return command.Usagef(c, "--ca-file: %v", err)
		}
		req.CA = string(pem)
	}
	if c.Bool("secret-stdin") {
		secret, err := e.ReadSecret(ctx, "Client secret")
		if err != nil {
			return err
		}
		req.Secret = &secret
	}
	return showOIDC(e, c)(cl.SetOIDC(ctx, req))
}

func mapGroup(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	project, err := userProject(c)
	if err != nil {
		return err
	}
	if c.String("role") == "" {
		return command.Usagef(c, "--role is required: admin, operator, user or viewer")
	}
	return showOIDC(e, c)(cl.MapGroup(ctx, c.Args().First(),
		api.GroupRequest{Role: cluster.Role(c.String("role")), Project: project}))
}

func unmapGroup(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	if err := cl.UnmapGroup(ctx, c.Args().First()); err != nil {
		return err
	}
	return showOIDC(e, c)(cl.OIDC(ctx))
}

func removeOIDC(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	p, err := cl.OIDC(ctx)
	if err == nil {
		err = e.Confirm(c, "Remove %s, and delete its users and their API tokens?", p.Issuer)
	}
	if err == nil {
		err = cl.RemoveOIDC(ctx)
	}
	if err != nil {
		return err
	}
	return e.Show(c, map[string]string{"removed": p.Issuer},
		view.View{Names: []string{p.Issuer}, Text: "removed " + p.Issuer + "\n"})
}
