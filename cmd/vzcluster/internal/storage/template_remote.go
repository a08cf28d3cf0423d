package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/simplestreams"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
	"github.com/vzcluster/vzcluster/runtime/template"
)

const (
	remotePrefix   = "images:" // marks an image of the image server
	serverVariable = "VZCLUSTER_IMAGE_SERVER"
)

// imageServer returns the server that this command downloads from. Agents never contact it.
func imageServer(e *command.Env) simplestreams.Server {
	return simplestreams.Server(cmp.Or(e.Getenv(serverVariable), simplestreams.DefaultServer))
}

// references returns all that can follow remotePrefix to name an image. Without the architecture at its end, a
// reference means that of this machine.
func references(i simplestreams.Image) (all []string) {
	for _, alias := range i.Aliases {
		all = append(all, alias+"/"+i.Architecture)
		if i.Architecture == runtime.GOARCH {
			all = append(all, alias)
		}
	}
	return all
}

func listRemote(e *command.Env, c *cli.Context) error {
	images, err := imageServer(e).Images(c.Context)
	if err != nil {
		return api.Errorf(api.CodeFailed, "check the network, or name another server in "+serverVariable, "%v", err)
	}
	filter := strings.ToLower(strings.TrimPrefix(c.Args().First(), remotePrefix))
	images = slices.DeleteFunc(images, func(i simplestreams.Image) bool {
		matches := strings.Contains(strings.ToLower(strings.Join(references(i), " ")), filter)
		wantedArchitecture := i.Architecture == runtime.GOARCH || strings.HasSuffix(filter, i.Architecture)
		return !matches || !wantedArchitecture
	})
	v := view.View{Header: []string{"NAME", "DESCRIPTION", "SIZE", "VERSION", "ALIASES"}, WideColumns: 1}
	for _, i := range images {
		name := remotePrefix + i.Name
		if i.Architecture != runtime.GOARCH {
			name += "/" + i.Architecture
		}
		v.Names = append(v.Names, name)
		v.Rows = append(v.Rows,
			[]string{name, i.Description, cluster.Bytes(i.Root.Size), i.Version, strings.Join(i.Aliases, ",")})
	}
	return e.Show(c, images, v)
}

// openRemote downloads and verifies an image, and opens it as an archive. References that stand for the same template
// name the same image.
func openRemote(ctx context.Context, e *command.Env, s templateSource) (io.ReadCloser, error) {
	server := imageServer(e)
	images, err := server.Images(ctx)
	if err != nil {
		return nil, api.Errorf(api.CodeFailed, "check the network, or name another server in "+serverVariable,
			"%v", err)
	}
	same := func(ref string) bool { return flags.TemplateName(remotePrefix+ref) == flags.TemplateName(s.path) }
	at := slices.IndexFunc(images, func(i simplestreams.Image) bool { return slices.ContainsFunc(references(i), same) })
	if at < 0 {
		return nil, api.Errorf(api.CodeNotFound, "see 'vzcluster template ls --remote'",
			"the image server %s has no container image for %s", server, flags.TemplateName(s.path))
	}
	found := images[at]
	e.Progressf("downloading %s%s %s (%s) from %s", remotePrefix, found.Name, found.Version,
		cluster.Bytes(found.Root.Size), server)
	f, err := os.CreateTemp("", "vzcluster-image-")
	if err != nil {
		return nil, fmt.Errorf("%w; set TMPDIR to use another directory", err)
	}
	if err := errors.Join(server.Download(ctx, found.Root, f), f.Close()); err != nil {
		return nil, api.Errorf(api.CodeFailed, "", "%v", errors.Join(err, os.Remove(f.Name())))
	}
	archive, err := template.OpenSource(ctx, f.Name(), s.options)
	if err != nil {
		return nil, errors.Join(err, os.Remove(f.Name()))
	}
	return downloaded{archive, f.Name()}, nil
}

// downloaded is an archive whose file is deleted when it is closed.
type downloaded struct {
	io.ReadCloser
	file string
}

func (d downloaded) Close() error { return errors.Join(d.ReadCloser.Close(), os.Remove(d.file)) }
