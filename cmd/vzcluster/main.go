// Command vzcluster is both the agent of a host and the command-line client of a cluster.
//
// This package only lists the commands; the packages below internal implement them. Data goes to standard output,
// progress and errors go to standard error, and the exit code identifies the kind of error (see api.Code.Exit).
package main

import (
	"context"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/admin"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/backup"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/container"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/importer"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/login"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/manifest"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/monitor"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/network"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/notify"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/operation"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/session"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/simulator"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/storage"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/support"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/vzctl"
)

// commands returns all commands, grouped into the categories of the help.
func commands() []*cli.Command {
	return slices.Concat(
		command.Category("CLUSTER", admin.Commands(), operation.Commands()),
		command.Category("CONTAINERS", container.Commands(), importer.Commands(), manifest.Commands()),
		command.Category("INSIDE CONTAINERS", session.Commands()),
		command.Category("MONITORING", monitor.Commands(), notify.Commands(), support.Commands(diagnoseMachine)),
		command.Category("NETWORKS", network.Commands()),
		command.Category("STORAGE", storage.Commands(), backup.Commands()),
		command.Category("THIS MACHINE", login.Commands(), hostCommands(), simulator.Commands(), command.Builtins()),
	)
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code := run(ctx, os.Args)
	stop()
	os.Exit(code)
}

func run(ctx context.Context, args []string) int {
	e := command.NewEnv(os.Stdin, os.Stdout, os.Stderr)
	e.Hint = addHint
	if tool, rest := openVZTool(args); tool != "" {
		return vzctl.Run(ctx, tool, rest, vzctlEnv(e))
	}
	return e.Run(ctx, commands(), args)
}
