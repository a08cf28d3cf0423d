package container

import (
	"cmp"
	"context"
	"fmt"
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

func trashCommand() *cli.Command {
	return &cli.Command{
		Name: "trash", Usage: "list, restore and delete destroyed containers",
		Subcommands: []*cli.Command{
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list destroyed containers",
				Action: command.WithClient(0,
					0, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
						cs, err := cl.Trash(ctx)
						if err != nil {
							return err
						}
						return e.Show(c, cs, trashView(cs))
					}),
			},
			restoreSubcommand("restore"),
			{
				Name: "empty", Usage: "permanently delete all or some containers in the trash", ArgsUsage: "[CTID...]",
				Flags: []cli.Flag{
					&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"},
					flags.Timeout(),
				},
				Description: `Example:
  vzcluster trash empty -y 105`,
				Action: command.WithClient(0, -1, emptyTrash),
			},
		},
	}
}

func undeleteCommand() *cli.Command { return restoreSubcommand("undelete") }

func restoreSubcommand(name string) *cli.Command {
	return &cli.Command{
		Name: name, Usage: "restore a destroyed container from the trash", ArgsUsage: "CT",
		Flags: []cli.Flag{&cli.StringFlag{Name: "name", Usage: "restore it as `NAME` if its name is now in use"}},
		Description: `The container is restored as stopped, or as suspended if it was suspended before.

Example:
  vzcluster trash restore web`,
		Action: command.WithClient(1,
			1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				ct, err := cl.Restore(ctx, c.Args().First(), api.RestoreRequest{Name: c.String("name")})
				if err != nil && strings.HasSuffix(err.Error(), "choose another name") {
					return fmt.Errorf("%w with --name", err)
				} else if err != nil {
					return err
				}
				return e.ShowContainer(c, ct)
			}),
	}
}

func emptyTrash(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	wait, err := flags.Value(c, "timeout", cluster.ParseDuration)
	if err != nil {
		return err
	}
	cs, err := cl.Trash(ctx)
	if err != nil {
		return err
	}
	if c.Args().Present() {
		if cs, err = command.Pick(cl, cs, c.Args().Slice()); err != nil {
			return err
		}
	}
	if len(cs) == 0 {
		e.Progressf("the trash is empty")
		return e.Show(c, cs, trashView(cs))
	}
	if err := e.Confirm(c, "permanently delete %s?", view.Count(len(cs), "container")); err != nil {
		return err
	}

	var ids []string
	for _, ct := range cs {
		ids = append(ids, strconv.Itoa(ct.ID))
	}
	request := api.ActionRequest{Wait: api.Duration(wait), Now: true, IfTrashed: true}
	deleted, failed := forEach(ctx, e, ids, func(id string) (api.Container, error) {
		_, err := cl.Action(ctx, id, "destroy", request)
		return cs[slices.Index(ids, id)], err
	})
	if len(deleted) == 0 {
		return failed
	}
	text := ""
	for _, ct := range deleted {
		text += "deleted " + cl.NameOf(ct.Project, ct.Name) + "\n"
	}
	return cmp.Or(e.Show(c, deleted, view.View{Text: text, Names: trashView(deleted).Names}), failed)
}

func trashView(cs []api.Container) view.View {
	v := view.View{
		Header:   []string{"ID", "NAME", "HOST", "DESTROYED", "STATE", "DISK", "TEMPLATE"},
		Optional: []string{"TEMPLATE", "DISK", "STATE"},
	}
	for _, c := range cs {
		v.Names = append(v.Names, c.Key())
		v.Rows = append(v.Rows,
			[]string{
				strconv.Itoa(c.ID), c.Name, c.Host, view.Time(c.Trashed), string(c.State), view.Size(c.Limits.Disk),
				c.Template,
			})
	}
	return v.WithProjects()
}
