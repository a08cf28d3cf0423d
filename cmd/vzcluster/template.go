package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/runtime/image"
)

func templateCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "template", Usage: "manage templates, the root file systems that containers are created from",
		Subcommands: []*cli.Command{
			{Name: "list", Aliases: []string{"ls"}, Usage: "list templates", Action: e.with(0, 0, e.listTemplates)},
			{
				Name: "show", Usage: "show a template and the changes that prepared it for migration", ArgsUsage: "NAME",
				Action: e.with(1, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
					t, err := cl.Template(ctx, c.Args().First())
					if err != nil {
						return err
					}
					return e.show(c, t, templateRecord(t))
				}),
			},
			{
				Name: "import", Usage: "import a template from an archive, a directory or an OCI image", ArgsUsage: "NAME FILE|DIR|docker://IMAGE|-",
				Description: `The source can be:
  - a tar archive of a root file system (plain, gz, xz or zst), such as an OpenVZ template
  - a directory that contains a root file system
  - an OCI image: the output of 'docker save', an image layout, or docker://IMAGE
  - '-' to read an archive from standard input

Example:
  vzcluster template import alpine docker://docker.io/library/alpine:3.22`,
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "keyring", Usage: "require a signature by a key in `FILE` (from gpg --export)"},
					&cli.StringFlag{Name: "signature", Usage: "read the detached signature from `FILE` (default: the archive's name plus .asc)"},
				},
				Action: e.with(2, 2, e.importTemplate),
			},
			{
				Name: "build", Usage: "build a template from distribution packages and upload it", ArgsUsage: "NAME",
				Description: "NAME is one of " + strings.Join(image.Recipes(), ", ") + ".\n" +
					"With --suite, NAME can be any name. The build runs on this machine.",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "include", Usage: "install these comma-separated `PACKAGES` too"},
					&cli.StringFlag{Name: "suite", Usage: "build `RECIPE` and store it as NAME"},
					&cli.BoolFlag{Name: "fresh", Usage: "rebuild the template even if it is cached"},
				},
				Action: e.buildTemplate,
			},
			{
				Name: "rm", Aliases: []string{"remove"}, Usage: "remove a template that no container uses", ArgsUsage: "NAME",
				Description: "A template is also in use while a snapshot or a container in the trash depends on it.",
				Action:      e.with(1, 1, e.dropTemplate),
			},
			templateGCCommand(e),
		},
	}
}

func (e *env) listTemplates(ctx context.Context, c *cli.Context, cl *client.Client) error {
	ts, err := cl.Templates(ctx)
	if err != nil {
		return err
	}
	return e.show(c, ts, templateView(ts))
}

func (e *env) dropTemplate(ctx context.Context, c *cli.Context, cl *client.Client) error {
	name := c.Args().First()
	if err := cl.DropTemplate(ctx, name); err != nil {
		return err
	}
	return e.show(c, map[string]string{"removed": name}, view{names: []string{name}, text: "removed " + name + "\n"})
}

func (e *env) buildTemplate(c *cli.Context) error {
	name, recipe := c.Args().First(), c.String("suite")
	if recipe == "" {
		recipe = name
	}
	include := strings.FieldsFunc(c.String("include"), func(r rune) bool { return r == ',' || r == ' ' })
	return e.with(1, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
		if err := image.CheckBuild(recipe, include); err != nil {
			return usagef(c, "%v", err)
		}
		if _, err := cl.Status(ctx); err != nil {
			return err // better now than after minutes of building
		}
		file, err := image.Build(ctx, recipe, image.BuildOptions{Include: include, Fresh: c.Bool("fresh"), Log: e.stderr})
		if err != nil {
			return err
		}
		return e.sendTemplate(ctx, c, cl, source{name: name, path: file, says: "built from " + recipe})
	})(c)
}

func (e *env) importTemplate(ctx context.Context, c *cli.Context, cl *client.Client) error {
	path := c.Args().Get(1)
	s := source{name: c.Args().First(), path: path, says: "imported from " + path}
	if c.IsSet("keyring") || c.IsSet("signature") {
		return e.sendSigned(ctx, c, cl, s)
	}
	return e.sendTemplate(ctx, c, cl, s)
}

// sendSigned sends a copy of the very bytes whose signature was checked.
func (e *env) sendSigned(ctx context.Context, c *cli.Context, cl *client.Client, s source) error {
	signature, keyring := cmp.Or(c.String("signature"), s.path+".asc"), c.String("keyring")
	for _, file := range []string{s.path, signature, keyring} {
		if st, err := os.Stat(file); err != nil || !st.Mode().IsRegular() {
			return usagef(c, "%q is not a regular file; a signed import needs the archive, --signature and --keyring as files", file)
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
	key, err := image.Verify(ctx, io.NewSectionReader(checked, 0, size), signature, keyring)
	if errors.Is(err, image.ErrUnsigned) {
		return api.Errorf(api.CodeRefused, "download the archive and the key from their publisher again",
			"cannot import %s: %v", s.path, err)
	} else if err != nil {
		return err
	}
	s.path, s.says = checked.Name(), s.says+", signed by "+key
	return e.sendTemplate(ctx, c, cl, s)
}

// source is where a template's archive comes from.
type source struct {
	name string
	path string // a file, a directory, or - for stdin
	says string // kept with the template
}

func (e *env) sendTemplate(ctx context.Context, c *cli.Context, cl *client.Client, s source) error {
	archive, err := e.open(ctx, s.path)
	if err != nil {
		return api.Errorf(api.CodeUsage, "", "cannot read %s: %v", s.path, err)
	}
	defer archive.Close()
	e.progress("uploading %s", s.name)
	t, err := cl.PutTemplate(ctx, s.name, url.Values{"systemd": {"auto"}, "source": {s.says}}, archive)
	if err != nil {
		return err
	}
	for _, p := range t.Prepared {
		e.progress("prepared: %s", p)
	}
	return e.show(c, t, templateView([]api.Template{t}))
}

// open opens what a template is made of; - is stdin.
func (e *env) open(ctx context.Context, from string) (io.ReadCloser, error) {
	if from == "-" {
		return io.NopCloser(e.stdin), nil
	}
	if image.RegistrySource(from) {
		e.progress("downloading %s", from)
	}
	return image.OpenSource(ctx, from, image.OpenOptions{})
}

// lookInto reads one file of a root file system; see image.LookInto.
func lookInto(source string, names ...string) ([]byte, error) {
	return image.LookInto(source, names...)
}
