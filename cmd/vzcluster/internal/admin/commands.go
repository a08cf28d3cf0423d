// Package admin implements the commands that manage the cluster as a whole: membership, hosts, settings, capacity
// and migration plans.
//
// The one rule for callers: these commands change the cluster only through the API client.
package admin

import "github.com/urfave/cli/v2"

// Commands returns the commands of this package in the order of the help.
func Commands() []*cli.Command {
	return []*cli.Command{
		initCommand(), joinCommand(), statusCommand(), hostCommand(), consolidateCommand(), rebalanceCommand(),
		maintainCommand(), planCommand(), settingsCommand(), capacityCommand(), whatIfCommand(), tokenCommand(),
		recoverCommand(), certCommand(), projectCommand(), userCommand(), oidcCommand(), whoAmICommand(),
	}
}
