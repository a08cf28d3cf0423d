package session

import (
	"context"
	"io"
	"os"
	"os/signal"
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

func execCommand() *cli.Command {
	return &cli.Command{
		Name: "exec", Usage: "run a command in one or more containers", ArgsUsage: "CT[,CT...] [--] CMD...",
		Description: `The exit code is that of CMD. Put flags before CT, or between CT and "--".

CMD gets a terminal if standard input and output are terminals. Otherwise its output is
passed on unchanged, and the signals INT, TERM, HUP, QUIT, USR1 and USR2 are forwarded.
If the output goes to a pipe or a file, only a shell reads your keyboard, unless you give -i.

In several containers, CMD runs concurrently and without input, and each output line starts
with the container's name. The exit code is the first non-zero one in the list, or 0.
A shell without a command, -i and -t need a selection of exactly one container.

Examples:
  vzcluster exec -u www-data -w /srv web -- make
  vzcluster exec web,db -- uptime
  vzcluster exec -l tier=front -- uptime`,
		Flags: append(command.SelectorFlags(),
			&cli.BoolFlag{
				Name: "tty", Aliases: []string{"t"}, Usage: "allocate a terminal even if input or output is redirected",
			},
			&cli.BoolFlag{Name: "no-tty", Aliases: []string{"T"}, Usage: "never allocate a terminal"},
			&cli.BoolFlag{Name: "interactive", Aliases: []string{"i"}, Usage: "always forward standard input"},
			&cli.StringSliceFlag{
				Name: "env", Aliases: []string{"e"}, Usage: "set the environment variable `KEY=VALUE` (repeatable)",
			},
			&cli.StringFlag{
				Name: "user", Aliases: []string{"u"},
				Usage: "run as `USER[:GROUP]`, by name or ID (default: the application's user, or root)",
			},
			&cli.StringFlag{
				Name: "workdir", Aliases: []string{"w"},
				Usage: "run in the directory `DIR` (default: the application's, or the user's home directory)",
			},
		),
		Action: command.WithClient(1, -1, runExec),
	}
}

func runExec(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	selects := c.IsSet("selector") || c.Bool("all")
	if !selects && c.Args().Len() < 2 {
		return command.CheckArgs(c, 2, -1)
	}
	if c.Bool("tty") && c.Bool("no-tty") {
		return command.Usagef(c, "--tty cannot be combined with --no-tty")
	}
	x := api.Exec{
		Args: c.Args().Tail(), Env: c.StringSlice("env"), TTY: c.Bool("tty"), User: c.String("user"),
		Dir: c.String("workdir"),
	}
	for _, kv := range x.Env {
		if k, _, ok := strings.Cut(kv, "="); !ok || k == "" {
			return command.Usagef(c, "--env: invalid variable %q; use KEY=VALUE, for example LANG=C", kv)
		}
	}
	ct := c.Args().First()
	if selects || strings.Contains(ct, ",") {
		names := strings.Split(ct, ",")
		if selects {
			names = nil
			x.Args = c.Args().Slice()
		}
		names, err := command.Select(ctx, c, cl, names)
		if err != nil {
			return err
		}
		switch asksForInput := x.TTY || c.Bool("interactive"); {
		case !asksForInput && !isBareShell(x.Args):
			return execMany(ctx, e, cl, names, x)
		case len(names) == 1:
			ct = names[0]
		case asksForInput:
			return command.Usagef(c, "--tty and --interactive cannot be used with several containers")
		default:
			return api.Errorf(api.CodeUsage,
				"open a shell in one with 'vzcluster enter "+names[0]+"', or give a command with -c",
				"%s would exit at once, because a command in %d containers gets no input", x.Args[0], len(names))
		}
	}
	keyboard := e.IsTerminal(e.Stdin) && inForeground(e.Stdin)
	screen := e.IsTerminal(e.Stdout)
	if !c.IsSet("tty") {
		x.TTY = keyboard && screen && !c.Bool("no-tty")
	}
	// A pager at the end of a pipe needs the keyboard. But a shell without input would exit silently, and the user's
	// next line would run on this machine.
	interactive := c.Bool("interactive")
	if keyboard && !interactive {
		interactive = screen || isBareShell(x.Args)
	}
	code, err := Run(ctx, e, cl, ct, x, interactive)
	if err == nil && code != 0 {
		err = command.ExitCode(code)
	}
	return err
}

// isBareShell reports whether args start a shell that reads its commands from standard input.
func isBareShell(args []string) bool {
	return slices.Contains([]string{"sh", "ash", "bash", "dash", "ksh", "zsh", "fish"}, path.Base(args[0])) &&
		!slices.ContainsFunc(args[1:],
			func(arg string) bool { return !strings.HasPrefix(arg, "-") || arg == "--version" || arg == "--help" })
}

// Run runs a command in a container with the streams of e and returns its exit code.
func Run(ctx context.Context, e *command.Env, cl *client.Client, ct string, x api.Exec, interactive bool) (int, error) {
	s := client.Streams{Stdout: e.Stdout, Stderr: e.Stderr}
	terminal := e.IsTerminal(e.Stdin)
	if x.TTY || interactive || !terminal {
		s.Stdin = e.Stdin
	}
	if x.Session == api.Console {
		s.Stdin = detachReader{e.Stdin}
	}
	if x.TTY {
		if name := e.Getenv("TERM"); name != "" {
			x.Env = append([]string{"TERM=" + name}, x.Env...)
		}
		if terminal {
			t, err := rawTerminal(e.Stdin)
			if err != nil {
				return 0, api.Errorf(api.CodeFailed, "", "failed to switch the terminal to raw mode: %v", err)
			}
			defer t.close()
			x.Rows = t.size.Rows
			x.Cols = t.size.Cols
			s.Resize = t.resized
		}
	}
	if !x.TTY { // with a TTY, control keys generate the signals
		passed, signals, stop := forwardSignals(ctx)
		defer stop()
		ctx = passed
		s.Signals = signals
	}
	return cl.Exec(ctx, ct, x, s)
}

// maxInterrupts is the number of SIGINT and SIGTERM signals after which the session is canceled.
const maxInterrupts = 3

// forwardSignals delivers signals to the returned channel instead of terminating this process.
func forwardSignals(parent context.Context) (context.Context, <-chan os.Signal, func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(parent))
	in := make(chan os.Signal, 8)
	out := make(chan os.Signal, 8)
	signal.Notify(in, syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2)
	if !signal.Ignored(syscall.SIGHUP) { // as under nohup
		signal.Notify(in, syscall.SIGHUP)
	}
	go func() {
		for ends := 0; ends < maxInterrupts; {
			select {
			case s := <-in:
				if s == syscall.SIGINT || s == syscall.SIGTERM {
					ends++
				}
				select {
				case out <- s:
				default: // the receiver is gone
				}
			case <-ctx.Done():
				return
			}
		}
		cancel()
	}()
	return ctx, out, func() { signal.Stop(in); cancel() }
}

// loginShell is bash, or else sh.
const loginShell = `$([ -x /bin/bash ] && echo /bin/bash -l || echo /bin/sh -l)`

func enterCommand() *cli.Command {
	return &cli.Command{
		Name: "enter", Aliases: []string{"shell"}, Usage: "open a shell in a container", ArgsUsage: "CT",
		Flags: []cli.Flag{&cli.StringFlag{
			Name: "user", Aliases: []string{"u"},
			Usage: "run the shell as `USER` (default: the application's user, or root)",
		}},
		Description: `The shell is bash if the container has it, and sh otherwise.

Example:
  vzcluster enter web`,
		Action: command.WithClient(1,
			1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				code, err := Run(ctx, e, cl, c.Args().First(),
					api.Exec{
						Args: []string{"/bin/sh", "-c", "exec " + loginShell}, TTY: e.IsTerminal(e.Stdin),
						User: c.String("user"),
					}, true)
				if err == nil && code != 0 {
					err = command.ExitCode(code)
				}
				return err
			}),
	}
}

func runScriptCommand() *cli.Command {
	return &cli.Command{
		Name: "runscript", Usage: "run a local shell script in a container", ArgsUsage: "CT FILE [ARG...]",
		Flags: []cli.Flag{&cli.StringFlag{
			Name: "user", Aliases: []string{"u"},
			Usage: "run the script as `USER` (default: the application's user, or root)",
		}},
		Description: `FILE is read on this machine (- for standard input) and run by /bin/sh in the container.

Example:
  vzcluster runscript web ./upgrade.sh --quick`,
		Action: command.WithClient(2,
			-1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				var script io.Reader = e.Stdin
				if name := c.Args().Get(1); name != "-" {
					f, err := os.Open(name)
					if err != nil {
						return api.Errorf(api.CodeUsage, "", "cannot read the script: %v", err)
					}
					defer f.Close()
					script = f
				}
				args := append([]string{"/bin/sh", "-s", "--"}, c.Args().Slice()[2:]...)
				ctx, signals, stop := forwardSignals(ctx)
				defer stop()
				code, err := cl.Exec(ctx, c.Args().First(), api.Exec{Args: args, User: c.String("user")},
					client.Streams{
						Stdin: script, Stdout: e.Stdout, Stderr: e.Stderr, Signals: signals,
					})
				if err == nil && code != 0 {
					err = command.ExitCode(code)
				}
				return err
			}),
	}
}
