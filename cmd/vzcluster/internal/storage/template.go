package storage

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
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/simplestreams"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
	"github.com/vzcluster/vzcluster/runtime/template"
)

func templateCommand() *cli.Command {
	return &cli.Command{
		Name: "template", Usage: "manage templates, the root file systems that containers are created from",
		Subcommands: []*cli.Command{
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list templates, or the images of an image server",
				ArgsUsage: "[FILTER]",
				Description: "With --remote, it lists the images whose names contain FILTER. The server is\n" +
					simplestreams.DefaultServer + " unless " + serverVariable + " names another.",
				Flags: []cli.Flag{&cli.BoolFlag{Name: "remote", Usage: "list the images of the image server"}},
				Action: func(c *cli.Context) error {
					if c.Bool("remote") {
						return command.WithEnv(0, 1, listRemote)(c)
					}
					return command.WithClient(0, 0, listTemplates)(c)
				},
			},
			{
				Name: "show", Usage: "show a template and the changes that prepared it for migration",
				ArgsUsage: "NAME",
				Action: command.WithClient(1,
					1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
						t, err := cl.Template(ctx, c.Args().First())
						if err != nil {
							return err
						}
						return e.Show(c, t, view.Template(t))
					}),
			},
			{
				Name: "import", Usage: "import a template from an archive, a directory or an image",
				ArgsUsage: "NAME SOURCE [ROOTFS]",
				Description: `The source can be:
  - a tar archive of a root file system (plain, gz, xz or zst), such as an OpenVZ template
  - a directory that contains a root file system
  - an OCI image: the output of 'docker save', an image layout, or docker://IMAGE
  - an Incus or LXC image: one file, or its metadata archive followed by ROOTFS
  - images:NAME, one of the images that 'template list --remote' shows
  - '-' to read an archive from standard input

Example:
  vzcluster template import alpine docker://docker.io/library/alpine:3.22`,
				Flags: []cli.Flag{
					&cli.StringFlag{
						Name: "keyring", Usage: "require a signature by a key in `FILE` (from gpg --export)",
					},
					&cli.StringFlag{
						Name:  "signature",
						Usage: "read the detached signature from `FILE` (default: the archive's name plus .asc)",
					},
					&cli.BoolFlag{Name: "files-only", Usage: "accept the dump of a container, and ignore its settings"},
				},
				Action: command.WithClient(2, 3, importTemplate),
			},
			{
				Name: "create", Usage: "make a template of the files of a container", ArgsUsage: "NAME",
				Description: `The container may run, and is frozen only for the final changes. The template has no machine ID
and no SSH host keys. It has all other secrets, such as passwords and private keys. It lacks
the container's volumes and settings.

Example:
  vzcluster template create lamp --from web`,
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "from", Usage: "copy the files of the container `CT`"},
					&cli.StringFlag{Name: "snapshot", Usage: "use its snapshot `NAME` instead of the current state"},
				},
				Action: command.WithClient(1, 1, createTemplate),
			},
			{
				Name: "build", Usage: "build a template from distribution packages and upload it", ArgsUsage: "NAME",
				Description: "NAME is one of " + strings.Join(template.Recipes(), ", ") + ".\n" +
					"With --suite, NAME can be any name. The build runs on this machine.",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "include", Usage: "install these comma-separated `PACKAGES` too"},
					&cli.StringFlag{Name: "suite", Usage: "build `RECIPE` and store it as NAME"},
					&cli.BoolFlag{Name: "fresh", Usage: "rebuild the template even if it is cached"},
				},
				Action: command.WithClient(1, 1, buildTemplate),
			},
			{
				Name: "rm", Aliases: []string{"remove"}, Usage: "remove a template that no container uses",
				ArgsUsage:   "NAME",
				Description: "A template is also in use while a snapshot or a container in the trash depends on it.",
				Action:      command.WithClient(1, 1, removeTemplate),
			},
			templateGCCommand(),
		},
	}
}

func listTemplates(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	ts, err := cl.Templates(ctx)
	if err != nil {
		return err
	}
	return e.Show(c, ts, view.Templates(ts))
}

func removeTemplate(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	name := c.Args().First()
	if err := cl.DeleteTemplate(ctx, name); err != nil {
		return err
	}
	return e.Show(c, map[string]string{"removed": name},
		view.View{Names: []string{name}, Text: "removed " + name + "\n"})
}

func createTemplate(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	if c.String("from") == "" {
		return command.Usagef(c, "name the container with --from CT")
	}
	t, err := cl.CreateTemplate(ctx, c.String("from"),
		api.TemplateCreateRequest{Name: c.Args().First(), Snapshot: c.String("snapshot")})
	if err != nil {
		return err
	}
	for _, note := range t.Notes {
		e.Progressf("warning: %s", note)
	}
	return e.Show(c, t, view.Templates([]api.Template{t}))
}

func buildTemplate(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	name := c.Args().First()
	recipe := c.String("suite")
	if recipe == "" {
		recipe = name
	}
	include := strings.FieldsFunc(c.String("include"), func(r rune) bool { return r == ',' || r == ' ' })
	if err := template.CheckBuild(recipe, include); err != nil {
		return command.Usagef(c, "%v", err)
	}
	if _, err := cl.Templates(ctx); err != nil {
		return err // fail now, not after minutes of building
	}
	options := buildOptions(e)
	options.Include = include
	options.Fresh = c.Bool("fresh")
	file, err := template.Build(ctx, recipe, options)
	if err != nil {
		return err
	}
	return uploadTemplate(ctx, e, c, cl, templateSource{name: name, path: file})
}

func buildOptions(e *command.Env) template.BuildOptions {
	options := template.BuildOptions{Log: e.Stderr}
	if cache, err := os.UserCacheDir(); err == nil && os.Geteuid() != 0 { // only root can write to the default
		options.CacheDir = filepath.Join(cache, "vzcluster", "templates")
	}
	return options
}

func importTemplate(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	path := c.Args().Get(c.NArg() - 1)
	s := templateSource{name: c.Args().First(), path: path}
	s.options.FilesOnly = c.Bool("files-only")
	if c.NArg() == 3 {
		s.options.Metadata = c.Args().Get(1)
	}
	needsFile := s.options.FilesOnly || c.NArg() == 3
	if path == "-" && needsFile {
		return command.Usagef(c, "a split image or a dump must be a file, not standard input")
	}
	if c.IsSet("keyring") || c.IsSet("signature") {
		return uploadSigned(ctx, e, c, cl, s)
	}
	return uploadTemplate(ctx, e, c, cl, s)
}

// uploadSigned verifies and uploads a private copy, so that the archive cannot change in between.
func uploadSigned(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, s templateSource) error {
	signature := cmp.Or(c.String("signature"), s.path+".asc")
	keyring := c.String("keyring")
	for _, file := range []string{s.path, signature, keyring} {
		if st, err := os.Stat(file); err != nil || !st.Mode().IsRegular() {
			return command.Usagef(c,
				"%q is not a regular file; a signed import needs the archive, --signature and --keyring as files", file)
		}
	}
	archive, err := os.Open(s.path)
	if err != nil {
		return err
	}
	defer archive.Close()
	checked, err := os.CreateTemp("", "vzcluster-signed-")
	if err != nil {
		return err
	}
	defer os.Remove(checked.Name())
	defer checked.Close()
	size, err := io.Copy(checked, archive)
	if err != nil {
		return fmt.Errorf("failed to copy %s for verification (set TMPDIR to use another directory): %w", s.path, err)
	}
	key, err := template.Verify(ctx, io.NewSectionReader(checked, 0, size), signature, keyring)
	if errors.Is(err, template.ErrUnsigned) {
		return api.Errorf(api.CodeRefused, "download the archive and the key from their publisher again",
			"cannot import %s: %v", s.path, err)
	} else if err != nil {
		return err
	}
	e.Progressf("%s is signed by %s", s.path, key)
	s.path = checked.Name()
	return uploadTemplate(ctx, e, c, cl, s)
}

// templateSource is where a template's archive comes from.
type templateSource struct {
	name    string
	path    string // a file, a directory, an image reference, or - for stdin
	options template.OpenOptions
}

func uploadTemplate(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, s templateSource) error {
	t, err := upload(ctx, e, cl, s)
	if err != nil {
		return err
	}
	for _, p := range t.Prepared {
		e.Progressf("prepared: %s", p)
	}
	return e.Show(c, t, view.Templates([]api.Template{t}))
}

func upload(ctx context.Context, e *command.Env, cl *client.Client, s templateSource) (api.Template, error) {
	archive, err := s.open(ctx, e)
	if known := new(api.Error); errors.As(err, &known) {
		return api.Template{}, err
	} else if err != nil {
		return api.Template{}, api.Errorf(api.CodeUsage, "", "cannot read %s: %v", s.path, err)
	}
	defer archive.Close()
	e.Progressf("uploading %s", s.name)
	return cl.PutTemplate(ctx, s.name, nil, archive)
}

// open opens the source as an archive.
func (s templateSource) open(ctx context.Context, e *command.Env) (io.ReadCloser, error) {
	s.options.Notef = func(format string, args ...any) { e.Progressf("warning: "+format, args...) }
	switch {
	case s.path == "-":
		return io.NopCloser(e.Stdin), nil
	case strings.HasPrefix(s.path, remotePrefix):
		return openRemote(ctx, e, s)
	case template.RegistrySource(s.path):
		e.Progressf("downloading %s", s.path)
	}
	return template.OpenSource(ctx, s.path, s.options)
}
