// Package operation implements the operation command, and follows migrations and plans for the commands that start
// them.
//
// The one rule for callers: a failed operation is not an error of Follow; check it with Err.
package operation

import "github.com/urfave/cli/v2"

// Commands returns the commands of this package in the order of the help.
func Commands() []*cli.Command {
	return []*cli.Command{operationCommand()}
}
