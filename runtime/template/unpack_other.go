//go:build !linux

package template

import (
	"context"
	"errors"
	"io"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// errNeedsLinux is returned on other systems, which only read archives and directories for the client commands.
var errNeedsLinux = errors.New("unpacking an image needs Linux")

func unpack(io.Reader, string, ImportOptions, *spool) ([]string, error) { return nil, errNeedsLinux }

func unpackLayers(context.Context, v1.Image, string, ImportOptions, *spool) ([]string, error) {
	return nil, errNeedsLinux
}

func writeConfig(v1.Image, string) error { return errNeedsLinux }
