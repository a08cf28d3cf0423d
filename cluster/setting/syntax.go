package setting

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// unmatched is the keyword for traffic that matches no rule.
const unmatched = "else"

// ParseIP checks the syntax of an address request. The cluster checks that the addresses are free and in a pool.
func ParseIP(s string) (string, error) {
	for word := range strings.SplitSeq(s, ",") {
		switch word {
		case "auto", "auto4", "auto6", cluster.DHCP, "none":
			continue
		}
		if _, err := netip.ParseAddr(word); err == nil {
			continue
		}
		if _, err := netip.ParsePrefix(word); err != nil {
			return "", fmt.Errorf("invalid address %q; use auto, dhcp, none or an address such as 10.0.0.7", word)
		}
	}
	return s, nil
}

// parseSource checks the syntax of an allowed source, and returns the form that the cluster stores.
func parseSource(word string) (string, error) {
	a, err := cluster.ParseAllowedSource(word)
	return a.String(), err
}

// CleanPath removes trailing and repeated slashes and "." from an absolute path. It leaves other paths and those with
// ".." unchanged, because a symbolic link can change their meaning.
func CleanPath(p string) string {
	if !path.IsAbs(p) || slices.Contains(strings.Split(p, "/"), "..") {
		return p
	}
	return path.Clean(p)
}

// parseBinds parses DIR:PATH[:ro][:shared] values.
func parseBinds(words []string) (out []cluster.Mount, err error) {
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
		validName := name != "" && !strings.Contains(name, "/")
		validOption := !more || option == "ro" || option == "rw"
		if !validName || inside == "" || !validOption {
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
		validState := !said || state == "on" || state == "off"
		if name == "" || !validState {
			return nil, fmt.Errorf("invalid feature %q; use NAME, NAME=on or NAME=off", word)
		}
		if out == nil {
			out = map[string]bool{}
		}
		out[name] = state != "off"
	}
	return out, nil
}

// ParseNIC reads NAME[,network=NETWORK][,mac=MAC][,ip=ADDR]...
func ParseNIC(text string) (cluster.NIC, error) {
	parts := strings.Split(text, ",")
	n := cluster.NIC{Name: parts[0]}
	for _, part := range parts[1:] {
		key, value, _ := strings.Cut(part, "=")
		switch key {
		case "network":
			n.Network = value
		case "mac":
			var err error
			if n.MAC, err = cluster.ParseMAC(value); err != nil {
				return n, err
			}
		case "ip":
			if _, err := ParseIP(value); err != nil {
				return n, err
			}
			n.Addresses = append(n.Addresses, value)
		default:
			return n, fmt.Errorf("unknown option %q; use network=, mac= or ip=, for example eth1,network=inner,ip=auto",
				part)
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
		validLength := len(words) == 2 || len(words) == 3
		if !validLength || !slices.Contains([]string{cluster.Allow, cluster.Deny}, words[0]) {
			return nil, fmt.Errorf(
				"invalid rule %q; use for example \"allow tcp/80\" or \"deny out tcp/25 10.77.0.0/16\"", text,
			)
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
		r.Action = words[0]
		r.Out = out
		r.Peer = PeerPrefix(strings.Join(words[2:], ""))
		f.Rules = append(f.Rules, r)
	}
	return f, f.Check()
}

// PeerPrefix returns a single address in CIDR notation, and any other text unchanged.
func PeerPrefix(text string) string {
	if a, err := netip.ParseAddr(text); err == nil && a.Zone() == "" {
		return netip.PrefixFrom(a, a.BitLen()).String()
	}
	return text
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

func checkCount(n int64) error {
	if n < 0 {
		return fmt.Errorf("invalid number \"%d\"", n)
	}
	return nil
}

func checkWeight(n int64) error {
	if n <= 0 {
		return fmt.Errorf("invalid weight %d; use a positive number (1024 is normal)", n)
	}
	return nil
}

func parseBool(word string) (bool, error) {
	on, err := strconv.ParseBool(word)
	if err != nil {
		return false, fmt.Errorf("invalid value %q; use true or false", word)
	}
	return on, nil
}

// parseRanges maps "none" to an empty list of CPUs or nodes. The cluster validates other values.
func parseRanges(word string) (string, error) {
	switch word {
	case "":
		return "", errors.New("empty list; use for example 0-3,8, or none")
	case "none":
		return "", nil
	}
	return word, nil
}

func parseRPO(word string) (time.Duration, error) {
	rpo, err := cluster.ParseDuration(word)
	if err != nil {
		return rpo, err
	}
	if rpo < cluster.MinRPO || rpo > cluster.MaxRPO {
		return rpo, fmt.Errorf("invalid RPO %s; use a value from 1s to 24h", rpo)
	}
	return rpo, nil
}

func parseMaxDowntime(word string) (time.Duration, error) {
	if word == "none" || word == "" {
		return 0, nil
	}
	return cluster.ParseDowntime(word)
}

func formatMaxDowntime(d time.Duration) string {
	if d == 0 {
		return "none"
	}
	return fmt.Sprintf("%dms", d.Milliseconds())
}

// parseOrNever parses a duration, where never is 0.
func parseOrNever(word string) (time.Duration, error) {
	if word == "never" {
		return 0, nil
	}
	d, err := cluster.ParseDuration(word)
	if d > 0 {
		d = max(d, time.Millisecond) // it must not be rounded to never
	}
	return d, err
}

// parseWakeOn checks the ports that wake a container. A word may have several, with commas. A bare port means TCP.
func parseWakeOn(words []string) ([]string, error) {
	all := []string{} // null would mean no change
	for word := range strings.SplitSeq(strings.ToLower(strings.Join(words, ",")), ",") {
		if word == "all" || word == "" {
			continue
		}
		if '0' <= word[0] && word[0] <= '9' && !strings.Contains(word, "/") {
			word = "tcp/" + word
		}
		if _, err := cluster.ParseWakePorts(word); err != nil {
			return nil, err
		}
		all = append(all, word)
	}
	return all, nil
}

func formatWakeOn(ports []string) []string {
	if len(ports) == 0 {
		return []string{"all"}
	}
	return slices.Clone(ports)
}

func formatOrNever(d time.Duration) string {
	if d == 0 {
		return "never"
	}
	return d.String()
}

// parseAddresses checks the addresses to add or to remove.
func parseAddresses(words []string) ([]string, error) {
	for _, word := range words {
		if _, err := ParseIP(word); err != nil || word == "none" || word == cluster.DHCP {
			return nil, fmt.Errorf("invalid address %q; use for example 10.0.0.7", word)
		}
	}
	return words, nil
}

// BareAddresses returns addresses without their prefix lengths, or "none".
func BareAddresses(addresses []string) []string {
	if len(addresses) == 0 {
		return []string{"none"}
	}
	return mapped(addresses, func(a string) string { return before(a, "/") })
}

func formatIP(addresses string) string {
	return strings.Join(BareAddresses(splitIP(addresses)), ",")
}

func splitIP(addresses string) []string {
	return strings.Fields(strings.ReplaceAll(addresses, ",", " "))
}

func formatNIC(n cluster.NIC) string {
	text := n.Name + ",network=" + cmp.Or(n.Network, cluster.DefaultNetwork)
	if cluster.ChosenMAC(n.MAC) != "" {
		text += ",mac=" + n.MAC
	}
	return text + ",ip=" + strings.Join(BareAddresses(n.AddressRequest()), ",ip=")
}

// before returns the text up to the first sep, or all of it.
func before(text, sep string) string {
	text, _, _ = strings.Cut(text, sep)
	return text
}

func cleanPaths(paths []string) ([]string, error) { return mapped(paths, CleanPath), nil }
