// Package flags defines the flags that several commands share and parses their values into API requests. The flags
// of a container's settings derive from package setting.
//
// The one rule for callers: read values with Value, Patch or Spec, which report a bad value as a usage error.
package flags

import (
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

// Value parses the named flag. An invalid value is a usage error that names the flag.
func Value[T any](c *cli.Context, name string, parse func(string) (T, error)) (T, error) {
	v, err := parse(c.String(name))
	if err != nil {
		return v, command.Usagef(c, "--%s: %v", name, err)
	}
	return v, nil
}

// SizeChange parses a flag that takes a size, or a delta such as +5G or -1G. value is nil for a delta, and if the flag
// is not set.
func SizeChange(c *cli.Context, name string) (value *int64, delta int64, err error) {
	if !c.IsSet(name) {
		return nil, 0, nil
	}
	parse := cluster.ParseSize
	if strings.HasSuffix(name, "ram") {
		parse = cluster.ParseMemory
	}
	if value, delta, err = setting.ParseSizeChange(c.String(name), parse); err != nil {
		return nil, 0, command.Usagef(c, "--%s: %v", name, err)
	}
	return value, delta, nil
}

// Paths returns the values of a repeatable flag, cleaned with setting.CleanPath.
func Paths(c *cli.Context, name string) (paths []string) {
	for _, p := range c.StringSlice(name) {
		paths = append(paths, setting.CleanPath(p))
	}
	return paths
}
