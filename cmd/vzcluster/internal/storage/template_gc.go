package storage

import (
	"context"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func templateGCCommand() *cli.Command {
	return &cli.Command{
		Name: "gc", Usage: "delete unused copies of templates from hosts",
		Description: `A copy is kept if a container, a snapshot or the trash on its host depends on it, if a
container or template is being transferred to that host, or if it is the last copy. -o wide
also lists the copies that are kept.

Example:
  vzcluster template gc --older 24h --dry-run`,
		Flags: []cli.Flag{
			&cli.StringFlag{
				Name: "older", Value: "720h", Usage: "delete only copies that have been unused for `DURATION`",
			},
			&cli.BoolFlag{Name: "dry-run", Usage: "list the copies without deleting them"},
		},
		Action: command.WithClient(0, 0, collectTemplates),
	}
}

func collectTemplates(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	older, err := flags.Value(c, "older", cluster.ParseDuration)
	if err != nil {
		return err
	}
	res, err := cl.TemplateGC(ctx, api.CollectRequest{OlderMS: older.Milliseconds(), DryRun: c.Bool("dry-run")})
	if err != nil {
		return err
	}
	if err := e.Show(c, res, collectView(res, c.Bool("dry-run"), c.String("output") == "wide")); err != nil ||
		len(res.Failed) == 0 {
		return err
	}
	var failed []string
	for _, f := range res.Failed {
		failed = append(failed, f.Host+": "+f.Error)
	}
	return api.Errorf(api.CodeFailed, "retry when these hosts are up", "cleanup failed on %s",
		strings.Join(failed, "; "))
}

// collectView lists the deleted copies, and also the kept ones if all is set.
func collectView(res api.CollectResult, dry, all bool) view.View {
	v := view.View{Header: []string{"HOST", "TEMPLATE", "SIZE", "LAST USED", "RESULT"}}
	word := "deleted"
	if dry {
		word = "would be deleted"
	}
	var n, bytes int64
	for _, t := range res.Copies {
		what := word
		name := t.Name
		if name == "" {
			name = t.Digest
		}
		if t.Kept == "" {
			n = n + 1
			bytes = bytes + t.Bytes
			v.Names = append(v.Names, t.Host+"/"+name)
		} else if what = "kept: " + t.Kept; !all {
			continue
		}
		v.Rows = append(v.Rows, []string{t.Host, name, cluster.Bytes(t.Bytes), view.Time(t.Used), what})
	}
	total := view.View{
		Names: v.Names, Prose: fmt.Sprintf("%d of %d copies %s, about %s\n", n, len(res.Copies), word,
			cluster.Bytes(bytes)),
	}
	if len(v.Rows) == 0 {
		return total
	}
	return view.View{Names: v.Names, Parts: []view.View{v, total}}
}
