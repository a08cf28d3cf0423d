package login

import (
	"context"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/internal/contexts"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func accountCommand() *cli.Command {
	return &cli.Command{
		Name: "account", Usage: "manage your own password, TOTP and API tokens",
		Subcommands: []*cli.Command{
			{
				Name: "password", Usage: "change your password and end your other sessions",
				Description: `The command reads the current and the new password from standard input.`,
				Action:      command.WithClient(0, 0, changePassword),
			},
			{Name: "totp", Usage: "require a code from an authenticator app at each login", Subcommands: []*cli.Command{
				{
					Name: "enable", Usage: "print a seed for your authenticator app, and turn on TOTP",
					Description: `The command reads your password and then the app's code from standard input.`,
					Action:      command.WithClient(0, 0, enableTOTP),
				},
				{
					Name: "disable", Usage: "turn off TOTP",
					Description: `The command reads your password and then the app's code from standard input.`,
					Action:      command.WithClient(0, 0, disableTOTP),
				},
			}},
			{Name: "token", Usage: "manage your API tokens", Subcommands: []*cli.Command{
				{
					Name: "create", Usage: "create an API token and print it",
					Flags: []cli.Flag{&cli.StringFlag{
						Name: "ttl", Usage: "expire the token after `DURATION`",
						DefaultText: "90d, or as long as your login allows",
					}},
					Action: command.WithClient(0, 0, createToken),
				},
				{
					Name: "list", Aliases: []string{"ls"}, Usage: "list your API tokens and sessions",
					Action: command.WithClient(0, 0, listTokens),
				},
				{
					Name: "revoke", Aliases: []string{"rm"}, Usage: "revoke one of your API tokens or sessions",
					ArgsUsage: "ID", Action: command.WithClient(1, 1, revokeToken),
				},
			}},
		},
	}
}

func changePassword(ctx context.Context, e *command.Env, _ *cli.Context, cl *client.Client) error {
	me, err := cl.WhoAmI(ctx)
	if err != nil {
		return err
	}
	var req api.PasswordChange
	if req.Old, err = e.ReadSecret(ctx, "Current password"); err != nil {
		return err
	}
	if req.New, err = e.ReadNewPassword(ctx); err != nil {
		return err
	}
	changed, err := cl.ChangePassword(ctx, req)
	if err != nil {
		return err
	}
	e.Progressf("changed the password of %s and ended the other sessions; API tokens stay valid", me.User)
	if f, _ := e.Contexts().Load(); len(f.WithURL(cl.Endpoint())) == 0 {
		return nil
	}
	err = e.Contexts().Update(func(f *contexts.File) error {
		for _, name := range f.WithURL(cl.Endpoint()) {
			if c := f.Contexts[name]; c.User == me.User {
				c.Device = changed.Device
				f.Contexts[name] = c
			}
		}
		return nil
	})
	if err != nil { // the next login stores the key too
		e.Progressf("warning: %v", err)
	}
	return nil
}

func enableTOTP(ctx context.Context, e *command.Env, _ *cli.Context, cl *client.Client) error {
	seed, err := cl.NewTOTPSeed(ctx)
	if err != nil {
		return err
	}
	e.Progressf("Add this seed or this URL to your authenticator app. It cannot be shown again.")
	fmt.Fprintf(e.Stdout, "%s\n", api.PrintableLines(seed.Seed+"\n"+seed.URL))
	return setTOTP(ctx, e, cl, seed.Seed, "on")
}

func disableTOTP(ctx context.Context, e *command.Env, _ *cli.Context, cl *client.Client) error {
	return setTOTP(ctx, e, cl, "", "off")
}

func setTOTP(ctx context.Context, e *command.Env, cl *client.Client, seed, result string) (err error) {
	req := api.TOTPRequest{Seed: seed}
	if req.Password, err = e.ReadSecret(ctx, "Password"); err != nil {
		return err
	}
	if req.Code, err = e.ReadSecret(ctx, "TOTP code"); err != nil {
		return err
	}
	if err = cl.SetTOTP(ctx, req); err == nil {
		e.Progressf("turned %s TOTP and ended your other sessions", result)
	}
	return err
}

func createToken(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) (err error) {
	var ttl time.Duration
	if c.IsSet("ttl") {
		if ttl, err = flags.Value(c, "ttl", cluster.ParseDuration); err != nil {
			return err
		} else if ttl <= 0 {
			return command.Usagef(c, "--ttl must be greater than 0")
		}
	}
	t, err := cl.CreateOwnToken(ctx, ttl)
	if err != nil {
		return err
	}
	e.Progressf("API token %s of %s is valid until %s; it cannot be shown again", t.ID, t.User, view.Time(t.Expires))
	return e.Show(c, t, view.View{Names: []string{t.Token}, Text: t.Token + "\n"})
}

func listTokens(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	account, err := cl.Account(ctx)
	if err != nil {
		return err
	}
	return e.Show(c, account.Tokens, view.APITokens(account.Tokens))
}

func revokeToken(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	id := api.APITokenID(c.Args().First())
	if err := cl.RevokeOwnToken(ctx, id); err != nil {
		return err
	}
	return e.Show(c, map[string]string{"revoked": id}, view.View{Names: []string{id}, Text: "revoked " + id + "\n"})
}
