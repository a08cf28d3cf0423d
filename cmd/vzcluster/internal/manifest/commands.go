// Package manifest implements apply, diff and export, which describe containers in YAML. A manifest key is parsed
// by the create or set flag of the same name, so both accept the same values.
//
// The one rule for callers: these commands change the cluster only through the API client.
package manifest

import "github.com/urfave/cli/v2"

// Commands returns the commands of this package in the order of the help.
func Commands() []*cli.Command {
	return []*cli.Command{applyCommand(), diffCommand(), exportCommand()}
}
