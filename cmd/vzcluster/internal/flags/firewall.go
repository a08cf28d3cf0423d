package flags

import (
	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

func firewallFlag() cli.Flag {
	return &cli.StringSliceFlag{
		Name:  "firewall",
		Usage: "set the firewall to these rules, in order; `RULE` is like \"allow tcp/80\" or \"deny out tcp/25 10.77.0.0/16\"; \"deny else\" drops unmatched traffic; none allows everything (repeatable)",
	}
}

// readFirewall parses --firewall. It returns nil if the flag is not set.
func readFirewall(c *cli.Context) (*cluster.Firewall, error) {
	if !c.IsSet("firewall") {
		return nil, nil
	}
	f, err := api.ParseFirewall(c.StringSlice("firewall"))
	if err != nil {
		return nil, command.Usagef(c, "--firewall: %v", err)
	}
	return f, nil
}
