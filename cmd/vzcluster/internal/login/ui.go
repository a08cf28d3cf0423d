package login

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func uiCommand() *cli.Command {
	return &cli.Command{
		Name: "ui", Aliases: []string{"dashboard"}, Usage: "print a link that logs in to the web dashboard",
		Description: `The link works once, within 10 minutes. The session has your rights and lasts
up to 12 hours.`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "user", Usage: "log in as the user `NAME` (administrators only)"},
		},
		Action: command.WithClient(0, 0, printLink),
	}
}

func printLink(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	// An unset variable in a script must not give away the caller's rights.
	if c.IsSet("user") && c.String("user") == "" {
		return command.Usagef(c, "--user must not be empty")
	}
	link, err := cl.LoginLink(ctx, api.LoginLinkRequest{User: c.String("user")})
	if err != nil {
		return err
	}
	if command.HumanOutput(c) {
		e.Progressf("Open this link in a browser. It works once, until %s.", link.Expires.Local().Format("15:04 MST"))
	}
	return e.Show(c, link, view.View{Text: link.URL + "\n", Names: []string{link.URL}})
}
