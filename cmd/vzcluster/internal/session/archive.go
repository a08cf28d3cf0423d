package session

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

// packTree writes a local file or directory as a tar archive. Entry names start with its base name. The host drops
// devices and reports them.
func packTree(ctx context.Context, from string, w io.Writer) error {
	from, err := filepath.Abs(from)
	if err != nil {
		return err
	}
	top, err := fstree.Open(from, fstree.Clean(filepath.Base(from)))
	if err != nil {
		return err
	}
	defer top.Close()
	out := tarfile.NewWriter(w)
	err = new(fstree.Reader).Read(ctx, top, func(e *fstree.Entry, h *tar.Header) error { return e.Pack(out, h) })
	if err != nil {
		return err // no trailer, so the archive is recognizably incomplete
	}
	return out.Close()
}

// unpackTree extracts an untrusted archive without writing outside root. A non-empty name replaces the first path
// element.
func unpackTree(root *os.Root, name string, archive io.Reader, owners bool) error {
	w := fstree.Writer{Root: root, Mode: fstree.Merge, Personal: true}
	err := w.Unpack(archive, ".", name, func(h *tar.Header) error {
		if !owners {
			h.Uid = -1
			h.Gid = -1
		}
		return nil
	})
	if errors.Is(err, syscall.EISDIR) {
		return fmt.Errorf("%w; remove that directory from %s, or copy to another place", err, root.Name())
	}
	return err
}
