package session

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func changesCommand() *cli.Command {
	return &cli.Command{
		Name: "changes", Usage: "list the files that a container has added, changed or deleted", ArgsUsage: "CT [PATH]",
		Description: `The host compares a copy of the container's root with its template. The container may be running,
suspended or stopped. Volumes and other mounts are not compared. In a path, \xNN stands for a space,
a backslash, or a byte that is not printable ASCII.

Examples:
  vzcluster changes web /etc
  vzcluster changes web --since before-upgrade`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "since", Usage: "compare with the snapshot `NAME` (default: the template)"},
			&cli.StringFlag{Name: "snapshot", Usage: "examine the snapshot `NAME` (default: the current files)"},
		},
		Action: command.WithClient(1, 2, listChanges),
	}
}

func listChanges(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	list, err := cl.Changes(ctx, c.Args().First(), c.Args().Get(1), c.String("since"), c.String("snapshot"))
	if err != nil {
		return err
	}
	v := view.View{Header: []string{"CHANGE", "MODE", "OWNER", "SIZE", "DIFFERS", "PATH"}}
	v.Optional = []string{"OWNER", "SIZE", "DIFFERS"}
	for _, f := range list.Files {
		owner := fmt.Sprintf("%d:%d", f.UID, f.GID)
		differs := cmp.Or(strings.Join(f.Differs, ","), "-")
		v.Rows = append(v.Rows, []string{f.Change, f.Mode, owner, fmt.Sprint(f.Size), differs, f.Path})
		v.Names = append(v.Names, f.Path)
	}
	if err := e.Show(c, list, v); err != nil {
		return err
	}
	for _, note := range list.Notes {
		e.Progressf("note: %s", note)
	}
	if list.Incomplete != "" {
		return api.Errorf(api.CodeFailed, "", "the list is incomplete: %s", list.Incomplete)
	}
	return nil
}
