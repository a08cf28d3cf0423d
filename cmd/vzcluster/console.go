package main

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
)

// detachKey is ctrl-].
const detachKey = 0x1d

// atConsole asks who is there, again and again, as getty does on a machine's console. Where nobody has a password yet
// nobody could log in: there it is a shell.
const atConsole = `trap : INT QUIT
while :; do
	if grep -q '^[^:]*:[^:!*x]' /etc/shadow 2>/dev/null; then login; else ` + shell + `; fi
	sleep 1
done`

func consoleCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "console", Usage: "show how a container has booted, and log in at its console", ArgsUsage: "CT",
		Description: "ctrl-] leaves it; what runs there goes on, and the next 'console' is back at it. Of a container that does not run the start is waited for. " +
			"'enter' needs no password.",
		Action: e.with(1, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
			return e.console(ctx, cl, c.Args().First())
		}),
	}
}

// console shows the boot log and then the container's console until the user leaves it.
func (e *env) console(ctx context.Context, cl *client.Client, ct string) error {
	if err := e.untilRunning(ctx, cl, ct); err != nil {
		return err
	}
	if err := e.plainLogs(ctx, cl, ct, false); err != nil {
		return err
	}
	fmt.Fprintln(e.stderr, "ctrl-] leaves this console, Enter shows where it stands")
	x := api.Exec{Args: []string{"/bin/sh", "-c", atConsole}, TTY: true, Session: api.Console}
	_, err := e.session(ctx, cl, ct, x, true)
	if errors.Is(err, client.ErrDetached) {
		return nil
	}
	return err
}

// untilRunning waits for a container's start.
func (e *env) untilRunning(ctx context.Context, cl *client.Client, ct string) error {
	for told := false; ; told = true {
		c, err := cl.Container(ctx, ct)
		if err != nil || c.State == cluster.Running || c.State == cluster.Migrating {
			return err
		}
		if !told {
			fmt.Fprintf(e.stderr, "%s is %s; this waits for its start\n", c.Name, c.State)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// leaving is an input that ends where a key says so.
type leaving struct{ from io.Reader }

func (l leaving) Read(p []byte) (int, error) {
	n, err := l.from.Read(p)
	if i := bytes.IndexByte(p[:n], detachKey); i >= 0 {
		return i, client.ErrDetached
	}
	return n, err
}
