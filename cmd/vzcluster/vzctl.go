package main

import (
	"context"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/container"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/importer"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/session"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/vzctl"
)

// openVZTool returns the OpenVZ tool that the program name or the first argument selects, and the tool's arguments.
func openVZTool(args []string) (tool string, rest []string) {
	if tool = vzctl.Tool(args[0]); tool != "" {
		return tool, args[1:]
	}
	if len(args) > 1 && vzctl.Tool(args[1]) == args[1] {
		return args[1], args[2:]
	}
	return "", nil
}

func vzctlEnv(e *command.Env) vzctl.Env {
	return vzctl.Env{
		Stdin: e.Stdin, Stdout: e.Stdout, Stderr: e.Stderr, Version: command.Version().Version,
		Hash: flags.HashPassword,
		FitAdvice: func(text, help string) string {
			has := func(flag string) bool { return strings.Contains(help, "--"+flag) }
			return command.Advisor{Commands: commands(), Has: has}.Fit(text)
		},
		Import: func(
			ctx context.Context, cl *client.Client, source, config string, change func(*api.CreateRequest) error,
		) (api.Container, error) {
			return importer.Import(ctx, cl,
				importer.Options{Source: source, Config: config, Change: change, ExactAddresses: true})
		},
		Connect: func() (*client.Client, error) {
			cl, err := e.Contexts().Choose("", e.Getenv("VZCLUSTER_HOST"))
			if project := e.Getenv("VZCLUSTER_PROJECT"); err == nil && project != "" {
				cl.SelectProject(project)
			}
			return cl, err
		},
		Session: func(ctx context.Context, cl *client.Client, ct string, x api.Exec) (int, error) {
			return session.Run(ctx, e, cl, ct, x, false)
		},
		WaitBooted: func(ctx context.Context, cl *client.Client, ct string, wait time.Duration) error {
			return container.WaitBooted(ctx, e, cl, ct, wait)
		},
		Console: func(ctx context.Context, cl *client.Client, ct string) error {
			return session.Console(ctx, e, cl, ct)
		},
	}
}
