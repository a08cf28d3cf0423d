package storage

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func orphanCommand() *cli.Command {
	return &cli.Command{
		Name: "orphan", Usage: "list, adopt and delete data that no container or volume uses",
		Description: `A host keeps a private layer or volume as an orphan when the cluster has no record of it,
for example after the host was reinstalled or came from another cluster. It also keeps its old
copy of a container that failed over, by default for a day.

ORPHAN is an orphan's ID, or its former name or CTID if that is unique.`,
		Subcommands: []*cli.Command{
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list the orphans of all hosts",
				Action: command.WithClient(0, 0, listOrphans),
			},
			{
				Name: "adopt", Usage: "turn an orphan back into a container or volume", ArgsUsage: "ORPHAN",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "name", Usage: "use `NAME` instead of its former name"},
					&cli.IntFlag{Name: "id", Usage: "use `CTID` (default: its former CTID, if free)"},
					&cli.StringFlag{
						Name: "template", Usage: "the `TEMPLATE` of an orphan that has no ownership record",
					},
					&cli.StringSliceFlag{Name: "unbind", Usage: "omit the mount at `PATH` (repeatable)"},
					&cli.BoolFlag{
						Name: "discard-memory", Usage: "discard the saved memory of the container and its snapshots",
					},
				},
				Description: `A container is restored on the same host, stopped or suspended, with its settings,
snapshots, volumes and template.

Examples:
  vzcluster orphan adopt web
  vzcluster orphan adopt web --name web-old --discard-memory    # after a failover`,
				Action: command.WithClient(1, 1, adoptOrphan),
			},
			{
				Name: "rm", Aliases: []string{"remove"}, Usage: "delete orphans permanently", ArgsUsage: "ORPHAN...",
				Flags: []cli.Flag{
					&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"},
				},
				Description: `Example:
  vzcluster orphan rm web-3fa81c02`,
				Action: command.WithClient(1, -1, removeOrphans),
			},
		},
	}
}

// fetchOrphans returns the orphans of the hosts that answer, and warns about the other hosts.
func fetchOrphans(ctx context.Context, e *command.Env, cl *client.Client) ([]api.Orphan, error) {
	list, err := cl.Orphans(ctx)
	for _, f := range list.Failed {
		e.Progressf("failed to list the orphans of %s: %s", f.Host, f.Error)
	}
	return list.Orphans, err
}

func listOrphans(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	all, err := fetchOrphans(ctx, e, cl)
	if err != nil {
		return err
	}
	return e.Show(c, all, orphanView(all))
}

func adoptOrphan(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	all, err := fetchOrphans(ctx, e, cl)
	if err != nil {
		return err
	}
	o, err := findOrphan(all, c.Args().First())
	if err != nil {
		return err
	}
	adoption, err := cl.AdoptOrphan(ctx, o.Host, o.ID, cluster.AdoptOptions{
		Name: c.String("name"), ID: c.Int("id"), Template: c.String("template"),
		Unbind: flags.Paths(c, "unbind"), DiscardMemory: c.Bool("discard-memory"),
	})
	if err != nil {
		return err
	}
	for _, note := range adoption.Notes {
		e.Progressf("%s: %s", o.Name, note)
	}
	if adoption.Container == nil {
		v := adoption.Volumes[0]
		return e.Show(c, v, volumeView([]api.Volume{v}, nil))
	}
	for _, v := range adoption.Volumes {
		e.Progressf("%s: volume %s was adopted with it", o.Name, v.Name)
	}
	return e.ShowContainer(c, *adoption.Container)
}

func removeOrphans(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	all, err := fetchOrphans(ctx, e, cl)
	if err != nil {
		return err
	}
	var chosen []api.Orphan
	for _, word := range c.Args().Slice() {
		o, err := findOrphan(all, word)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(chosen, func(other api.Orphan) bool { return other.ID == o.ID }) {
			chosen = append(chosen, o)
		}
	}
	v := orphanView(chosen)
	if !c.Bool("yes") && e.IsTerminal(e.Stdin) {
		e.Preview(c, v)
	}
	if err := e.Confirm(c, "delete %s permanently?", view.Count(len(chosen), "orphan")); err != nil {
		return err
	}
	text := ""
	for _, o := range chosen {
		if err := cl.RemoveOrphan(ctx, o.Host, o.ID); err != nil {
			return err
		}
		text += "deleted " + o.ID + "\n"
	}
	return e.Show(c, chosen, view.View{Text: text, Names: v.Names})
}

// findOrphan returns the orphan that has an ID, or the only one that had a name or CTID.
func findOrphan(all []api.Orphan, word string) (api.Orphan, error) {
	var found []api.Orphan
	for _, o := range all {
		if o.ID == word {
			return o, nil
		}
		hadCTID := !o.IsVolume() && strconv.Itoa(o.Record.Container) == word
		if o.Name == word || o.Key() == word || hadCTID {
			found = append(found, o)
		}
	}
	switch len(found) {
	case 0:
		return api.Orphan{}, api.Errorf(api.CodeNotFound, "see 'vzcluster orphan ls'", "orphan %q not found", word)
	case 1:
		return found[0], nil
	}
	return api.Orphan{}, api.Errorf(api.CodeUsage, "use an ID", "%q matches several orphans: %s",
		word, strings.Join(orphanView(found).Names, ", "))
}

func orphanView(all []api.Orphan) view.View {
	v := view.View{
		Header: []string{
			"ID", "KIND", "NAME", "HOST", "SIZE", "EXPIRES", "REASON", "CTID", "SINCE", "CLUSTER", "PATH",
		},
		WideColumns: 4, Optional: []string{"NAME", "REASON"},
	}
	for _, o := range all {
		kind := "container"
		ctid := strconv.Itoa(o.Record.Container)
		if o.IsVolume() {
			kind = "volume"
			ctid = "-"
		}
		if o.Record.Incoming {
			kind += " (may be incomplete)"
		}
		expires := "never"
		if !o.Expires.IsZero() {
			expires = view.Time(o.Expires)
		}
		v.Names = append(v.Names, o.ID)
		v.Rows = append(v.Rows, []string{
			o.ID, kind, o.Key(), o.Host, cluster.Bytes(o.Bytes), expires, o.Reason, ctid, view.Time(o.Since),
			view.Dash(o.Record.Cluster), o.Path,
		})
	}
	return v
}
