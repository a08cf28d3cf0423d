package backup

import (
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func scheduleCommand() *cli.Command {
	keep := func(name, periods string) cli.Flag {
		return &cli.IntFlag{
			Name: "keep-" + name, Usage: "keep the newest backup in each of the last `N` " + periods + " that have one",
			DefaultText: "none",
		}
	}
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
				Flags: append(command.SelectorFlags(), targetFlag("the only one"),
					&cli.StringFlag{Name: "every", Value: "1d", Usage: "run once in each `DURATION`, such as 6h or 7d"},
					&cli.StringFlag{
						Name: "at", Usage: "align the runs to the time `HH:MM` in UTC (default: start now)",
					},
					&cli.IntFlag{Name: "keep-last", Usage: "keep the last `N` backups", DefaultText: "none"},
					keep("hourly", "hours"), keep("daily", "days"), keep("weekly", "weeks"), keep("monthly", "months"),
					keep("yearly", "years")),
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
						return e.Show(c, list, view.BackupSchedules(list, idleSchedules(ctx, cl, list...)))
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
	every, err := flags.Value(c, "every", cluster.ParseDuration)
	if err != nil {
		return err
	}
	if every.Milliseconds() == 0 {
		return command.Usagef(c, "--every: the interval must be at least one second")
	}
	keep := cluster.Retention{
		Last: c.Int("keep-last"), Hourly: c.Int("keep-hourly"), Daily: c.Int("keep-daily"),
		Weekly: c.Int("keep-weekly"), Monthly: c.Int("keep-monthly"), Yearly: c.Int("keep-yearly"),
	}
	s, err := cl.Backups().AddSchedule(ctx, api.BackupScheduleRequest{
		Name: c.Args().First(), Target: c.String("target"), Labels: c.StringSlice("selector"),
		EveryMS: every.Milliseconds(), At: c.String("at"), Keep: keep,
	})
	if err != nil {
		return err
	}
	idle := idleSchedules(ctx, cl, s)
	if idle[s.Name] {
		e.Progressf("warning: schedule %s selects no container now; "+
			"until one matches, it backs up only the cluster's state", s.Name)
	}
	return e.Show(c, s, view.BackupSchedules([]api.BackupSchedule{s}, idle))
}

// idleSchedules returns the names of the schedules that select no container. It omits those that it cannot judge.
func idleSchedules(ctx context.Context, cl *client.Client, schedules ...api.BackupSchedule) map[string]bool {
	containers, err := cl.Containers(ctx)
	if err != nil {
		return nil
	}
	idle := map[string]bool{}
	for _, s := range schedules {
		selector := cluster.BackupSelector{Project: s.Project, Labels: s.Labels}
		complete := cl.SelectedProject() == "" || cl.SelectedProject() == s.Project
		idle[s.Name] = complete && !slices.ContainsFunc(containers, func(c api.Container) bool {
			return selector.Matches(&cluster.Container{
				Project: cluster.StoredProject(c.Project), Spec: cluster.Spec{Labels: c.Labels},
			})
		})
	}
	return idle
}
