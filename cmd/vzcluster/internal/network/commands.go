// Package network implements the network, firewall and capture commands.
//
// The one rule for callers: these commands change the cluster only through the API client.
package network

import "github.com/urfave/cli/v2"

// Commands returns the commands of this package in the order of the help.
func Commands() []*cli.Command {
	return []*cli.Command{networkCommand(), firewallCommand(), captureCommand()}
}
