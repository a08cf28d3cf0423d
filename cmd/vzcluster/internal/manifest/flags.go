package manifest

import (
	"cmp"
	"fmt"
	"io"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// parseFlags parses options as a command line with the given flags and calls read.
func parseFlags[T any](flags []cli.Flag, options []string, read func(c *cli.Context) (T, error)) (out T, err error) {
	app := &cli.App{
		Name: "vzcluster apply", Flags: flags, HideHelp: true, HideVersion: true, DisableSliceFlagSeparator: true, Writer: io.Discard, ErrWriter: io.Discard,
		OnUsageError: command.OnUsageError, ExitErrHandler: func(*cli.Context, error) {},
		Action: func(c *cli.Context) (err error) {
			out, err = read(c)
			return err
		},
	}
	err = app.Run(append([]string{app.Name}, options...))
	return out, err
}

// toFlags converts a key to flags. The values of a non-repeatable flag are joined with commas.
func toFlags(key string, words []string) (options []string) {
	option := "--" + flagName(key) + "="
	if !isList(key) {
		return []string{option + strings.Join(words, ",")}
	}
	if len(words) == 0 && removalFlag(key, "") == "" {
		words = []string{emptyValue(key)}
	}
	return view.Strings(words, func(w string) string { return option + w })
}

// isList reports whether a key takes a list.
func isList(key string) bool {
	return slices.ContainsFunc(slices.Concat(flags.Create(), flags.Set()), func(f cli.Flag) bool {
		_, many := f.(*cli.StringSliceFlag)
		return many && f.Names()[0] == flagName(key)
	})
}

// diffKey returns the set flags that change a key from its current to its requested values.
func diffKey(key string, has, wanted []string) ([]string, error) {
	if removalFlag(key, "") == "" {
		b, err := parseKey(key, wanted)
		if err != nil {
			return nil, err
		}
		if a, err := parseKey(key, has); err == nil && satisfies(a, b) {
			return nil, nil
		}
		return toFlags(key, wanted), nil
	}
	var missing []string
	var meant []api.SetRequest
	for _, word := range wanted {
		m, err := parseKey(key, []string{word})
		if err != nil {
			return nil, err
		}
		if !slices.Equal(toFlags(key, []string{word}), []string{removalFlag(key, word)}) { // a removal such as tun=off adds nothing
			missing, meant = append(missing, word), append(meant, m)
		}
	}
	var options []string
	for _, word := range has {
		m, err := parseKey(key, []string{word})
		if i := slices.IndexFunc(meant, func(o api.SetRequest) bool { return err == nil && satisfies(m, o) }); i >= 0 {
			missing, meant = slices.Delete(missing, i, i+1), slices.Delete(meant, i, i+1)
			continue
		}
		options = append(options, removalFlag(key, word))
	}
	return append(options, toFlags(key, missing)...), nil
}

// parseKey returns the set request for a single key.
func parseKey(key string, words []string) (api.SetRequest, error) {
	one := slices.DeleteFunc(flags.Set(), func(f cli.Flag) bool { return f.Names()[0] != flagName(key) }) // parsing all flags takes milliseconds
	return parseFlags(one, toFlags(key, words), func(c *cli.Context) (api.SetRequest, error) {
		r, err := flags.SetRequest(c)
		if err == nil && r.Delta != (api.SizeDeltas{}) { // every apply would add it again
			err = fmt.Errorf("%s: give the size without + or -", key)
		}
		if err != nil || !flags.HasRules(c) {
			return r, err
		}
		rules, err := flags.ReadRules(c, cluster.Rules{})
		r.Rules = &rules
		return r, err
	})
}

// satisfies reports whether the current value meets the requested one.
func satisfies(has, wanted api.SetRequest) bool {
	if has.IP != nil && wanted.IP != nil {
		return addressesMatch(strings.Split(*has.IP, ","), strings.Split(*wanted.IP, ","))
	}
	if len(has.NICAdd) == 1 && len(wanted.NICAdd) == 1 {
		a, b := has.NICAdd[0], wanted.NICAdd[0]
		return a.Name == b.Name && a.Network == cmp.Or(b.Network, cluster.DefaultNetwork) && (len(b.Addresses) == 0 || addressesMatch(a.Addresses, b.Addresses))
	}
	return reflect.DeepEqual(has, wanted)
}

// addressesMatch reports whether the current addresses meet the request. "auto" accepts existing addresses.
func addressesMatch(has, wanted []string) bool {
	have, named := parseAddresses(has), parseAddresses(wanted)
	chosen := len(named) < len(wanted) && !slices.Contains(wanted, "none")
	for word, is := range map[string]func(netip.Addr) bool{"auto": netip.Addr.IsValid, "auto4": netip.Addr.Is4, "auto6": netip.Addr.Is6} {
		if slices.Contains(wanted, word) && !slices.ContainsFunc(have, is) {
			return false
		}
	}
	return !slices.ContainsFunc(named, func(a netip.Addr) bool { return !slices.Contains(have, a) }) && (chosen || len(have) == len(named))
}

// parseAddresses returns the values that are addresses and skips keywords.
func parseAddresses(words []string) (out []netip.Addr) {
	for _, w := range view.BareAddresses(words) {
		if a, err := netip.ParseAddr(w); err == nil {
			out = append(out, a)
		}
	}
	return out
}
