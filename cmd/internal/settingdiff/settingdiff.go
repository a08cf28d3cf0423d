// Package settingdiff compares the settings that a container has with those that a file asks for, and finds the patch
// between them. Manifests and the Terraform provider share it, so both accept the same spellings of a value.
//
// The one rule for callers: pass the current value first. A request such as "auto" accepts an address, but not the
// reverse.
package settingdiff

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// Parser sets a setting in a patch from its words, as setting.Patch.Parse does.
type Parser func(p setting.Patch, s *setting.Setting, words []string) error

// Diff adds to changes, by key, the words of the patch that turns the current words of a setting into the wanted ones.
// It reports whether there is a difference.
func (parse Parser) Diff(
	s *setting.Setting, has, wanted []string, changes map[string][]string,
) (differs bool, err error) {
	if s.Remove == nil {
		b, err := parse.One(s, wanted)
		if err != nil {
			return false, err
		}
		if a, err := parse.One(s, has); err == nil && satisfies(a, b) {
			return false, nil
		}
		changes[s.Key] = wanted
		return true, nil
	}
	var missing []string
	var meant []setting.Patch
	for _, word := range wanted {
		m, err := parse.One(s, []string{word})
		if err != nil {
			return false, err
		}
		if key, removal := s.Remove(word); key != s.Key || removal != word { // a removal such as tun=off adds nothing
			missing = append(missing, word)
			meant = append(meant, m)
		}
	}
	for i := len(meant) - 1; i >= 0; i-- { // the cluster adds no automatic port beside another one for the same target
		others := slices.Concat(meant[:i], meant[i+1:])
		if slices.ContainsFunc(others, func(o setting.Patch) bool { return portMatches(o, meant[i]) }) {
			missing = slices.Delete(missing, i, i+1)
			meant = others
		}
	}
	for _, word := range has {
		m, err := parse.One(s, []string{word})
		if i := slices.IndexFunc(meant, func(o setting.Patch) bool { return err == nil && satisfies(m, o) }); i >= 0 {
			missing = slices.Delete(missing, i, i+1)
			meant = slices.Delete(meant, i, i+1)
			continue
		}
		key, removal := s.Remove(word)
		changes[key] = append(changes[key], removal)
		differs = true
	}
	if len(missing) > 0 {
		changes[s.Key] = append(changes[s.Key], missing...)
	}
	return differs || len(missing) > 0, nil
}

// One returns the patch for a single setting, which need not be in the table. It refuses a delta.
func (parse Parser) One(s *setting.Setting, words []string) (setting.Patch, error) {
	p := setting.Patch{}
	if err := parse(p, s, words); err != nil {
		return nil, fmt.Errorf("%s: %w", s.Name(), err)
	}
	if p[setting.DeltaKey] != nil { // every apply would add it again
		return nil, fmt.Errorf("%s: give the size without + or -", s.Name())
	}
	return p, nil
}

// All returns the patch for the words of several settings of the table, by key.
func (parse Parser) All(words map[string][]string) (setting.Patch, error) {
	all := setting.Patch{}
	for _, key := range slices.Sorted(maps.Keys(words)) {
		p, err := parse.One(setting.Find(key), words[key])
		if err != nil {
			return nil, err
		}
		maps.Copy(all, p)
	}
	return all, nil
}

// satisfies reports whether the current value meets the requested one.
func satisfies(has, wanted setting.Patch) bool {
	if ip, ok := wanted["ip"].(string); ok {
		return addressesMatch(strings.Split(setting.Get[string](has, "ip"), ","), strings.Split(ip, ","))
	}
	hasNICs := setting.Get[[]cluster.NIC](has, "nic")
	wantedNICs := setting.Get[[]cluster.NIC](wanted, "nic")
	if len(hasNICs) == 1 && len(wantedNICs) == 1 {
		return nicMatches(hasNICs[0], wantedNICs[0])
	}
	return portMatches(has, wanted) || reflect.DeepEqual(has, wanted)
}

// portMatches reports whether both patches publish one port, and the first meets the request of the second.
func portMatches(has, wanted setting.Patch) bool {
	hasPorts := setting.Get[[]cluster.PublishedPort](has, "publish")
	wantedPorts := setting.Get[[]cluster.PublishedPort](wanted, "publish")
	return len(hasPorts) == 1 && len(wantedPorts) == 1 && hasPorts[0].Satisfies(wantedPorts[0])
}

// nicMatches reports whether the current NIC meets the request.
func nicMatches(has, wanted cluster.NIC) bool {
	network := cmp.Or(wanted.Network, cluster.DefaultNetwork)
	if has.Name != wanted.Name || has.Network != network || has.MAC != wanted.MAC {
		return false
	}
	return len(wanted.Addresses) == 0 || addressesMatch(has.Addresses, wanted.Addresses)
}

// addressesMatch reports whether the current addresses meet the request. "auto" accepts existing addresses.
func addressesMatch(has, wanted []string) bool {
	if slices.Contains(has, cluster.DHCP) != slices.Contains(wanted, cluster.DHCP) {
		return false
	}
	wanted = slices.DeleteFunc(slices.Clone(wanted), func(word string) bool { return word == cluster.DHCP })
	have := parseAddresses(has)
	named := parseAddresses(wanted)
	chosen := len(named) < len(wanted) && !slices.Contains(wanted, "none")
	for word, is := range map[string]func(netip.Addr) bool{
		"auto": netip.Addr.IsValid, "auto4": netip.Addr.Is4, "auto6": netip.Addr.Is6,
	} {
		if slices.Contains(wanted, word) && !slices.ContainsFunc(have, is) {
			return false
		}
	}
	for _, a := range named {
		if !slices.Contains(have, a) {
			return false
		}
	}
	return chosen || len(have) == len(named)
}

// parseAddresses returns the values that are addresses and skips keywords.
func parseAddresses(words []string) (out []netip.Addr) {
	for _, w := range setting.BareAddresses(words) {
		if a, err := netip.ParseAddr(w); err == nil {
			out = append(out, a)
		}
	}
	return out
}
