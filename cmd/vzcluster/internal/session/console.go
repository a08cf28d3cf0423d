package session

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// detachKey is ctrl-].
const detachKey = 0x1d

// consoleScript runs login in a loop, like getty. If no user has a password, it runs a shell instead.
const consoleScript = `trap : INT QUIT
while :; do
	if grep -q '^[^:]*:[^:!*x]' /etc/shadow 2>/dev/null; then login; else ` + loginShell + `; fi
	sleep 1
done`

func consoleCommand() *cli.Command {
	return &cli.Command{
		Name: "console", Usage: "show a container's boot log and attach to its console", ArgsUsage: "CT",
		Description: `Press Ctrl-] to detach. Programs on the console keep running, and the next 'console'
attaches to them again. If the container is not running, the command waits for it to start.
For a shell without a password, use 'enter'.`,
		Action: command.WithClient(1, 1,
			func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				return Console(ctx, e, cl, c.Args().First())
			}),
	}
}

// Console prints the boot log and attaches to the container's console until the user detaches.
func Console(ctx context.Context, e *command.Env, cl *client.Client, ct string) error {
	if err := waitForStart(ctx, e, cl, ct); err != nil {
		return err
	}
	if err := cl.Logs(ctx, ct, client.LogOptions{}, e.Stdout); err != nil {
		return err
	}
	fmt.Fprintln(e.Stderr, "attached to the console; press Enter for a prompt, Ctrl-] to detach")
	x := api.Exec{Args: []string{"/bin/sh", "-c", consoleScript}, TTY: true, Session: api.Console}
	_, err := Run(ctx, e, cl, ct, x, true)
	if errors.Is(err, client.ErrDetached) {
		return nil
	}
	return err
}

// waitForStart waits for a container's start.
func waitForStart(ctx context.Context, e *command.Env, cl *client.Client, ct string) error {
	for told := false; ; told = true {
		c, err := cl.Container(ctx, ct)
		if err != nil {
			return err
		}
		if c.State == cluster.Running || c.State == cluster.Migrating || c.State == cluster.Sleeping {
			return nil
		}
		if !told {
			fmt.Fprintf(e.Stderr, "%s is %s; waiting for it to start", c.Name, c.State)
		}
		if err := wait.Sleep(ctx, 200*time.Millisecond); err != nil {
			return err
		}
	}
}

// detachReader returns ErrDetached when it reads detachKey.
type detachReader struct{ r io.Reader }

func (l detachReader) Read(p []byte) (int, error) {
	n, err := l.r.Read(p)
	if i := bytes.IndexByte(p[:n], detachKey); i >= 0 {
		return i, client.ErrDetached
	}
	return n, err
}
