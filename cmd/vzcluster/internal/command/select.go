package command

import (
	"context"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
)

// SelectorFlags returns the flags that select containers instead of naming them.
func SelectorFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{
			Name: "selector", Aliases: []string{"l"},
			Usage: "select containers by label, as `KEY[=VALUE]`; if repeated, all must match",
		},
		&cli.BoolFlag{Name: "all", Usage: "select all containers"},
	}
}

func HasSelector(c *cli.Context) bool { return c.IsSet("selector") || c.Bool("all") }

// SelectArgs returns the containers that the arguments name or the selector flags match.
func SelectArgs(ctx context.Context, c *cli.Context, cl *client.Client) ([]string, error) {
	return Select(ctx, c, cl, c.Args().Slice())
}

func Select(ctx context.Context, c *cli.Context, cl *client.Client, names []string) ([]string, error) {
	labels := c.StringSlice("selector")
	selects := len(labels) > 0 || c.Bool("all")
	switch {
	case len(names) > 0 && selects:
		return nil, Usagef(c, "container names cannot be combined with --selector or --all")
	case len(names) == 0 && !selects:
		return nil, Usagef(c, "no container given; name one or use --selector or --all")
	case len(names) == 1:
		return names, nil
	}
	cs, err := cl.Containers(ctx)
	if err != nil {
		return nil, err
	}
	if len(names) > 0 {
		_, err = Pick(cl, cs, names)
		return names, err
	}
	for _, ct := range cs {
		if MatchLabels(ct, labels) {
			names = append(names, cl.NameOf(ct.Project, ct.Name))
		}
	}
	if len(names) == 0 {
		return nil, api.Errorf(api.CodeNotFound, "see 'vzcluster ls'", "no containers match the selection")
	}
	return names, nil
}

func MatchLabels(ct api.Container, labels []string) bool {
	for _, l := range labels {
		k, v, valued := strings.Cut(l, "=")
		got, ok := ct.Labels[k]
		differs := valued && got != v
		if !ok || differs {
			return false
		}
	}
	return true
}

// Pick returns the containers in cs with the given names or CTIDs. It fails if one is missing.
func Pick(cl *client.Client, cs []api.Container, names []string) ([]api.Container, error) {
	known := map[string]bool{}
	var picked []api.Container
	for _, c := range cs {
		refs := cl.Refs(c.ID, c.Project, c.Name)
		for _, ref := range refs {
			known[ref] = true
		}
		if slices.ContainsFunc(refs, func(ref string) bool { return slices.Contains(names, ref) }) {
			picked = append(picked, c)
		}
	}
	missing := slices.DeleteFunc(slices.Clone(names), func(n string) bool { return known[n] })
	if len(missing) > 0 {
		return nil, api.Errorf(api.CodeNotFound, "see 'vzcluster ls'", "container %s not found",
			strings.Join(missing, ", "))
	}
	return picked, nil
}

// FindHost returns the named host, or an error with api.CodeNotFound.
func FindHost(ctx context.Context, cl *client.Client, name string) (api.Host, error) {
	hs, err := cl.Hosts(ctx)
	if err != nil {
		return api.Host{}, err
	}
	for _, h := range hs {
		if h.Name == name {
			return h, nil
		}
	}
	return api.Host{}, api.Errorf(api.CodeNotFound, "see 'vzcluster host ls'", "host %q not found", name)
}
