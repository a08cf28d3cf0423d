// Package demo implements the demo command, which runs a scripted and verified tour of the product in a lab.
//
// The one rule for callers: the demo needs root and removes its lab unless --keep is given.
package demo

import "github.com/urfave/cli/v2"

// Commands returns the commands of this package in the order of the help.
func Commands() []*cli.Command {
	return []*cli.Command{demoCommand(), demoClientCommand()}
}
