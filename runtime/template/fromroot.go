package template

import (
	"archive/tar"
	"context"
	"fmt"
	"io"
	"path"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

// ownFiles matches what belongs to one machine or to one boot. An import removes most of it too, but only from the
// image. The archive is kept as it is, and is part of every backup of a container that uses the template.
func ownFiles() []string {
	return []string{
		"dev/*", "proc/*", "run/*", "sys/*",
		"etc/machine-id", "var/lib/dbus/machine-id", "var/log/journal/*",
		"etc/ssh/ssh_host_*", "etc/dropbear/dropbear_*_host_key",
		"var/lib/systemd/random-seed", "var/lib/systemd/credential.secret", "var/lib/urandom/random-seed",
		"var/lib/cloud/data", "var/lib/cloud/instance", "var/lib/cloud/instances", "var/lib/cloud/seed",
	}
}

func isOwnFile(e *fstree.Entry) bool {
	if e.Name == "var/lib/dbus/machine-id" && e.Type() == tar.TypeSymlink { // it points to the other one
		return false
	}
	return slices.ContainsFunc(ownFiles(), func(pattern string) bool {
		matches, _ := path.Match(pattern, e.Name) // the patterns are valid
		return matches
	})
}

// PackRoot writes the root of a container as an archive for Import, without the identity of that container. The files
// must not change meanwhile. Unlike TarDir, it needs little memory whatever the files are.
func PackRoot(ctx context.Context, root string, w io.Writer) error {
	top, err := fstree.Open(root+"/", ".")
	if err != nil {
		return fmt.Errorf("failed to pack the files: %w", err)
	}
	defer top.Close()
	out := tarfile.NewWriter(w)
	in := fstree.Reader{Xattr: portable, LinkBytes: fstree.MaxLinkBytes}
	err = in.Read(ctx, top, func(e *fstree.Entry, h *tar.Header) error {
		if isOwnFile(e) {
			return fstree.ErrOmit
		}
		h.AccessTime = time.Time{}
		if e.Name != "." {
			h.Name = "./" + e.Name
		}
		return e.Pack(out, h)
	})
	if err == nil {
		err = out.Close()
	}
	if err != nil {
		return fmt.Errorf("failed to pack the files: %w", err)
	}
	return nil
}
