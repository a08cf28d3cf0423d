// Package flags defines the flags that several commands share and parses their values into API requests. The create
// and set flags also define the keys of a manifest.
//
// The one rule for callers: read values with Value or a Read function, which report a bad value as a usage error.
package flags

import (
	"fmt"
	"math"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

// ParseSize is like cluster.ParseBytes, but rejects a bare number below 1 MiB, where the unit was probably forgotten.
func ParseSize(s string) (int64, error) {
	n, err := cluster.ParseBytes(s)
	if _, bare := strconv.ParseInt(s, 10, 64); err == nil && bare == nil && n > 0 && n < 1<<20 {
		return 0, fmt.Errorf("%s bytes is too small; did you mean %sM?", s, s)
	}
	return n, err
}

// ParseCPUs reads cores, with fractions, into thousandths of a core.
func ParseCPUs(s string) (int64, error) {
	f, err := parseDecimal(s)
	if err != nil || f > 1<<20 {
		return 0, fmt.Errorf("invalid number of cores %q; use for example 1 or 0.5", s)
	}
	return int64(math.Round(f * 1000)), nil
}

// parseDecimal parses a plain decimal number. It rejects other Go syntax such as 1e3, 0x10, inf and 1_0.
func parseDecimal(s string) (float64, error) {
	if strings.Trim(s, "0123456789.") != "" {
		return 0, strconv.ErrSyntax
	}
	return strconv.ParseFloat(s, 64)
}

// ParseIP checks the syntax of --ip. The cluster checks that the addresses are free and in a pool.
func ParseIP(s string) (string, error) {
	for word := range strings.SplitSeq(s, ",") {
		switch word {
		case "auto", "auto4", "auto6", "none":
			continue
		}
		if _, err := netip.ParseAddr(word); err == nil {
			continue
		}
		if _, err := netip.ParsePrefix(word); err != nil {
			return "", fmt.Errorf("invalid address %q; use auto, none or an address such as 10.0.0.7", word)
		}
	}
	return s, nil
}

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

// parseBinds parses DIR:PATH[:ro][:shared] values.
func parseBinds(words []string) (out []cluster.Mount, err error) {
	for _, w := range words {
		parts := strings.Split(w, ":")
		if len(parts) < 2 {
			return nil, fmt.Errorf("invalid mount %q; use DIR:PATH, for example /srv/data:/data:ro", w)
		}
		m := cluster.Mount{Source: parts[0], Path: parts[1]}
		for _, option := range parts[2:] {
			switch option {
			case "ro":
				m.ReadOnly = true
			case "shared":
				m.Shared = true
			default:
				return nil, fmt.Errorf("%s: unknown option %q; use ro or shared", w, option)
			}
		}
		if err := m.Check(); err != nil {
			return nil, err
		}
		out = append(out, m)
	}
	return out, nil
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

// ParseRate parses bits per second, such as 100mbit, or bytes per second in the syntax of ParseSize.
func ParseRate(s string) (cluster.BitRate, error) {
	text := strings.TrimSuffix(strings.ToLower(s), "/s")
	for unit, factor := range map[string]float64{"kbit": 1e3, "mbit": 1e6, "gbit": 1e9} {
		if number, ok := strings.CutSuffix(text, unit); ok {
			f, err := parseDecimal(number)
			if err != nil || f*factor > 1<<60 {
				return 0, fmt.Errorf("invalid rate %q; use for example 100mbit", s)
			}
			return cluster.BitRate(math.Round(f * factor)), nil
		}
	}
	n, err := ParseSize(text)
	if err != nil || n > 1<<57 {
		return 0, fmt.Errorf("invalid rate %q; use for example 100mbit, or 12M for bytes per second", s)
	}
	return cluster.BitRate(8 * n), nil
}

// ParseVolumes parses NAME:PATH[:ro] values. The cluster resolves the names.
func ParseVolumes(words []string) (out []cluster.Mount, err error) {
	for _, w := range words {
		name, rest, _ := strings.Cut(w, ":")
		inside, option, more := strings.Cut(rest, ":")
		if name == "" || strings.Contains(name, "/") || inside == "" || more && option != "ro" {
			return nil, fmt.Errorf("invalid volume mount %q; use NAME:PATH[:ro], for example data:/srv", w)
		}
		out = append(out, cluster.Mount{Volume: name, Path: inside, ReadOnly: more})
	}
	return out, nil
}
