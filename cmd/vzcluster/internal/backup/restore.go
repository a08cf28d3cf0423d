package backup

import (
	"cmp"
	"context"
	"errors"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/operation"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/session"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// containerFlags returns the flags that restore and import share.
func containerFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "name", Usage: "restore a copy named `NEW`, with a new CTID and new addresses"},
		&cli.StringFlag{
			Name: "host", Usage: "restore on `HOST` (default: that of the replaced container, or the best one)",
		},
		&cli.BoolFlag{
			Name:  "replace",
			Usage: "replace a container of the same name without asking; it goes to the trash if the quota allows",
		},
		&cli.BoolFlag{
			Name: "start",
			Usage: "start the container, or with --start=false leave it stopped (default: " +
				"start it if it was running, unless it is a copy)",
		},
		&cli.StringFlag{Name: "network", Usage: "connect eth0 to the network `NAME` instead of its former one"},
		&cli.StringFlag{
			Name:  "storage",
			Usage: "put the disks into the storage pool `NAME` (default: their former one, or that of the project)",
		},
		&cli.StringFlag{Name: "ip", Usage: "give eth0 the address `ADDRESS`"},
		&cli.StringSliceFlag{Name: "unbind", Usage: "leave out the volume or host directory at `PATH` (repeatable)"},
		&cli.BoolFlag{Name: "no-scripts", Usage: "leave out the action scripts"},
	}
}

func restoreOptions(c *cli.Context) cluster.RestoreOptions {
	o := cluster.RestoreOptions{
		Name: c.String("name"), Host: c.String("host"), Network: c.String("network"), IP: c.String("ip"),
		Unbind: flags.Paths(c, "unbind"), Replace: c.Bool("replace"), NoScripts: c.Bool("no-scripts"),
		Trust: c.Bool("trust"), Storage: c.String("storage"),
	}
	if c.IsSet("start") {
		o.Start = new(c.Bool("start"))
	}
	return o
}

// checkNotEmpty refuses an empty value, as from an unset shell variable. Ignoring it would restore in place.
func checkNotEmpty(c *cli.Context, names ...string) error {
	for _, name := range names {
		if !c.IsSet(name) {
			continue
		}
		onlyProject := name == "name" && strings.HasSuffix(c.String(name), "/")
		if c.String(name) == "" || onlyProject {
			return command.Usagef(c, "--%s needs a value", name)
		}
	}
	return nil
}

func restoreCommand() *cli.Command {
	return &cli.Command{
		Name: "restore", Usage: "restore a container, single files or a whole cluster", ArgsUsage: "[ID]",
		Description: `Without --name, the container gets its former name and addresses. If it still exists, it is
replaced after a confirmation. It keeps running until the restore has succeeded, and then
goes to the trash. If its project's disk quota is too small for both, it is deleted instead.
A copy under another name has the same machine-id and SSH host keys.

--path restores a file or directory into the existing container, or to another place with
--to. It overwrites files of the same name and deletes none.

--cluster restores the projects, networks, users, settings and containers of a lost cluster
from its newest backups, or from the backup ID of its state. What exists already stays
unchanged. Run it as root on a host.

Examples:
  vzcluster backup restore 3fa81c02
  vzcluster backup restore 3fa81c02 --name web-old --host host2
  vzcluster backup restore 3fa81c02 --path /etc/nginx
  vzcluster backup restore 3fa81c02 --path /etc/hosts --to ./hosts.old
  vzcluster backup restore --cluster`,
		Flags: append(containerFlags(),
			&cli.StringSliceFlag{Name: "path", Usage: "restore only the file or directory `PATH` (repeatable)"},
			&cli.StringFlag{
				Name: "to", Usage: "copy the files to `DEST`: a local path, CT:PATH, or - for a tar archive",
			},
			&cli.BoolFlag{Name: "cluster", Usage: "restore a whole cluster onto this one"},
			targetFlag("the one that has the backup"), yesFlag()),
		Action: command.WithClient(0, 1, restore),
	}
}

func checkRestoreFlags(c *cli.Context) error {
	needsID := c.Args().Present() || !c.Bool("cluster")
	switch {
	case needsID && c.Args().First() == "":
		return command.Usagef(c, "no backup given; 'vzcluster backup ls' shows the IDs")
	case c.IsSet("to") && !c.IsSet("path"):
		return command.Usagef(c, "--to needs --path; use --name or --host for a whole container")
	case c.IsSet("path") && c.Bool("cluster"):
		return command.Usagef(c, "--path cannot be combined with --cluster")
	}

	wholeContainer := !c.IsSet("path") && !c.Bool("cluster")
	for _, f := range containerFlags() {
		if name := f.Names()[0]; c.IsSet(name) && !wholeContainer {
			return command.Usagef(c,
				"--%s applies to one whole container, so it cannot be combined with --path or --cluster", name)
		}
	}
	return checkNotEmpty(c, "name", "to")
}

func restore(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	if err := checkRestoreFlags(c); err != nil {
		return err
	}
	if c.Bool("cluster") {
		op, err := cl.Backups().RestoreCluster(ctx,
			api.ClusterRestoreRequest{Target: c.String("target"), ID: c.Args().First()})
		if err != nil {
			return err
		}
		return finishRestore(ctx, e, c, cl, op)
	}
	b, err := cl.Backups().Get(ctx, c.String("target"), c.Args().First())
	if err != nil {
		return err
	}
	if b.Kind == cluster.BackupOfCluster {
		return command.Usagef(c, "%s is a backup of the cluster's state; restore it with --cluster", b.ID)
	}
	if c.IsSet("path") {
		return restoreFiles(ctx, e, c, cl, b)
	}
	o := restoreOptions(c)
	if o.Name == "" && !o.Replace {
		if o.Replace, err = confirmReplace(ctx, e, c, cl, b); err != nil {
			return err
		}
	}
	op, err := cl.Backups().Restore(ctx, b.ID, api.BackupRestoreRequest{Target: b.Target, RestoreOptions: o})
	if err != nil {
		return err
	}
	return finishRestore(ctx, e, c, cl, op)
}

// confirmReplace reports whether a container has the name in the backup. It fails unless that is the container of the
// backup, and the user agrees to replace it.
func confirmReplace(
	ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, b api.Backup,
) (bool, error) {
	ct, err := cl.Container(ctx, cmp.Or(cl.SelectedProject(), b.Project)+"/"+b.Name)
	var failure *api.Error
	notFound := errors.As(err, &failure) && failure.Code == api.CodeNotFound
	trashed := err == nil && ct.InTrash()
	if notFound || trashed {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if ct.ID != b.Current {
		return false, api.Errorf(api.CodeConflict, "restore a copy with --name NEW, or replace it with --replace",
			"%s (%d) is not the container of backup %s, but has its name", ct.Name, ct.ID, b.ID)
	}
	if !c.Bool("yes") && !e.IsTerminal(e.Stdin) {
		return false, command.Usagef(c,
			"%s exists; use -y to replace it, or --name NEW to restore a copy; "+
				"if the quota is too small for both, -y deletes it", ct.Name)
	}
	return true, e.Confirm(c, "replace %s (%d) with %s, and move it to the trash, or delete it if the quota is too "+
		"small for both?", ct.Name, ct.ID, describe(b))
}

// finishRestore is like finish. It also waits until the restored containers have started.
func finishRestore(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, op api.Operation) error {
	op, err := operation.FollowBackup(ctx, e, c, cl, op)
	if err != nil {
		return err
	}
	var failure error
	for _, item := range slices.Concat(op.Backup.Items,
		[]cluster.BackupItem{{Container: op.Container, Operation: op.ID, Status: op.Status}}) {
		if item.Status == cluster.OpDone && item.Container != 0 && item.Operation != "" {
			failure = cmp.Or(failure, waitForStart(ctx, e, cl, item.Container))
		}
	}
	return cmp.Or(report(e, c, op), failure)
}

// confirmOverwrite returns the container of a backup, and fails unless the user agrees to overwrite its paths.
func confirmOverwrite(
	ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, b api.Backup, paths []string,
) (api.Container, error) {
	if b.Current == 0 {
		return api.Container{}, api.Errorf(api.CodeNotFound, "choose a place for the files with --to",
			"%s (%d), the container of backup %s, no longer exists", b.Name, b.Container, b.ID)
	}
	ct, err := cl.Container(ctx, strconv.Itoa(b.Current))
	if err != nil {
		return ct, err
	}
	return ct, e.Confirm(c, "overwrite %s in %s with the files of %s?", strings.Join(paths, ", "), ct.Name, describe(b))
}

func restoreFiles(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, b api.Backup) (err error) {
	paths := flags.Paths(c, "path")
	to := c.String("to")
	var original api.Container
	for _, p := range paths {
		if !path.IsAbs(p) || p != path.Clean(p) {
			return command.Usagef(c, "--path: %q is not an absolute path in the container, such as /etc/hosts", p)
		}
	}
	switch {
	case len(paths) > 1 && to == "-":
		return command.Usagef(c, "--to - takes only one --path")
	case len(paths) > 1 && to != "":
		to = strings.TrimSuffix(to, "/") + "/" // it must be a directory, or each path would replace the previous one
	case to == "":
		if original, err = confirmOverwrite(ctx, e, c, cl, b, paths); err != nil {
			return err
		}
	}
	for _, p := range paths {
		download := func(read func(io.Reader) error) error { return cl.Backups().Files(ctx, b.Target, b.ID, p, read) }
		inPlace := strconv.Itoa(original.ID) + ":" + strings.TrimSuffix(path.Dir(p), "/") + "/"
		if err := session.Receive(ctx, e, c, cl, download, cmp.Or(to, inPlace)); err != nil {
			return err
		}
	}
	if to == "-" {
		return nil
	}
	to = cmp.Or(to, original.Key())
	return e.Show(c, map[string]any{"restored": paths, "to": to},
		view.View{Names: paths, Prose: "restored " + strings.Join(paths, ", ") + " to " + to + "\n"})
}

// waitForStart waits while a container is about to start. It fails if the start does.
func waitForStart(ctx context.Context, e *command.Env, cl *client.Client, id int) error {
	const interval, limit = 200 * time.Millisecond, 5 * time.Minute
	for waited := time.Duration(0); ; waited += interval {
		ct, err := cl.Container(ctx, strconv.Itoa(id))
		beforeStart := ct.State == cluster.Stopped || ct.State == cluster.Starting
		switch {
		case err != nil:
			return err
		case ct.State == cluster.Failed || ct.State == cluster.Pending || waited > limit:
			return api.Errorf(api.CodeFailed, "see 'vzcluster show "+ct.Key()+"'",
				"%s was restored, but has not started: %s", ct.Name, cmp.Or(ct.Detail, string(ct.State)))
		case ct.Desired != cluster.WantRunning || !beforeStart:
			return nil
		}
		if err := e.Sleep(ctx, interval); err != nil {
			return err
		}
	}
}
