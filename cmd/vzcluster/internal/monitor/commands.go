// Package monitor implements the read-only commands that show resource usage, processes and events.
//
// The one rule for callers: these commands never change the cluster.
package monitor

import "github.com/urfave/cli/v2"

// Commands returns the commands of this package in the order of the help.
func Commands() []*cli.Command {
	return []*cli.Command{
		statsCommand(), topCommand(), dfCommand(), usageCommand(), eventsCommand(), ubcCommand(), pidCommand(),
	}
}
