package flags

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// For returns the flags of settings. If create is set, they have the help and the defaults for a new container.
func For(create bool, settings ...*setting.Setting) (flags []cli.Flag) {
	for _, s := range settings {
		name := s.Flag()
		aliases := s.Flags[min(1, len(s.Flags)):]
		help := s.Help
		value := ""
		if create {
			help = cmp.Or(s.NewHelp, help)
			value = s.Default
		}
		switch zero := s.Get(&cluster.Spec{}); {
		case s.Kind.List:
			flags = append(flags, &cli.StringSliceFlag{Name: name, Aliases: aliases, Usage: help, KeepSpace: true})
		case zero == false:
			flags = append(flags, &cli.BoolFlag{Name: name, Aliases: aliases, Usage: help})
		case zero == 0:
			flags = append(flags, &cli.IntFlag{Name: name, Aliases: aliases, Usage: help})
		default:
			flags = append(flags, &cli.StringFlag{Name: name, Aliases: aliases, Usage: help, Value: value})
		}
	}
	return flags
}

// Set returns the flags of the command set.
func Set() []cli.Flag {
	return append(append(For(false, setting.Where((*setting.Setting).ForSet)...), Provision()...), envFileFlag())
}

// Patch returns the patch that the flags of the given settings make.
func Patch(c *cli.Context, settings ...*setting.Setting) (setting.Patch, error) {
	p := setting.Patch{}
	for _, s := range settings {
		words := []string{c.String(s.Flag())}
		isSet := c.IsSet(s.Flag())
		if s.Kind.List {
			words = c.StringSlice(s.Flag())
		}
		if s.Key == "env" && c.IsSet("env-file") {
			fromFiles, err := readEnvFiles(c)
			if err != nil {
				return nil, err
			}
			words = append(fromFiles, words...)
			isSet = true
		}
		if isSet {
			if err := Parse(p, s, words); err != nil {
				return nil, command.Usagef(c, "--%s: %v", s.Flag(), err)
			}
		}
	}
	return p, nil
}

// Parse adds the words of a flag or of a manifest's key to a patch.
func Parse(p setting.Patch, s *setting.Setting, words []string) (err error) {
	if s.Kind.List && !s.Kind.Verbatim {
		words = view.Strings(words, strings.TrimSpace)
	}
	if s.Key == "env" {
		if words, err = withValues(words); err != nil || len(words) == 0 {
			return err
		}
	}
	return p.Parse(s, words...)
}

// Spec returns base with the flags of the given settings applied, for a new container.
func Spec(c *cli.Context, base cluster.Spec, settings ...*setting.Setting) (cluster.Spec, error) {
	p, err := Patch(c, settings...)
	switch {
	case err != nil:
		return base, err
	case p[setting.DeltaKey] != nil:
		return base, command.Usagef(c,
			"a new container has no size to add to or subtract from; give sizes without + or -")
	case p["rpo"] != nil && p["ha"] != true:
		return base, command.Usagef(c, "--rpo applies only to a highly available container; add --ha")
	}
	if base, err = p.Apply(base); err != nil {
		return base, command.Usagef(c, "%v", err)
	}
	return base, nil
}

// CheckNames refuses a patch for an existing container that has an empty name or hostname.
func CheckNames(p setting.Patch) error {
	for _, key := range []string{"hostname", "name"} {
		if p[key] == "" {
			return fmt.Errorf("%s must not be empty", key)
		}
	}
	return nil
}

// EmptyIfNone maps the word "none" to "".
func EmptyIfNone(s string) string {
	if s == "none" {
		return ""
	}
	return s
}
