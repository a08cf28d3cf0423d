package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

func cpCommand() *cli.Command {
	return &cli.Command{
		Name: "cp", Usage: "copy files and directories to or from a container",
		ArgsUsage: "CT:SOURCE DEST | SOURCE CT:DEST",
		Description: `The container may be running or stopped. If DEST is an existing directory, SOURCE is copied
into it. Otherwise DEST is the name of the copy. Use - to read a tar archive from standard
input or to write one to standard output.

Files copied into a container belong to root, and files copied out belong to you. Symbolic
links are copied as links and never resolve to a path outside the container. POSIX ACLs
(with numeric IDs) and holes in sparse files are preserved.

With a selector, DEST is a path in each container. In the other direction, SOURCE is written
as :PATH, and the copies go into one directory for each container, below DEST.

Examples:
  vzcluster cp ./site web:/var/www
  vzcluster cp -l class=a ./exercise /home/student
  vzcluster cp -l class=a :/home/student/answers ./results`,
		Flags: append(command.SelectorFlags(), &cli.BoolFlag{
			Name: "archive", Aliases: []string{"a"},
			Usage: "preserve numeric owners (always on for an archive from standard input)",
		}),
		Action: command.WithClient(2,
			2, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				from := c.Args().Get(0)
				to := c.Args().Get(1)
				if command.HasSelector(c) {
					return copySelected(ctx, e, c, cl, from, to)
				}
				ct, path, out := splitContainerPath(from)
				ct2, path2, in := splitContainerPath(to)
				switch {
				case out && !in:
					return copyOut(e, c, func(read func(io.Reader) error) error {
						return cl.Files(ctx, ct, path, read)
					},
						to)
				case in && !out:
					return copyIn(ctx, e, c, cl, from, ct2, path2)
				case in:
					return command.Usagef(c,
						"cannot copy directly from %s to %s; use a pipe: vzcluster cp %s - | vzcluster cp - %s", from,
						to, from, to)
				}
				return command.Usagef(c,
					"neither %s nor %s is a container path; use CT:PATH, for example web:/etc/hosts",
					from, to)
			}),
	}
}

// copySelected copies to or from each selected container. It continues after a failure.
func copySelected(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, from, to string) error {
	source, out := strings.CutPrefix(from, ":")
	inside := strings.TrimPrefix(to, ":")
	if out {
		inside = source
	}
	if from == "-" || to == "-" || !strings.HasPrefix(inside, "/") {
		return command.Usagef(c, "with a selector, use SOURCE /PATH or :/PATH DIRECTORY")
	}
	if _, err := os.Lstat(from); err != nil && !out {
		return command.Usagef(c, "cannot read the source: %v", err)
	}
	names, err := command.Select(ctx, c, cl, nil)
	if err != nil {
		return err
	}
	copyOne := func(name string) error {
		if !out {
			return copyIn(ctx, e, c, cl, from, name, inside)
		}
		dir := filepath.Join(to, name)
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
		return copyOut(e, c, func(read func(io.Reader) error) error { return cl.Files(ctx, name, inside, read) }, dir)
	}
	var failed error
	for _, name := range names {
		if err := copyOne(name); ctx.Err() != nil {
			return ctx.Err()
		} else if err != nil {
			e.PrintError(fmt.Errorf("%s: %w", name, err))
			failed = cmp.Or[error](failed, command.ExitCode(api.CodeOf(err).Exit()))
		}
	}
	return failed
}

// splitContainerPath splits "web:/etc/hosts". A local path that contains a colon needs a slash before it, as in ./a:b.
// After a project, as in acme/web:/etc, the path must therefore be absolute.
func splitContainerPath(arg string) (ct, path string, is bool) {
	ct, path, is = strings.Cut(arg, ":")
	project, name, slash := strings.Cut(ct, "/")
	qualified := cluster.CheckName("project", project) == nil && cluster.CheckName("container", name) == nil &&
		strings.HasPrefix(path, "/")
	local := slash && !qualified
	if !is || ct == "" || local {
		return "", "", false
	}
	if !strings.HasPrefix(path, "/") {
		path = "/" + path
	}
	return ct, path, true
}

// Download passes a tar archive to read. It fails if the archive is incomplete.
type Download func(read func(archive io.Reader) error) error

// Receive unpacks a download at a destination as cp does: a local path, CT:PATH or "-". In a container, the files keep
// their owners.
func Receive(
	ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, download Download, to string,
) error {
	if ct, path, in := splitContainerPath(to); in {
		return download(func(archive io.Reader) error {
			return put(ctx, e, cl, ct, path, io.NopCloser(archive), true, false)
		})
	}
	return copyOut(e, c, download, to)
}

func copyOut(e *command.Env, c *cli.Context, download Download, to string) error {
	if to == "-" {
		return download(func(archive io.Reader) error {
			_, err := io.Copy(e.Stdout, archive)
			return err
		})
	}
	dir := to
	name := ""
	if st, err := os.Stat(to); err != nil || !st.IsDir() {
		if strings.HasSuffix(to, "/") {
			return command.Usagef(c, "directory %s does not exist", to)
		}
		dir = filepath.Dir(to)
		name = filepath.Base(to)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return command.Usagef(c, "cannot open the destination directory: %v", err)
	}
	defer root.Close()
	return download(func(archive io.Reader) error { return unpackTree(root, name, archive, c.Bool("archive")) })
}

// put uploads an archive, and prints what the host has dropped from it.
func put(
	ctx context.Context, e *command.Env, cl *client.Client, ct, path string, archive io.Reader, rename, asRoot bool,
) error {
	reply, err := cl.PutFiles(ctx, ct, path, archive, rename, asRoot)
	for _, note := range reply.Notes {
		e.Progressf("warning: %s", note)
	}
	return err
}

func copyIn(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, from, ct, path string) error {
	if from == "-" {
		return put(ctx, e, cl, ct, path, e.Stdin, false, false)
	}
	if _, err := os.Lstat(from); err != nil {
		return command.Usagef(c, "cannot read the source: %v", err)
	}
	archive, w := io.Pipe()
	packed := make(chan error, 1)
	go func() {
		err := packTree(ctx, from, w)
		w.CloseWithError(err)
		packed <- err
	}()
	err := put(ctx, e, cl, ct, path, archive, true, !c.Bool("archive"))
	archive.CloseWithError(io.ErrClosedPipe) // the agent may have refused before it has read all
	if why := <-packed; why != nil && !errors.Is(why, io.ErrClosedPipe) {
		return api.Errorf(api.CodeFailed, "", "the copy is incomplete: %v", why)
	}
	return err
}
