package main

import (
	_ "embed"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/daemon"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/demo"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/lab"
)

//go:embed setup.sh
var setupScript string

// hostCommands returns the commands that need Linux.
func hostCommands() []*cli.Command {
	return slices.Concat(daemon.Commands(setupScript), lab.Commands(), demo.Commands())
}

func diagnoseMachine(c *cli.Context) (*api.Diagnostics, []error) { return daemon.Diagnose(c) }

func addHint(err error) error { return lab.AddHint(err, lab.Running) }
