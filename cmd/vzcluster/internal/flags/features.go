package flags

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"
)

func featureFlag() cli.Flag {
	return &cli.StringSliceFlag{
		Name:  "feature",
		Usage: "enable `FEATURE`: nesting, tun, fuse or a device such as /dev/ttyUSB0; FEATURE=off disables it (repeatable)",
	}
}

// parseFeatures parses values such as tun, tun=on and tun=off. The cluster validates the names.
func parseFeatures(words []string) (map[string]bool, error) {
	var out map[string]bool
	for _, word := range words {
		name, state, said := strings.Cut(word, "=")
		if said && state != "on" && state != "off" || name == "" {
			return nil, fmt.Errorf("invalid feature %q; use NAME, NAME=on or NAME=off", word)
		}
		if out == nil {
			out = map[string]bool{}
		}
		out[name] = state != "off"
	}
	return out, nil
}
