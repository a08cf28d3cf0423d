// Package backup implements the backup commands: targets, schedules, backups, restores, and backup files.
//
// The one rule for callers: take a secret from a file, standard input or the environment, never from an argument.
package backup

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/operation"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// Commands returns the commands of this package in the order of the help.
func Commands() []*cli.Command {
	return []*cli.Command{{
		Name: "backup", Usage: "back up and restore containers and the cluster",
		Description: `Backups go to a target, which is an encrypted restic repository in a directory, on an SFTP
server or in an S3 bucket.

Examples:
  vzcluster backup target add nas /mnt/nas/backups
  vzcluster backup schedule add nightly --at 02:30 --keep-daily 7
  vzcluster backup create web
  vzcluster backup restore 3fa81c02 --name web-old`,
		Subcommands: []*cli.Command{
			createCommand(), listCommand(), showCommand(), restoreCommand(), removeCommand(), verifyCommand(),
			exportCommand(), importCommand(), targetCommand(), scheduleCommand(),
		},
	}}
}

func targetFlag(otherwise string) cli.Flag {
	return &cli.StringFlag{Name: "target", Usage: "use the backup target `NAME` (default: " + otherwise + ")"}
}

func yesFlag() cli.Flag {
	return &cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"}
}

func createCommand() *cli.Command {
	return &cli.Command{
		Name: "create", Usage: "back up containers or the cluster's state", ArgsUsage: "[CT...]",
		Description: `A backup holds a container's files and volumes as they were at one instant, with its settings,
action scripts and template. A running container is frozen briefly. Directories of hosts
and snapshots are not included.

--all also backs up the cluster's state, unless a project is selected.

Examples:
  vzcluster backup create web
  vzcluster backup create -l tier=db
  vzcluster backup create --all --target offsite`,
		Flags: append(command.SelectorFlags(), targetFlag("the only one"),
			&cli.BoolFlag{
				Name: "cluster", Usage: "back up the cluster's state: projects, networks, users and settings",
			}),
		Action: command.WithClient(0, -1, create),
	}
}

func create(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	r := api.BackupRequest{
		Target: c.String("target"), Containers: c.Args().Slice(), Labels: c.StringSlice("selector"), All: c.Bool("all"),
		Cluster: c.Bool("cluster"),
	}
	switch {
	case c.Args().Present() && command.HasSelector(c):
		return command.Usagef(c, "container names cannot be combined with --selector or --all")
	case !c.Args().Present() && !command.HasSelector(c) && !r.Cluster:
		return command.Usagef(c, "no container given; name one or use --selector, --all or --cluster")
	}
	op, err := cl.Backups().Create(ctx, r)
	if err != nil {
		return err
	}
	return finish(ctx, e, c, cl, op)
}

// finish waits for an operation and prints its result.
func finish(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, op api.Operation) error {
	op, err := operation.FollowBackup(ctx, e, c, cl, op)
	if err != nil {
		return err
	}
	return report(e, c, op)
}

// report prints the result of an operation that has ended, and returns its error. If only some items have failed, the
// output lists all of them.
func report(e *command.Env, c *cli.Context, op api.Operation) error {
	failure := operation.Err(op, view.BackupTitle(op))
	if failure != nil && len(op.Backup.Items) == 0 {
		return failure
	}
	for _, note := range view.BackupNotes(op) {
		e.Progressf("%s", note)
	}
	if err := e.Show(c, op, view.BackupResult(op)); err != nil {
		return err
	}
	return failure
}

func listCommand() *cli.Command {
	return &cli.Command{
		Name: "list", Aliases: []string{"ls"}, Usage: "list backups, oldest first", ArgsUsage: "[CT]",
		Description: `The list is read from the targets, so it includes the backups of containers and clusters
that no longer exist.`,
		Flags: []cli.Flag{targetFlag("all")},
		Action: command.WithClient(0,
			1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				list, err := cl.Backups().List(ctx, c.String("target"), c.Args().First())
				if err != nil {
					return err
				}
				return e.Show(c, list, view.Backups(list))
			}),
	}
}

func showCommand() *cli.Command {
	return &cli.Command{
		Name: "show", Usage: "show a backup", ArgsUsage: "ID",
		Flags: []cli.Flag{targetFlag("the one that has the backup")},
		Action: command.WithClient(1,
			1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				b, err := cl.Backups().Get(ctx, c.String("target"), c.Args().First())
				if err != nil {
					return err
				}
				return e.Show(c, b, view.Backup(b))
			}),
	}
}

func removeCommand() *cli.Command {
	return &cli.Command{
		Name: "rm", Usage: "delete backups and free their space", ArgsUsage: "ID...",
		Description: "The backups must be in one target. All other backups stay complete.",
		Flags:       []cli.Flag{targetFlag("the one that has the backups"), yesFlag()},
		Action:      command.WithClient(1, -1, remove),
	}
}

func remove(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	r := api.BackupRemoveRequest{Target: c.String("target"), IDs: c.Args().Slice()}
	if !c.Bool("yes") && e.IsTerminal(e.Stdin) {
		var list []api.Backup
		for i, id := range r.IDs {
			b, err := cl.Backups().Get(ctx, r.Target, id)
			if err != nil {
				return err
			}
			list = append(list, b)
			r.IDs[i] = b.ID
		}
		e.Preview(c, view.Backups(list))
	}
	if err := e.Confirm(c, "permanently delete %s?", view.Count(len(r.IDs), "backup")); err != nil {
		return err
	}
	op, err := cl.Backups().Remove(ctx, r)
	if err != nil {
		return err
	}
	return finish(ctx, e, c, cl, op)
}

func verifyCommand() *cli.Command {
	return &cli.Command{
		Name: "verify", Usage: "check that the backups in a target are intact",
		Description: `The check reads all data of the target and compares it with its checksums. Backups and
restores wait until it has finished.`,
		Flags: []cli.Flag{
			targetFlag("the only one"),
			&cli.BoolFlag{Name: "quick", Usage: "check only that no data is missing, without reading it"},
		},
		Action: command.WithClient(0,
			0, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				op, err := cl.Backups().Verify(ctx,
					api.BackupVerifyRequest{Target: c.String("target"), ReadData: !c.Bool("quick")})
				if err != nil {
					return err
				}
				return finish(ctx, e, c, cl, op)
			}),
	}
}

// describe names a backup in a question.
func describe(b api.Backup) string {
	if b.Kind == cluster.BackupOfCluster {
		return fmt.Sprintf("the backup of the cluster's state from %s", view.Time(b.Time))
	}
	return fmt.Sprintf("the backup of %s from %s", b.Name, view.Time(b.Time))
}

func showRemoved(e *command.Env, c *cli.Context, name, rest string) error {
	return e.Show(c, map[string]string{"removed": name},
		view.View{Names: []string{name}, Prose: "removed " + name + "; " + rest + "\n"})
}
