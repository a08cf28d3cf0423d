package monitor

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func dfCommand() *cli.Command {
	return &cli.Command{
		Name: "df", Usage: "show the disk usage of containers", ArgsUsage: "[CT]",
		Description: `LAYER is the data that the container has written, which counts against its limit. SNAPSHOTS
is the additional space that its snapshots use. VOLUMES counts the volumes that migrate with
it. Templates are shared between containers and are not counted. CACHED lists the copies that
migrations have left on other hosts. They give way when their space is needed.`,
		Action: command.WithClient(0,
			1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				all, err := cl.Disk(ctx, c.Args().First())
				if err != nil {
					return err
				}
				for _, d := range all {
					if d.Unknown != "" {
						e.Progressf("warning: the disk usage of %s is unknown: %s", d.Name, d.Unknown)
					}
				}
				return e.Show(c, all, diskView(all))
			}),
	}
}

func diskView(all []api.Disk) view.View {
	v := view.View{
		Header: []string{
			"ID", "NAME", "HOST", "LIMIT", "LAYER", "USE", "FILES", "SNAPSHOTS", "MEMORY", "VOLUMES", "TOTAL",
		}, Optional: []string{"FILES", "MEMORY", "HOST", "VOLUMES", "SNAPSHOTS"},
	}
	for _, d := range all {
		use := "-"
		if d.Limit > 0 {
			use = fmt.Sprintf("%d%%", (100*d.Layer+d.Limit-1)/d.Limit)
		}
		v.Names = append(v.Names, cluster.Qualify(d.Project, d.Name))
		amounts := []string{
			cluster.Bytes(d.Layer), use, strconv.FormatInt(d.Files, 10), view.Size(d.Snapshots), view.Size(d.Memory),
			view.Size(d.Volumes), cluster.Bytes(d.Total),
		}
		if d.Unknown != "" {
			amounts = slices.Repeat([]string{"?"}, len(amounts))
		}
		v.Rows = append(v.Rows, append([]string{strconv.Itoa(d.ID), d.Name, d.Host, view.Size(d.Limit)}, amounts...))
	}
	if slices.ContainsFunc(all, func(d api.Disk) bool { return len(d.Cached) > 0 }) {
		v.Header = append(v.Header, "CACHED")
		for i, d := range all {
			v.Rows[i] = append(v.Rows[i], describeCached(d.Cached))
		}
	}
	return v.WithStorage(view.Strings(all, func(d api.Disk) string { return d.Storage })).WithProjects()
}

func describeCached(byHost map[string]int64) string {
	var parts []string
	for _, host := range slices.Sorted(maps.Keys(byHost)) {
		parts = append(parts, cluster.Bytes(byHost[host])+" on "+host)
	}
	return cmp.Or(strings.Join(parts, ", "), "-")
}
