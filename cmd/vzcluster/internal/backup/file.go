package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/operation"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

func exportCommand() *cli.Command {
	return &cli.Command{
		Name: "export", Usage: "write a backup of a container to one file", ArgsUsage: "CT FILE",
		Description: `The file holds everything that 'backup import' needs, on any cluster. It is not encrypted,
so only you may read it. An existing FILE is replaced only once the new one is complete.
Use - for standard output. This command needs no backup target.

Example:
  vzcluster backup export web web.vzbackup`,
		Action: command.WithClient(2, 2, export),
	}
}

func export(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	ct := c.Args().First()
	name := c.Args().Get(1)
	if exported, err := cl.Container(ctx, ct); err == nil { // otherwise the export reports the error
		for _, what := range notExported(exported) {
			e.Progressf("%s: the file lacks %s", ct, what)
		}
	}
	meter := operation.NewMeter(e, c, ct+": exporting", 0)
	write := func(w io.Writer) error {
		defer meter.Close()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		return cl.Backups().Export(ctx, ct, io.MultiWriter(cancelingWriter{w, cancel}, meter))
	}
	if name == "-" {
		if e.IsTerminal(e.Stdout) {
			return command.Usagef(c, "cannot write a backup file to a terminal; redirect the output or name a file")
		}
		return write(e.Stdout)
	}
	info, err := os.Stat(name)
	isDir := err == nil && info.IsDir()
	switch {
	case isDir || name == "" || os.IsPathSeparator(name[len(name)-1]):
		return command.Usagef(c, "%q is not the name of a file; use for example %s", name,
			filepath.Join(name, filepath.Base(ct)+".vzbackup"))
	case err == nil && !info.Mode().IsRegular():
		return writeStream(name, write)
	}
	if err := replaceFile(name, write); err != nil {
		return err
	}
	size := meter.Bytes()
	return e.Show(c, map[string]any{"file": name, "bytes": size},
		view.View{Names: []string{name}, Prose: fmt.Sprintf("exported %s to %s, %s\n", ct, name, cluster.Bytes(size))})
}

// notExported describes the data of a container that no backup holds.
func notExported(ct api.Container) (all []string) {
	if len(ct.Snapshots) > 0 {
		names := view.Strings(ct.Snapshots, func(s api.Snapshot) string { return s.Name })
		all = append(all, "the snapshots "+strings.Join(names, ", ")+"; to keep one, clone it and export the clone")
	}
	for _, m := range ct.Mounts {
		if !m.Managed() {
			all = append(all, "the files in "+m.Path+", which is a directory of a host")
		}
	}
	return all
}

// cancelingWriter ends a download when a write fails. The client would otherwise read the rest first.
type cancelingWriter struct {
	w      io.Writer
	cancel func()
}

func (w cancelingWriter) Write(p []byte) (int, error) {
	n, err := w.w.Write(p)
	if err != nil {
		w.cancel()
	}
	return n, err
}

// replaceFile leaves the named file unchanged unless write succeeds. It keeps a symbolic link to the file.
func replaceFile(name string, write func(io.Writer) error) error {
	if real, err := filepath.EvalSymlinks(name); err == nil {
		name = real
	}
	err := atomicfile.Write(name, 0o600, write)
	if local := (*fs.PathError)(nil); errors.As(err, &local) { // it names the temporary file
		return api.Errorf(api.CodeFailed, "", "cannot write %s: %v", name, local.Err)
	}
	return err
}

// writeStream writes to a pipe or a device, which a rename would remove.
func writeStream(name string, write func(io.Writer) error) error {
	f, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}

func importCommand() *cli.Command {
	return &cli.Command{
		Name: "import", Usage: "restore a container from a file of 'backup export'", ArgsUsage: "FILE",
		Description: `Without --name, the container gets its former name, and its former addresses if they are
free. Use - for standard input.

Examples:
  vzcluster backup import web.vzbackup
  vzcluster backup import web.vzbackup --name web2 --start`,
		Flags: append(containerFlags(),
			&cli.BoolFlag{
				Name: "trust", Usage: "accept the file's action scripts, host directories, devices and networks",
			},
			// As in a restore, but only --replace replaces.
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Hidden: true}),
		Action: command.WithClient(1, 1, importFile),
	}
}

func importFile(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	if err := checkNotEmpty(c, "name"); err != nil {
		return err
	}
	name := c.Args().First()
	file := e.Stdin
	size := int64(0)
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return command.Usagef(c, "cannot read the backup file: %v", err)
		}
		defer f.Close()
		info, err := f.Stat()
		if err != nil || info.IsDir() {
			return command.Usagef(c, "%s is not a file; for a repository, use 'vzcluster backup target add'", name)
		}
		file = f
		size = info.Size()
	} else if e.IsTerminal(file) {
		return command.Usagef(c, "cannot read a backup file from a terminal; redirect the input or name a file")
	}
	meter := operation.NewMeter(e, c, "importing", size)
	op, err := cl.Backups().Import(ctx, io.TeeReader(file, meter), restoreOptions(c))
	meter.Close()
	if err != nil {
		return err
	}
	return finishRestore(ctx, e, c, cl, op)
}
