package login

import (
	"cmp"
	"context"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/internal/contexts"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func logoutCommand() *cli.Command {
	return &cli.Command{
		Name: "logout", Usage: "delete the login of a context from this machine", ArgsUsage: "[CONTEXT]",
		Description: `The context keeps its URL and its CA. A session ends. An API token stays valid until it
expires or is revoked.`,
		Action: command.WithEnv(0, 1, logout),
	}
}

func contextCommand() *cli.Command {
	return &cli.Command{
		Name: "context", Usage: "switch between the clusters that you have logged in to",
		Subcommands: []*cli.Command{
			{Name: "list", Aliases: []string{"ls"}, Usage: "list the contexts", Action: command.WithEnv(0, 0, list)},
			{
				Name: "use", Usage: "make a context the current one", ArgsUsage: "CONTEXT",
				Action:      command.WithEnv(1, 1, use),
				Description: `The context "local" is the socket of this host's agent.`,
			},
			{
				Name: "remove", Aliases: []string{"rm"}, Usage: "delete a context", ArgsUsage: "CONTEXT",
				Action: command.WithEnv(1, 1, remove),
			},
			{
				Name: "ca", Usage: "print the CA certificate that a context has pinned", ArgsUsage: "[CONTEXT]",
				Action: command.WithEnv(0, 1, printCA),
			},
		},
	}
}

// named returns the stored context that the argument or --context names, or else the current one.
func named(c *cli.Context, f contexts.File) (string, contexts.Context, error) {
	name := cmp.Or(c.Args().First(), c.String("context"), f.Current, contexts.Local)
	if name == contexts.Local {
		return "", contexts.Context{}, api.Errorf(api.CodeUsage, "name another one; see 'vzcluster context ls'",
			"the context %s is built in and has no login", name)
	}
	stored, err := f.Get(name)
	return name, stored, err
}

func logout(e *command.Env, c *cli.Context) error {
	var old contexts.Context
	err := e.Contexts().Update(func(f *contexts.File) error {
		name, stored, err := named(c, *f)
		old = stored
		f.Contexts[name] = contexts.Context{URL: stored.URL, CA: stored.CA, Device: stored.Device}
		return err
	})
	if err != nil {
		return err
	}
	if !old.Session {
		e.Progressf("logged out of %s; the API token stays valid until it expires or is revoked", old.URL)
	} else if err := endSession(c.Context, old); err != nil && api.CodeOf(err) != api.CodeUnauthenticated {
		e.Progressf("warning: logged out on this machine, but failed to end the session: %v", err)
	} else {
		e.Progressf("logged out of %s", old.URL)
	}
	return nil
}

func endSession(ctx context.Context, c contexts.Context) error {
	cl, err := client.NewRemote(client.Remote{URL: c.URL, Token: c.Token, CA: []byte(c.CA)})
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return cl.LogOut(ctx)
}

func use(e *command.Env, c *cli.Context) error {
	err := e.Contexts().Update(func(f *contexts.File) (err error) {
		f.Current = ""
		if c.Args().First() != contexts.Local {
			f.Current = c.Args().First()
			_, err = f.Get(f.Current)
		}
		return err
	})
	if err == nil {
		warnOverridden(e)
	}
	return err
}

func remove(e *command.Env, c *cli.Context) error {
	if c.Args().First() == "" {
		return command.Usagef(c, "the name of the context must not be empty")
	}
	wasCurrent := false
	err := e.Contexts().Update(func(f *contexts.File) error {
		name, _, err := named(c, *f)
		delete(f.Contexts, name)
		if wasCurrent = f.Current == name; wasCurrent {
			f.Current = ""
		}
		return err
	})
	if err == nil && wasCurrent {
		e.Progressf("the current context is now %s", contexts.Local)
	}
	return err
}

func printCA(e *command.Env, c *cli.Context) error {
	f, err := e.Contexts().Load()
	if err != nil {
		return err
	}
	name, stored, err := named(c, f)
	if err != nil {
		return err
	}
	if stored.CA == "" {
		return api.Errorf(api.CodeNotFound, "",
			"the context %s has no CA, because this machine trusts the certificate of its server", name)
	}
	_, err = io.WriteString(e.Stdout, stored.CA)
	return err
}

// entry is an element of 'context ls -o json'.
type entry struct {
	Name          string `json:"name"`
	Current       bool   `json:"current"`
	URL           string `json:"url"`
	User          string `json:"user,omitempty"` // empty after a logout
	CAFingerprint string `json:"ca_fingerprint,omitempty"`
}

func list(e *command.Env, c *cli.Context) error {
	f, err := e.Contexts().Load()
	if err != nil {
		return err
	}
	all := []entry{{Name: contexts.Local, Current: f.Current == "", URL: contexts.Socket}}
	for _, name := range slices.Sorted(maps.Keys(f.Contexts)) {
		s := f.Contexts[name]
		all = append(all, entry{name, name == f.Current, s.URL, s.User, client.Fingerprint([]byte(s.CA))})
	}
	v := view.View{Header: []string{"NAME", "CURRENT", "URL", "USER", "CA FINGERPRINT"}, WideColumns: 1}
	for _, x := range all {
		current := ""
		if x.Current {
			current = "*"
		}
		v.Names = append(v.Names, x.Name)
		v.Rows = append(v.Rows,
			[]string{x.Name, current, x.URL, x.User, x.CAFingerprint})
	}
	warnOverridden(e)
	return e.Show(c, all, v)
}
