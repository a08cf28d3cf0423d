package fstree

import (
	"archive/tar"
	"context"
	"fmt"
	"os"

	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

// Copy gives the empty directory to the metadata and the contents of from, which a container may control. It keeps
// ACLs, the attributes that are Copyable, hard links, holes and the whiteouts of overlays. It omits sockets, other
// devices and the contents of other mounts.
func Copy(ctx context.Context, from, to *os.File) error {
	top, err := OpenAt(from, ".")
	if err != nil {
		return err
	}
	defer top.Close()
	r := Reader{Live: true, Xattr: Copyable, LinkBytes: MaxLinkBytes}
	w := Writer{Root: Confined{to, NoLinks}}
	err = r.Read(ctx, top, func(e *Entry, h *tar.Header) error {
		if whiteout := e.Type() == tar.TypeChar && e.Rdev == 0; e.IsDevice() && !whiteout {
			return ErrOmit
		}
		if err := w.Write(h, e.copyTo); err != nil {
			return fmt.Errorf("%s: %w", e.Name, err)
		}
		if e.Type() == tar.TypeDir && e.Dev != top.Dev {
			return ErrSkipContents
		}
		return nil
	})
	if err != nil {
		return err
	}
	return w.Finish()
}

func (e *Entry) copyTo(to *os.File) error {
	from, err := e.Open(os.O_RDONLY)
	if err != nil {
		return err
	}
	defer from.Close()
	return tarfile.CopyData(to, from, e.Size)
}
