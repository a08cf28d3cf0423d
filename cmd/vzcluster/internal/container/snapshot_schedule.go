package container

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func snapshotScheduleCommand() *cli.Command {
	return &cli.Command{
		Name: "schedule", Usage: "manage automatic snapshots and their retention",
		Subcommands: []*cli.Command{
			{
				Name: "add", Usage: "take snapshots of containers at intervals", ArgsUsage: "NAME",
				Description: `Each run takes a snapshot, without memory, of the containers that match at that time on any
host. Select them with --selector or --project; the default is all containers.

After each snapshot, the schedule deletes those of its own snapshots of that container that no
--keep flag keeps. Without a --keep flag, it deletes nothing.

Examples:
  vzcluster snapshot schedule add hourly --every 1h --keep-hourly 24 --keep-daily 7
  vzcluster snapshot schedule add db -l tier=db --at 02:30 --keep-last 3`,
				Flags:  append(command.SelectorFlags(), flags.Schedule("snapshot")...),
				Action: command.WithClient(1, 1, addSnapshotSchedule),
			},
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list schedules and their last results",
				Action: command.WithClient(0, 0, listSnapshotSchedules),
			},
			{
				Name: "rm", Usage: "remove a schedule (its snapshots are kept)", ArgsUsage: "NAME",
				// Nothing is lost, so nothing is asked.
				Flags:  []cli.Flag{&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Hidden: true}},
				Action: command.WithClient(1, 1, removeSnapshotSchedule),
			},
		},
	}
}

func addSnapshotSchedule(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	r, err := flags.ScheduleRequest(c)
	if err != nil {
		return err
	}
	s, err := cl.AddSnapshotSchedule(ctx, r)
	if err != nil {
		return err
	}
	idle := command.IdleSchedules(ctx, cl)
	if idle(s) {
		e.Progressf("warning: schedule %s selects no container now", s.Name)
	}
	if r.Keep == (cluster.Retention{}) {
		e.Progressf("warning: schedule %s has no --keep flag, so it fails for a container that has %d snapshots",
			s.Name, cluster.MaxSnapshots)
	}
	return e.Show(c, s, view.Schedules([]api.Schedule{s}, idle))
}

func listSnapshotSchedules(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	list, err := cl.SnapshotSchedules(ctx)
	if err != nil {
		return err
	}
	return e.Show(c, list, view.Schedules(list, command.IdleSchedules(ctx, cl)))
}

func removeSnapshotSchedule(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	name := c.Args().First()
	if err := cl.DeleteSnapshotSchedule(ctx, name); err != nil {
		return err
	}
	return e.Show(c, map[string]string{"removed": name},
		view.View{Names: []string{name}, Prose: "removed " + name + "; its snapshots are kept\n"})
}
