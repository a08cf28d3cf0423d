// Package daemon implements the commands that run on a host: the agent and its helper processes, setup, doctor,
// shutdown and upgrade. It connects the agent to the real adapters of package runtime.
//
// The one rule for callers: wire host adapters here and nowhere else.
package daemon

import (
	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/livecheck/probe"
)

// Commands returns the commands of this package in the order of the help. The setup command runs setupScript.
func Commands(setupScript string) []*cli.Command {
	return []*cli.Command{
		setupCommand(setupScript), agentCommand(), shutdownCommand(), upgradeCommand(), doctorCommand(),
		memoryGuardCommand(), procFSCommand(), tracerCommand(), probe.Command(),
	}
}
