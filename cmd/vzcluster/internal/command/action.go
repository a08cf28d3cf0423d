package command

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/client"
)

// Action implements a command that needs an agent.
type Action func(ctx context.Context, e *Env, c *cli.Context, cl *client.Client) error

// WithClient returns an action that checks the argument count, connects to the agent and calls do. A negative most
// means no maximum.
func WithClient(least, most int, do Action) cli.ActionFunc {
	return WithEnv(least, most, func(e *Env, c *cli.Context) error {
		cl, err := e.Client(c)
		if err != nil {
			return err
		}
		defer cl.Close()
		err = do(c.Context, e, c, cl)
		if cl.Stale() {
			e.Progressf(client.StaleWarning)
		}
		return err
	})
}

// envKey is the key of the Env in the application's metadata.
const envKey = "env"

// WithEnv is like WithClient for commands that need no agent.
func WithEnv(least, most int, do func(e *Env, c *cli.Context) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		if err := CheckArgs(c, least, most); err != nil {
			return err
		}
		return do(c.App.Metadata[envKey].(*Env), c)
	}
}

// CheckArgs returns a usage error unless the command has between least and most arguments.
func CheckArgs(c *cli.Context, least, most int) error {
	n := c.Args().Len()
	switch {
	case n < least:
		return Usagef(c, "missing argument; usage: %s", synopsis(c))
	case most >= 0 && n > most:
		return Usagef(c, "unexpected argument %q; usage: %s", c.Args().Get(most), synopsis(c))
	}
	return nil
}
