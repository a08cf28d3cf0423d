package api

import (
	"fmt"
	"math"
	"net/netip"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// This file parses the text form of settings, which flags, manifests and request bodies share.

// unmatched is the keyword for traffic that matches no rule.
const unmatched = "else"

// ParseSize is like cluster.ParseBytes, but rejects a bare number below 1 MiB, where the unit was probably forgotten.
func ParseSize(s string) (int64, error) {
	n, err := cluster.ParseBytes(s)
	if _, bare := strconv.ParseInt(s, 10, 64); err == nil && bare == nil && n > 0 && n < 1<<20 {
		return 0, fmt.Errorf("%s bytes is too small; did you mean %sM?", s, s)
	}
	return n, err
}

// ParseCPUs reads cores, such as 2, 0.5 or 500m, into thousandths of a core.
func ParseCPUs(s string) (int64, error) {
	number, milli := strings.CutSuffix(s, "m")
	f, err := parseDecimal(number)
	if milli {
		f /= 1000
	}
	if err != nil || f > 1<<20 {
		return 0, fmt.Errorf("invalid number of cores %q; use for example 1 or 0.5", s)
	}
	if f > 0 && f < 0.0005 { // it would be rounded to 0, which means unlimited
		return 0, fmt.Errorf("%s cores are too few; use at least 0.001", s)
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

// ParseIP checks the syntax of an address request. The cluster checks that the addresses are free and in a pool.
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

// CleanPath removes trailing and repeated slashes and "." from an absolute path. It leaves other paths and those with
// ".." unchanged, because a symbolic link can change their meaning.
func CleanPath(p string) string {
	if !path.IsAbs(p) || slices.Contains(strings.Split(p, "/"), "..") {
		return p
	}
	return path.Clean(p)
}

// ParseBinds parses DIR:PATH[:ro][:shared] values.
func ParseBinds(words []string) (out []cluster.Mount, err error) {
	for _, w := range words {
		parts := strings.Split(w, ":")
		if len(parts) < 2 {
			return nil, fmt.Errorf("invalid mount %q; use DIR:PATH, for example /srv/data:/data:ro", w)
		}
		m := cluster.Mount{Source: CleanPath(parts[0]), Path: CleanPath(parts[1])}
		for _, option := range parts[2:] {
			switch option {
			case "ro":
				m.ReadOnly = true
			case "rw":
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

// ParseVolumes parses NAME:PATH[:ro] values. The cluster resolves the names.
func ParseVolumes(words []string) (out []cluster.Mount, err error) {
	for _, w := range words {
		name, rest, _ := strings.Cut(w, ":")
		inside, option, more := strings.Cut(rest, ":")
		if name == "" || strings.Contains(name, "/") || inside == "" || more && option != "ro" && option != "rw" {
			return nil, fmt.Errorf("invalid volume mount %q; use NAME:PATH[:ro], for example data:/srv", w)
		}
		out = append(out, cluster.Mount{Volume: name, Path: CleanPath(inside), ReadOnly: option == "ro"})
	}
	return out, nil
}

// ParseFeatures parses values such as tun, tun=on and tun=off. The cluster validates the names.
func ParseFeatures(words []string) (map[string]bool, error) {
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

// ParseNIC reads NAME[,network=NETWORK][,ip=ADDR]...
func ParseNIC(text string) (cluster.NIC, error) {
	parts := strings.Split(text, ",")
	n := cluster.NIC{Name: parts[0]}
	for _, part := range parts[1:] {
		key, value, _ := strings.Cut(part, "=")
		switch key {
		case "network":
			n.Network = value
		case "ip":
			if _, err := ParseIP(value); err != nil {
				return n, err
			}
			n.Addresses = append(n.Addresses, value)
		default:
			return n, fmt.Errorf("unknown option %q; use network= or ip=, for example eth1,network=inner,ip=auto", part)
		}
	}
	return n, nil
}

// ParseFirewall reads ACTION [out] WHAT [CIDR], for each rule; none alone is no rule.
func ParseFirewall(rules []string) (*cluster.Firewall, error) {
	f := &cluster.Firewall{}
	if slices.Equal(rules, []string{"none"}) {
		return f, nil
	}
	for _, text := range rules {
		words := strings.Fields(text)
		out := len(words) > 1 && words[1] == "out"
		if out {
			words = slices.Delete(words, 1, 2)
		}
		if len(words) < 2 || len(words) > 3 || words[0] != cluster.Allow && words[0] != cluster.Deny {
			return nil, fmt.Errorf("invalid rule %q; use for example \"allow tcp/80\" or \"deny out tcp/25 10.77.0.0/16\"", text)
		}
		if words[1] == unmatched && len(words) == 2 {
			policy := &f.In
			if out {
				policy = &f.Out
			}
			*policy = strings.TrimPrefix(words[0], cluster.Allow) // an empty policy means allow
			continue
		}
		r, err := cluster.ParseFirewallRule(words[1])
		if err != nil {
			return nil, err
		}
		r.Action, r.Out, r.Peer = words[0], out, strings.Join(words[2:], "")
		f.Rules = append(f.Rules, r)
	}
	return f, f.Check()
}

// FormatFirewall returns the rules, in the syntax of ParseFirewall, that describe f.
func FormatFirewall(f *cluster.Firewall) (words []string) {
	if f.Empty() {
		return nil
	}
	for _, r := range f.Rules {
		word := r.Action + " "
		if r.Out {
			word += "out "
		}
		words = append(words, strings.TrimSpace(word+r.Match()+" "+r.Peer))
	}
	if f.In == cluster.Deny {
		words = append(words, "deny "+unmatched)
	}
	if f.Out == cluster.Deny {
		words = append(words, "deny out "+unmatched)
	}
	return words
}
