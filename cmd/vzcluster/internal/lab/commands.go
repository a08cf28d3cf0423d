// Package lab implements the lab command, which runs a test cluster on the local machine.
//
// The one rule for callers: pass errors through AddHint to point users at a running lab.
package lab

import "github.com/urfave/cli/v2"

// Commands returns the commands of this package in the order of the help.
func Commands() []*cli.Command {
	return []*cli.Command{labCommand(), labInitCommand()}
}
