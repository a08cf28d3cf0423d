package command

import (
	"context"
	"errors"
	"slices"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
)

// Builtins returns the commands that describe the program itself.
func Builtins() []*cli.Command {
	return []*cli.Command{completionCommand(), completeCommand(), docsCommand(), versionCommand()}
}

// Category joins lists of commands and puts them under one heading of the help.
func Category(name string, lists ...[]*cli.Command) []*cli.Command {
	all := slices.Concat(lists...)
	for _, c := range all {
		c.Category = name
	}
	return all
}

// App returns the application that runs commands in e.
func (e *Env) App(commands []*cli.Command) *cli.App {
	app := &cli.App{
		Name:  "vzcluster",
		Usage: "run and live-migrate system containers on a cluster of hosts",
		Description: `In the help of a command, CT is a container's name or its numeric ID (CTID). Flags may come before or after
the arguments. To try vzcluster on one machine, run 'vzcluster demo'. For the OpenVZ commands, run
'vzcluster vzctl --help'.`,
		Flags: []cli.Flag{
			&cli.StringFlag{
				Name: "host", Aliases: []string{"H"}, EnvVars: []string{"VZCLUSTER_HOST"},
				Usage: "connect to the agent at `ENDPOINT` (unix:///path or https://host:port)",
			},
			&cli.StringFlag{
				Name: "context", Usage: "use the login `CONTEXT`",
				DefaultText: "the current context, or else this host's agent",
			},
			&cli.StringFlag{
				Name: "project", EnvVars: []string{"VZCLUSTER_PROJECT"},
				Usage: "work only in the project `NAME` (default: " +
					"list all projects, and find and create in the project default)",
			},
			&cli.StringFlag{
				Name: "output", Aliases: []string{"o"}, Value: "table",
				Usage: "output `FORMAT`: table, wide, json, yaml or name",
			},
		},
		Commands:                  commands,
		Metadata:                  map[string]any{envKey: e},
		Reader:                    e.Stdin,
		Writer:                    e.Stdout,
		ErrWriter:                 e.Stderr,
		HideHelp:                  true, // Run prints the help
		HideVersion:               true,
		DisableSliceFlagSeparator: true,
		ExitErrHandler:            func(*cli.Context, error) {}, // Run handles errors
		OnUsageError:              OnUsageError,
		Before:                    checkFormat,
	}
	walk(app.Commands, func(c *cli.Command) {
		c.OnUsageError = OnUsageError
		c.HideHelp = true
	})
	return app
}

func walk(cs []*cli.Command, f func(*cli.Command)) {
	for _, c := range cs {
		f(c)
		walk(c.Subcommands, f)
	}
}

// Run executes the command line args, which starts with the program name. It prints any error and returns the exit
// code.
func (e *Env) Run(ctx context.Context, commands []*cli.Command, args []string) int {
	err := e.execute(ctx, e.App(commands), args)
	var exit cli.ExitCoder
	code := api.CodeOf(err).Exit()
	switch {
	case err == nil:
		return 0
	case errors.As(err, &exit):
		code = exit.ExitCode()
	case errors.Is(err, context.Canceled):
		return 128 + int(syscall.SIGINT)
	}
	if e.Hint != nil {
		err = e.Hint(err)
	}
	e.PrintError(err)
	return code
}

func (e *Env) execute(ctx context.Context, app *cli.App, args []string) error {
	p := newPermuter(app, args[1:])
	parsed := p.parse() == nil
	wantsHelp := p.help || p.command == nil
	if parsed && wantsHelp {
		return e.printHelp(p)
	}
	args, err := Permute(app, args)
	if err != nil {
		return err
	}
	e.advisor = Advisor{Commands: app.Commands, Has: p.accepts}
	return app.RunContext(ctx, args)
}
