// Package container implements the commands that create, change, migrate and destroy containers.
//
// The one rule for callers: these commands change the cluster only through the API client.
package container

import "github.com/urfave/cli/v2"

// Commands returns the commands of this package in the order of the help.
func Commands() []*cli.Command {
	return []*cli.Command{
		createCommand(), runCommand(), placeCommand(), startCommand(), stopCommand(), restartCommand(),
		destroyCommand(), lsCommand(), showCommand(), setCommand(), renameCommand(),
		labelCommand(), migrateCommand(), failoverCommand(), suspendCommand(), resumeCommand(), sleepCommand(),
		snapshotCommand(),
		cloneCommand(),
		reinstallCommand(), trashCommand(), undeleteCommand(), mountCommand(), umountCommand(),
		scriptCommand(),
	}
}
