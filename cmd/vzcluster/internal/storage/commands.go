// Package storage implements the template, volume, storage and orphan commands. Templates are built and verified on
// the local machine and then uploaded.
//
// The one rule for callers: these commands change the cluster only through the API client.
package storage

import "github.com/urfave/cli/v2"

// Commands returns the commands of this package in the order of the help.
func Commands() []*cli.Command {
	return []*cli.Command{templateCommand(), volumeCommand(), poolCommand(), orphanCommand()}
}
