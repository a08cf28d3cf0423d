// Package flags defines the flags that several commands share and parses their values into API requests. The create
// and set flags also define the keys of a manifest.
//
// The one rule for callers: read values with Value or a Read function, which report a bad value as a usage error.
package flags

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

// ParseLabels reads k=v pairs.
func ParseLabels(pairs []string) (map[string]string, error) {
	if len(pairs) == 0 {
		return nil, nil
	}
	labels := map[string]string{}
	for _, p := range pairs {
		k, v, ok := strings.Cut(p, "=")
		if !ok || k == "" {
			return nil, fmt.Errorf("invalid label %q; use KEY=VALUE, for example tier=web", p)
		}
		labels[k] = v
	}
	return labels, nil
}

// ParseDuration reads 90s, 2m, 1h30m; plain numbers are seconds.
func ParseDuration(s string) (time.Duration, error) {
	if n, err := strconv.ParseUint(s, 10, 31); err == nil {
		return time.Duration(n) * time.Second, nil
	}
	if n, err := strconv.ParseUint(strings.TrimSuffix(s, "d"), 10, 16); err == nil {
		return time.Duration(n) * 24 * time.Hour, nil
	}
	d, err := time.ParseDuration(s)
	if err != nil || d < 0 {
		return 0, fmt.Errorf("invalid duration %q; use for example 30s, 1h or 7d", s)
	}
	return d, nil
}

// ParseDowntime parses a downtime. It requires a unit, because a bare number could mean seconds or milliseconds.
func ParseDowntime(s string) (time.Duration, error) {
	d, err := time.ParseDuration(s)
	if err != nil || d < time.Millisecond {
		return 0, fmt.Errorf("invalid downtime %q; use at least 1ms and include the unit, for example 300ms or 2s", s)
	}
	return d, nil
}

// Value parses the named flag. An invalid value is a usage error that names the flag.
func Value[T any](c *cli.Context, name string, parse func(string) (T, error)) (T, error) {
	v, err := parse(c.String(name))
	if err != nil {
		return v, command.Usagef(c, "--%s: %v", name, err)
	}
	return v, nil
}

// SizeChange parses a flag that takes a size, or a delta such as +5G or -1G. value is nil for a delta, and if the flag is
// not set.
func SizeChange(c *cli.Context, name string) (value *int64, delta int64, err error) {
	if !c.IsSet(name) {
		return nil, 0, nil
	}
	if value, delta, err = api.ParseSizeChange(c.String(name)); err != nil {
		return nil, 0, command.Usagef(c, "--%s: %v", name, err)
	}
	return value, delta, nil
}

// parseCount parses a non-negative integer.
func parseCount(s string) (int64, error) {
	n, err := strconv.ParseUint(s, 10, 62)
	if err != nil {
		return 0, fmt.Errorf("invalid number %q", s)
	}
	return int64(n), nil
}

// parseWeight reads a weight of CPU time.
func parseWeight(s string) (int64, error) {
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("invalid number %q", s)
	}
	if n <= 0 {
		return 0, fmt.Errorf("invalid weight %d; use a positive number (1024 is normal)", n)
	}
	return n, nil
}

// parseList maps "none" to an empty list. The cluster validates other values.
func parseList(s string) (string, error) {
	if s == "none" {
		return "", nil
	}
	if s == "" {
		return "", fmt.Errorf("empty list; use for example 0-3,8, or none")
	}
	return s, nil
}

// ParseSize parses a size such as 512M into bytes.
func ParseSize(s string) (int64, error) { return api.ParseSize(s) }

// ParseCPUs parses cores, such as 0.5, into millicores.
func ParseCPUs(s string) (int64, error) { return api.ParseCPUs(s) }

// Paths returns the values of a repeatable flag, cleaned with api.CleanPath.
func Paths(c *cli.Context, name string) (paths []string) {
	for _, p := range c.StringSlice(name) {
		paths = append(paths, api.CleanPath(p))
	}
	return paths
}
