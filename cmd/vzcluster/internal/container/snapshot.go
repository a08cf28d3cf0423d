package container

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// taskTimeoutFlag returns the --timeout flag of commands that copy a disk.
func taskTimeoutFlag() cli.Flag {
	return &cli.StringFlag{
		Name: "timeout", Value: "10m", Usage: "wait at most `DURATION`; the operation continues after a timeout",
	}
}

func memoryDowntimeFlag() cli.Flag {
	return &cli.StringFlag{
		Name: "max-downtime", Usage: "with --memory, give up if the freeze would exceed `DURATION`, such as 300ms",
	}
}

func taskRequest(c *cli.Context) (api.TaskRequest, error) {
	wait, err := flags.Value(c, "timeout", cluster.ParseDuration)
	return api.TaskRequest{Wait: api.Duration(wait)}, err
}

func snapshotCommand() *cli.Command {
	return &cli.Command{
		Name: "snapshot", Aliases: []string{"snap"}, Usage: "create and restore snapshots",
		Subcommands: append(snapshotMountCommands(), []*cli.Command{
			{
				Name: "create", Usage: "create a snapshot of a container", ArgsUsage: "CT [NAME]",
				Flags: append(command.SelectorFlags(),
					&cli.BoolFlag{
						Name: "memory", Usage: "include memory, so that a restore resumes the running processes",
					},
					memoryDowntimeFlag(),
					&cli.StringFlag{Name: "description", Usage: "describe the snapshot with `TEXT`"}, taskTimeoutFlag(),
				),
				Description: `The private layer and the managed volumes that the container writes to are copied while it
runs, and so is its memory with --memory. It is frozen only for the final changes.
NAME defaults to the current time. Host directories are not included.

Example:
  vzcluster snapshot create web before-upgrade --memory`,
				Action: command.WithClient(0, 2, createSnapshot),
			},
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list the snapshots of a container", ArgsUsage: "CT",
				Action: command.WithClient(1,
					1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
						ct, err := cl.Container(ctx, c.Args().First())
						if err != nil {
							return err
						}
						return e.Show(c, ct.Snapshots, snapshotView(ct.Snapshots))
					}),
			},
			{
				Name: "switch", Aliases: []string{"restore"}, Usage: "restore a container to a snapshot",
				ArgsUsage: "CT NAME",
				Flags: append(command.SelectorFlags(),
					&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"},
					&cli.BoolFlag{
						Name: "discard-memory", Usage: "restore only the files, even if the snapshot includes memory",
					},
					&cli.StringSliceFlag{
						Name: "skip-volume", Usage: "do not restore the snapshot's volume `NAME` (repeatable)",
					}, taskTimeoutFlag(),
				),
				Description: `The container's current state is lost. If the snapshot includes memory, its processes resume
where they were. Otherwise the container boots if it was running. Its template, command,
variables, hostname and disk size are restored too.

The volumes in the snapshot get their files and sizes back. The switch is refused if one of
them is used by another container, is no longer mounted or was deleted, unless you name it
with --skip-volume. Host directories are not restored.

Examples:
  vzcluster snapshot switch -y web before-upgrade
  vzcluster snapshot switch -y -l class=a start`,
				Action: command.WithClient(1, 2, switchSnapshot),
			},
			{
				Name: "delete", Aliases: []string{"rm"}, Usage: "delete a snapshot", ArgsUsage: "CT NAME",
				Flags: []cli.Flag{&cli.BoolFlag{
					Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation on a terminal",
				}},
				Action: command.WithClient(2, 2, deleteSnapshot),
			},
			snapshotScheduleCommand(),
		}...),
	}
}

func deleteSnapshot(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) (err error) {
	names := []string{c.Args().First()}
	snapshot := c.Args().Get(1)
	if e.IsTerminal(e.Stdin) {
		question := fmt.Sprintf("permanently delete snapshot %s of %s?", snapshot, names[0])
		if names, err = confirmFor(ctx, e, c, cl, names, question); err != nil {
			return err
		}
	}
	ct, err := cl.DeleteSnapshot(ctx, names[0], snapshot)
	if err != nil {
		return err
	}
	return e.Show(c, ct.Snapshots, snapshotView(ct.Snapshots))
}

func createSnapshot(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	task, err := taskRequest(c)
	if err != nil {
		return err
	}
	r := api.SnapshotRequest{
		TaskRequest: task, Name: c.Args().Get(1), Memory: c.Bool("memory"), Text: c.String("description"),
	}
	if r.MaxDowntimeMS, err = maxDowntimeMS(c); err != nil {
		return err
	}
	create := func(name string) (api.Container, error) {
		ct, err := cl.Snapshot(ctx, name, r)
		var included []string
		if n := len(ct.Snapshots); n > 0 {
			included = ct.Snapshots[n-1].Volumes
		}
		warnAboutMounts(e, ct, included, "is not in the snapshot")
		return ct, err
	}
	if command.HasSelector(c) {
		r.Name = c.Args().First()
		return forSelected(ctx, e, c, cl, create)
	}
	if c.NArg() == 0 {
		return command.CheckArgs(c, 1, 2)
	}
	ct, err := create(c.Args().First())
	if err != nil {
		return err
	}
	e.PrintNotes(ct)
	return e.Show(c, ct.Snapshots, snapshotView(ct.Snapshots))
}

func switchSnapshot(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	task, err := taskRequest(c)
	if err != nil {
		return err
	}
	if !command.HasSelector(c) && c.NArg() < 2 {
		return command.CheckArgs(c, 2, 2)
	}
	args := c.Args().Slice()
	snapshot := args[len(args)-1]
	names, err := command.Select(ctx, c, cl, args[:len(args)-1])
	if err != nil {
		return err
	}
	r := api.SwitchRequest{
		TaskRequest: task, DiscardMemory: c.Bool("discard-memory"), SkipVolumes: c.StringSlice("skip-volume"),
	}
	question := fmt.Sprintf("restore %s to snapshot %s and discard its current state, also in the snapshot's volumes?",
		strings.Join(names, ", "), snapshot)
	if names, err = confirmFor(ctx, e, c, cl, names, question); err != nil {
		return err
	}
	return forNamed(ctx, e, c, names, func(name string) (api.Container, error) {
		ct, err := cl.SwitchSnapshot(ctx, name, snapshot, r)
		var restored []string
		if snap := ct.Snapshot(snapshot); snap != nil {
			restored = slices.DeleteFunc(slices.Clone(snap.Volumes),
				func(v string) bool { return slices.Contains(r.SkipVolumes, v) })
		}
		warnAboutMounts(e, ct, restored, "was not restored")
		return ct, err
	})
}

// warnAboutMounts names the volumes and host directories that the container can write to, except some volumes.
func warnAboutMounts(e *command.Env, ct api.Container, except []string, what string) {
	for _, m := range ct.Mounts {
		switch {
		case m.ReadOnly, slices.Contains(except, m.Volume):
		case m.Volume != "":
			e.Progressf("%s: volume %s at %s %s", ct.Name, m.Volume, m.Path, what)
		default:
			e.Progressf("%s: the host directory at %s %s", ct.Name, m.Path, what)
		}
	}
}

func snapshotView(ss []api.Snapshot) view.View {
	v := view.View{
		Header:   []string{"NAME", "CREATED", "SIZE", "MEMORY", "VOLUMES", "DESCRIPTION"},
		Optional: []string{"DESCRIPTION", "VOLUMES"},
	}
	for _, s := range ss {
		v.Names = append(v.Names, s.Name)
		v.Rows = append(v.Rows, []string{
			s.Name, view.Time(s.Created), cluster.Bytes(s.Bytes), view.YesNo(s.Memory),
			view.Dash(strings.Join(s.Volumes, ",")), view.Dash(s.Text),
		})
	}
	return v
}
