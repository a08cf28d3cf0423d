// Package session implements the commands that connect local streams and files to a container: exec, enter,
// runscript, console, logs, cp and changes.
//
// The one rule for callers: these commands change the cluster only through the API client.
package session

import "github.com/urfave/cli/v2"

// Commands returns the commands of this package in the order of the help.
func Commands() []*cli.Command {
	return []*cli.Command{
		execCommand(), enterCommand(), runScriptCommand(), consoleCommand(), logsCommand(), cpCommand(),
		changesCommand(),
	}
}
