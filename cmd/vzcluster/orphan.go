package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

func orphanCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "orphan", Usage: "list, adopt and delete data that no container or volume uses",
		Description: `A host keeps a private layer or volume as an orphan when the cluster has no record of it,
for example after the host was reinstalled or came from another cluster.

ORPHAN is an orphan's ID, or its former name or CTID if that is unique.`,
		Subcommands: []*cli.Command{
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list the orphans of all hosts",
				Action: e.with(0, 0, e.listOrphans),
			},
			{
				Name: "adopt", Usage: "turn an orphan back into a container or volume", ArgsUsage: "ORPHAN",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "name", Usage: "use `NAME` instead of its former name"},
					&cli.IntFlag{Name: "id", Usage: "use `CTID` (default: its former CTID, if free)"},
					&cli.StringFlag{Name: "template", Usage: "the `TEMPLATE` of an orphan that has no ownership record"},
					&cli.StringSliceFlag{Name: "unbind", Usage: "omit the mount at `PATH` (repeatable)"},
					&cli.BoolFlag{Name: "discard-memory", Usage: "discard the saved memory of the container and its snapshots"},
				},
				Description: `A container is restored on the same host, stopped or suspended, with its settings,
snapshots, volumes and template.

Example:
  vzcluster orphan adopt web`,
				Action: e.with(1, 1, e.adoptOrphan),
			},
			{
				Name: "rm", Aliases: []string{"remove"}, Usage: "delete orphans permanently", ArgsUsage: "ORPHAN...",
				Flags: []cli.Flag{&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"}},
				Description: `Example:
  vzcluster orphan rm web-3fa81c02`,
				Action: e.with(1, -1, e.removeOrphans),
			},
		},
	}
}

// orphans returns the orphans of the hosts that answer, and warns about the other hosts.
func (e *env) orphans(ctx context.Context, cl *client.Client) ([]api.Orphan, error) {
	list, err := cl.Orphans(ctx)
	for _, f := range list.Failed {
		e.progress("failed to list the orphans of %s: %s", f.Host, f.Error)
	}
	return list.Orphans, err
}

func (e *env) listOrphans(ctx context.Context, c *cli.Context, cl *client.Client) error {
	all, err := e.orphans(ctx, cl)
	if err != nil {
		return err
	}
	return e.show(c, all, orphanView(all))
}

func (e *env) adoptOrphan(ctx context.Context, c *cli.Context, cl *client.Client) error {
	all, err := e.orphans(ctx, cl)
	if err != nil {
		return err
	}
	o, err := findOrphan(all, c.Args().First())
	if err != nil {
		return err
	}
	adoption, err := cl.AdoptOrphan(ctx, o.Host, o.ID, cluster.AdoptOptions{
		Name: c.String("name"), ID: c.Int("id"), Template: c.String("template"),
		Unbind: c.StringSlice("unbind"), DiscardMemory: c.Bool("discard-memory"),
	})
	if err != nil {
		return err
	}
	for _, note := range adoption.Notes {
		e.progress("%s: %s", o.Name, note)
	}
	if adoption.Container == nil {
		v := adoption.Volumes[0]
		return e.show(c, v, volumeView([]api.Volume{v}, nil))
	}
	for _, v := range adoption.Volumes {
		e.progress("%s: volume %s was adopted with it", o.Name, v.Name)
	}
	return e.showContainer(c, *adoption.Container)
}

func (e *env) removeOrphans(ctx context.Context, c *cli.Context, cl *client.Client) error {
	all, err := e.orphans(ctx, cl)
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
	if err := e.sure(c, "%sdelete %s permanently?", v.table(), number(len(chosen), "orphan")); err != nil {
		return err
	}
	text := ""
	for _, o := range chosen {
		if err := cl.RemoveOrphan(ctx, o.Host, o.ID); err != nil {
			return err
		}
		text += "deleted " + o.ID + "\n"
	}
	return e.show(c, chosen, view{text: text, names: v.names})
}

// findOrphan returns the orphan that has an ID, or the only one that had a name or CTID.
func findOrphan(all []api.Orphan, word string) (api.Orphan, error) {
	var found []api.Orphan
	for _, o := range all {
		if o.ID == word {
			return o, nil
		}
		if o.Name == word || !o.IsVolume() && strconv.Itoa(o.Record.Container) == word {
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
		word, strings.Join(orphanView(found).names, ", "))
}

func orphanView(all []api.Orphan) view {
	v := view{head: []string{"ID", "KIND", "NAME", "CTID", "HOST", "SIZE", "SINCE", "REASON", "CLUSTER", "PATH"}, wide: 2}
	for _, o := range all {
		kind, ctid := "container", strconv.Itoa(o.Record.Container)
		if o.IsVolume() {
			kind, ctid = "volume", "-"
		}
		if o.Record.Incoming {
			kind += " (may be incomplete)"
		}
		v.names = append(v.names, o.ID)
		v.rows = append(v.rows, []string{
			o.ID, kind, o.Name, ctid, o.Host, cluster.Bytes(o.Bytes), moment(o.Since), o.Reason, dash(o.Record.Cluster), o.Path,
		})
	}
	return v
}

// orphanLine returns the line of the status that mentions orphans, or "" if there are none.
func orphanLine(hosts []api.Host) string {
	var parts []string
	for _, h := range hosts {
		if h.Orphans > 0 {
			parts = append(parts, number(h.Orphans, "orphan")+" on "+h.Name)
		}
	}
	if len(parts) == 0 {
		return ""
	}
	return strings.Join(parts, ", ") + ": data that no container or volume uses; see 'vzcluster orphan ls'\n"
}

// orphanFinding returns the doctor's warning about a host's orphans. A user who may not list them gets none.
func orphanFinding(ids []string, err error) []api.Finding {
	if err != nil || len(ids) == 0 {
		return nil
	}
	return []api.Finding{{
		Name: "orphans", Warning: true, Found: fmt.Sprintf("%d: %s", len(ids), strings.Join(ids, ", ")),
		Costs:  "disk space for data that no container or volume uses",
		Remedy: "list them with 'vzcluster orphan ls', then use 'orphan adopt' or 'orphan rm'",
	}}
}
