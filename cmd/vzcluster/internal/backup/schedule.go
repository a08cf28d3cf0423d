package backup

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func scheduleCommand() *cli.Command {
	return &cli.Command{
		Name: "schedule", Usage: "manage automatic backups and their retention",
		Subcommands: []*cli.Command{
			{
				Name: "add", Usage: "back up containers at intervals", ArgsUsage: "NAME",
				Description: `Each run backs up the cluster's state, and the containers that match at that time on any
host. Select them with --selector or --project; the default is all containers.

After a run, the schedule deletes those of its own backups that no --keep flag keeps. The
numbers apply to each container. Without a --keep flag, it deletes nothing.

Examples:
  vzcluster backup schedule add nightly --at 02:30 --keep-daily 7 --keep-weekly 4
  vzcluster backup schedule add db -l tier=db --every 1h --keep-hourly 24
  vzcluster backup schedule add acme --project acme --keep-last 10`,
				Flags: append(append(command.SelectorFlags(), targetFlag("the only one")),
					flags.Schedule("backup")...),
				Action: command.WithClient(1, 1, addSchedule),
			},
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list schedules and their last results",
				Action: command.WithClient(0,
					0, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
						list, err := cl.Backups().Schedules(ctx)
						if err != nil {
							return err
						}
						return e.Show(c, list, view.BackupSchedules(list, command.IdleSchedules(ctx, cl)))
					}),
			},
			{
				Name: "rm", Usage: "remove a schedule (its backups are kept)", ArgsUsage: "NAME",
				// Nothing is lost, so nothing is asked.
				Flags: []cli.Flag{&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Hidden: true}},
				Action: command.WithClient(1,
					1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
						if err := cl.Backups().DeleteSchedule(ctx, c.Args().First()); err != nil {
							return err
						}
						return showRemoved(e, c, c.Args().First(), "its backups are kept")
					}),
			},
		},
	}
}

func addSchedule(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	r, err := flags.ScheduleRequest(c)
	if err != nil {
		return err
	}
	s, err := cl.Backups().AddSchedule(ctx, api.BackupScheduleRequest{ScheduleRequest: r, Target: c.String("target")})
	if err != nil {
		return err
	}
	idle := command.IdleSchedules(ctx, cl)
	if idle(s.Schedule) {
		e.Progressf("warning: schedule %s selects no container now; "+
			"until one matches, it backs up only the cluster's state", s.Name)
	}
	return e.Show(c, s, view.BackupSchedules([]api.BackupSchedule{s}, idle))
}
