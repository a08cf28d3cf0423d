package vzctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
)

// shell runs bash with the given arguments, or sh if bash is missing.
const shell = `if [ -x /bin/bash ]; then exec /bin/bash "$@"; fi; exec /bin/sh "$@"`

func inShell(args ...string) []string {
	return append([]string{"/bin/sh", "-c", shell, "vzctl"}, args...)
}

// exec runs a command in a shell. If the command fails, vzctl exits with codeCommand.
func (t *tool) exec(ctx context.Context, ct string, args []string) error {
	code, err := t.runCommand(ctx, ct, args)
	if err == nil && code != 0 {
		err = &failure{code: codeCommand}
	}
	return err
}

// exec2 is like exec, but exits with the command's own code.
func (t *tool) exec2(ctx context.Context, ct string, args []string) error {
	code, err := t.runCommand(ctx, ct, args)
	if err == nil && code != 0 {
		err = &failure{code: code}
	}
	return err
}

func (t *tool) runCommand(ctx context.Context, ct string, args []string) (int, error) {
	if len(args) > 0 && args[0] == "--" {
		args = args[1:]
	}
	line := inShell()
	if len(args) > 0 && args[0] != "-" { // "-" reads the commands from stdin
		for i, a := range args {
			if a == "" {
				args[i] = "''"
			}
		}
		line = inShell("-c", strings.Join(args, " "))
	}
	return t.session(ctx, ct, api.Exec{Args: line})
}

// session runs a command in a running container.
func (t *tool) session(ctx context.Context, ct string, x api.Exec) (int, error) {
	c, err := t.find(ctx, ct)
	if err != nil {
		return 0, err
	}
	if !running(c) {
		return 0, fail(codeNotRunning, "Container is not running")
	}
	code, err := t.Session(ctx, t.cl, id(c), x)
	return code, classify(err, codeSystem)
}

func (t *tool) enter(ctx context.Context, ct string, args []string) error {
	line := inShell("-l")
	if len(args) > 0 {
		if args[0] != "--exec" || len(args) < 2 {
			return fail(codeSyntax, "Invalid syntax; usage: vzctl enter %s [--exec command [arg ...]]", ct)
		}
		line = inShell("-c", strings.Join(args[1:], " "))
	}
	c, err := t.find(ctx, ct)
	if err != nil {
		return err
	}
	if !running(c) {
		return fail(codeNotRunning, "Container is not running")
	}
	t.printf("entered into CT %d", c.ID)
	code, err := t.Session(ctx, t.cl, id(c), api.Exec{Args: line, TTY: true})
	if err != nil {
		return classify(err, codeSystem)
	}
	t.printf("exited from CT %d", c.ID)
	if code != 0 {
		return &failure{code: code}
	}
	return nil
}

// console prints a container's boot log and attaches to its console.
func (t *tool) console(ctx context.Context, ct string, args []string) error {
	rest, err := parse(args, nil)
	if err != nil {
		return err
	}
	if len(rest) > 0 {
		return fail(codeValue, "There is no tty %s: a container has only one console", rest[0])
	}
	c, err := t.find(ctx, ct)
	if err != nil {
		return err
	}
	fmt.Fprintf(t.Stderr, "Attached to CT %d (ctrl-] to detach)\n", c.ID)
	if err := t.Console(ctx, t.cl, id(c)); err != nil && ctx.Err() == nil {
		return classify(err, codeSystem)
	}
	fmt.Fprintf(t.Stderr, "\nDetached from CT %d\n", c.ID)
	return nil
}

// runscript runs a local script in a container. A stopped container is started first, and stopped afterwards.
func (t *tool) runscript(ctx context.Context, ct string, args []string) error {
	rest, err := parse(args, nil)
	if err != nil {
		return err
	}
	if len(rest) != 1 {
		return fail(codeSyntax, "Invalid syntax; usage: vzctl runscript %s <script>", ct)
	}
	script, err := os.Open(rest[0])
	if errors.Is(err, fs.ErrNotExist) {
		return fail(codeNoScript, "Script not found: %s", rest[0])
	}
	if err != nil {
		return fail(codeSystem, "%v", err)
	}
	defer script.Close()
	c, err := t.find(ctx, ct)
	if err != nil {
		return err
	}
	if !running(c) {
		if err := t.startContainer(ctx, c, true); err != nil {
			return err
		}
		defer func() { _ = t.stopContainer(context.WithoutCancel(ctx), c, false) }()
	}
	code, err := t.cl.Exec(ctx, id(c), api.Exec{Args: inShell("-s")},
		client.Streams{Stdin: script, Stdout: t.Stdout, Stderr: t.Stderr})
	if err != nil {
		return classify(err, codeSystem)
	}
	if code != 0 {
		return &failure{code: code}
	}
	return nil
}
