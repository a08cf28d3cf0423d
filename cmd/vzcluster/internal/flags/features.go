package flags

import (
	"github.com/urfave/cli/v2"
)

func featureFlag() cli.Flag {
	return &cli.StringSliceFlag{
		Name:  "feature",
		Usage: "enable `FEATURE`: nesting, tun, fuse, dhcp-server or a device such as /dev/ttyUSB0; FEATURE=off disables it (repeatable)",
	}
}
