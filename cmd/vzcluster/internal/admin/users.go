package admin

import (
	"cmp"
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func userCommand() *cli.Command {
	rights := func(more ...cli.Flag) []cli.Flag {
		return append([]cli.Flag{
			&cli.StringFlag{Name: "role", Usage: "give the user `ROLE`: admin, operator, user or viewer"},
			&cli.StringFlag{Name: "project", Usage: "confine the user to `PROJECT`"},
		}, more...)
	}
	return &cli.Command{
		Name: "user", Usage: "manage users and their API tokens",
		Subcommands: []*cli.Command{
			{
				Name: "create", Usage: "create a user", ArgsUsage: "NAME", Flags: rights(),
				Action: command.WithClient(1, 1, createUser),
			},
			{Name: "list", Aliases: []string{"ls"}, Usage: "list users", Action: command.WithClient(0, 0, listUsers)},
			{
				Name: "show", Usage: "show the role and the project of a user", ArgsUsage: "NAME",
				Action: command.WithClient(1,
					1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
						u, err := findUser(ctx, cl, c.Args().First())
						if err != nil {
							return err
						}
						return showUser(e, c, u)
					}),
			},
			{
				Name: "set", Usage: "change the role or the project of a user", ArgsUsage: "NAME",
				Flags:  rights(&cli.BoolFlag{Name: "all-projects", Usage: "apply the role to the whole cluster"}),
				Action: command.WithClient(1, 1, setUser),
			},
			{
				Name: "remove", Aliases: []string{"rm"}, Usage: "delete a user and revoke the user's API tokens",
				ArgsUsage: "NAME",
				Action:    command.WithClient(1, 1, removeUser),
			},
			{
				Name: "password", Usage: "set the password of a user and end the user's sessions", ArgsUsage: "NAME",
				Description: `The command reads the password from standard input. Users change their own password
with 'vzcluster account password'.`,
				Flags:  []cli.Flag{&cli.BoolFlag{Name: "remove", Usage: "remove the password and TOTP instead"}},
				Action: command.WithClient(1, 1, setPassword),
			},
			{
				Name: "reset-totp", Usage: "turn off TOTP for a user who has lost the device", ArgsUsage: "NAME",
				Action: command.WithClient(1, 1, resetTOTP),
			},
			{Name: "token", Usage: "manage API tokens", Subcommands: []*cli.Command{
				{
					Name: "create", Usage: "create an API token for a user and print it", ArgsUsage: "NAME",
					Flags: []cli.Flag{
						&cli.StringFlag{Name: "ttl", Value: "90d", Usage: "expire the token after `DURATION`"},
					},
					Action: command.WithClient(1, 1, createAPIToken),
				},
				{
					Name: "list", Aliases: []string{"ls"}, Usage: "list API tokens (secrets are not shown)",
					ArgsUsage: "[NAME]",
					Action:    command.WithClient(0, 1, listAPITokens),
				},
				{
					Name: "revoke", Aliases: []string{"rm"}, Usage: "revoke an API token and end its sessions",
					ArgsUsage: "ID",
					Action:    command.WithClient(1, 1, revokeAPIToken),
				},
			}},
		},
	}
}

func whoAmICommand() *cli.Command {
	return &cli.Command{
		Name: "whoami", Usage: "show your user, role and project",
		Action: command.WithClient(0,
			0, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				id, err := cl.WhoAmI(ctx)
				if err != nil {
					return err
				}
				text := describeUser(id.User, id.Role, id.Project)
				if id.TokenID != "" {
					text += fmt.Sprintf("API token %s expires at %s\n", id.TokenID, view.Time(id.Expires))
				}
				return e.Show(c, id, view.View{Names: []string{id.User}, Text: text})
			}),
	}
}

func describeUser(name string, role cluster.Role, project string) string {
	if project == "" {
		return fmt.Sprintf("%s has the role %s in the whole cluster\n", name, role)
	}
	return fmt.Sprintf("%s has the role %s in project %s\n", name, role, project)
}

func showUser(e *command.Env, c *cli.Context, u api.User) error {
	return e.Show(c, u, view.View{Names: []string{u.Name}, Prose: describeUser(u.Name, u.Role, u.Project)})
}

// userProject returns the value of --project. An empty value is refused: it is usually an unset shell variable, and
// would give the user the whole cluster.
func userProject(c *cli.Context) (string, error) {
	if c.IsSet("project") && c.String("project") == "" {
		return "", command.Usagef(c, "--project needs the name of a project")
	}
	return c.String("project"), nil
}

func createUser(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	project, err := userProject(c)
	if err != nil {
		return err
	}
	if c.String("role") == "" {
		return command.Usagef(c, "--role is required: admin, operator, user or viewer")
	}
	u, err := cl.CreateUser(ctx,
		api.UserRequest{Name: c.Args().First(), Role: cluster.Role(c.String("role")), Project: project})
	if err != nil {
		return err
	}
	return showUser(e, c, u)
}

func setUser(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	project, err := userProject(c)
	if err != nil {
		return err
	}
	var req api.UserSetRequest
	if c.IsSet("role") {
		req.Role = new(cluster.Role(c.String("role")))
	}
	switch all := c.Bool("all-projects"); {
	case all && project != "":
		return command.Usagef(c, "use either --project or --all-projects")
	case all || project != "":
		req.Project = &project
	case req.Role == nil:
		return command.Usagef(c, "nothing to change: use --role, --project or --all-projects")
	}
	old, err := findUser(ctx, cl, c.Args().First())
	if err != nil {
		return err
	}
	u, err := cl.SetUser(ctx, old.Name, req)
	if err != nil {
		return err
	}
	rights := func(u api.User) map[string]string {
		return map[string]string{"role": string(u.Role), "project": cmp.Or(u.Project, "(all)")}
	}
	return e.Show(c, u, view.View{Names: []string{u.Name}, Prose: view.Changes(u.Name, rights(old), rights(u))})
}

func findUser(ctx context.Context, cl *client.Client, name string) (api.User, error) {
	users, err := cl.Users(ctx)
	if err != nil {
		return api.User{}, err
	}
	for _, u := range users {
		if u.Name == name {
			return u, nil
		}
	}
	return api.User{}, api.Errorf(api.CodeNotFound, "see 'vzcluster user ls'", "user %q not found", name)
}

func listUsers(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	users, err := cl.Users(ctx)
	if err != nil {
		return err
	}
	v := view.View{
		Header: []string{"NAME", "ROLE", "PROJECT", "LOGIN", "CREATED"}, Optional: []string{"CREATED", "LOGIN"},
	}
	for _, u := range users {
		v.Names = append(v.Names, u.Name)
		v.Rows = append(v.Rows,
			[]string{u.Name, string(u.Role), cmp.Or(u.Project, "(all)"), loginOf(u), view.Time(u.Created)})
	}
	return e.Show(c, users, v)
}

func loginOf(u api.User) string {
	switch {
	case u.OIDC:
		return "oidc"
	case u.HasTOTP:
		return "password+totp"
	case u.HasPassword:
		return "password"
	}
	return "token"
}

func setPassword(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	u, err := findUser(ctx, cl, c.Args().First())
	if err != nil {
		return err
	}
	done := "set"
	password := ""
	if c.Bool("remove") {
		done = "removed"
		err = cl.RemovePassword(ctx, u.Name)
	} else if password, err = e.ReadNewPassword(ctx); err == nil {
		err = cl.SetPassword(ctx, u.Name, password)
	}
	if err == nil {
		e.Progressf("%s the password of %s and ended the user's sessions; API tokens stay valid", done, u.Name)
	}
	return err
}

func resetTOTP(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	err := cl.RemoveTOTP(ctx, c.Args().First())
	if err == nil {
		e.Progressf("TOTP is off for %s", c.Args().First())
	}
	return err
}

func removeUser(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	name := c.Args().First()
	if err := cl.DeleteUser(ctx, name); err != nil {
		return err
	}
	return e.Show(c, map[string]string{"removed": name},
		view.View{Names: []string{name}, Text: "removed " + name + "\n"})
}

func createAPIToken(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	ttl, err := flags.Value(c, "ttl", cluster.ParseDuration)
	if err != nil {
		return err
	}
	if ttl <= 0 {
		return command.Usagef(c, "--ttl must be greater than 0")
	}
	t, err := cl.CreateAPIToken(ctx, c.Args().First(), ttl)
	if err != nil {
		return err
	}
	e.Progressf("API token %s of %s is valid until %s; it cannot be shown again", t.ID, t.User, view.Time(t.Expires))
	printLoginHint(ctx, e, cl)
	return e.Show(c, t, view.View{Names: []string{t.Token}, Text: t.Token + "\n"})
}

func listAPITokens(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	tokens, err := cl.APITokens(ctx, c.Args().First())
	if err != nil {
		return err
	}
	return e.Show(c, tokens, view.APITokens(tokens))
}

func revokeAPIToken(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	id := api.APITokenID(c.Args().First())
	if err := cl.RevokeAPIToken(ctx, id); err != nil {
		return err
	}
	return e.Show(c, map[string]string{"revoked": id}, view.View{Names: []string{id}, Text: "revoked " + id + "\n"})
}

// printLoginHint prints the command that the owner of a new API token needs.
func printLoginHint(ctx context.Context, e *command.Env, cl *client.Client) {
	st, err := cl.Status(ctx)
	if err != nil || st.CAFingerprint == "" {
		return // the token exists and must be printed
	}
	url := cl.Endpoint()
	for _, h := range st.Hosts {
		if h.Name == st.Host && !cl.IsRemote() {
			url = "https://" + h.Address
		}
	}
	e.Progressf("log in with: vzcluster login %s --ca-fingerprint %s", url, st.CAFingerprint)
}
