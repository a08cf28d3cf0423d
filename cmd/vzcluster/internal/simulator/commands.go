// Package simulator implements the simulate command, which runs the scheduler on CSV files without a cluster.
//
// The one rule for callers: output files are written only after the simulation has succeeded.
package simulator

import "github.com/urfave/cli/v2"

// Commands returns the commands of this package in the order of the help.
func Commands() []*cli.Command {
	return []*cli.Command{simulateCommand()}
}
