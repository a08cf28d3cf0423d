package template

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

// TarDir writes a local directory as a tar archive for Import. It keeps numeric owners, extended attributes, ACLs,
// holes and hard links, and skips sockets. It also writes the devices and attributes that an import drops, so that the
// import reports them. The output is deterministic. If the tree changes meanwhile, TarDir fails and does not write the
// end-of-archive marker.
func TarDir(ctx context.Context, dir string, w io.Writer) error { return tarDir(ctx, dir, w, nil) }

func tarDir(ctx context.Context, dir string, w io.Writer, large *spool) error {
	out := tarfile.NewWriter(w)
	read := stamps{}
	in := fstree.Reader{Sorted: true, Xattr: portable, LinkBytes: math.MaxInt}
	top, err := fstree.Open(dir, ".")
	if err != nil {
		return fmt.Errorf("failed to pack %s: %w", dir, err)
	}
	defer top.Close()
	err = in.Read(ctx, top, func(e *fstree.Entry, h *tar.Header) error {
		read[e.Name] = stampOf(e)
		h.AccessTime = time.Time{} // it would make the output differ between runs
		if e.Name != "." {
			h.Name = "./" + e.Name
		}
		spooled, err := large.get(filepath.Join(dir, e.Name))
		if h.Typeflag != tar.TypeLink {
			spooled.AddTo(h)
		}
		if err == nil {
			err = e.Pack(out, h)
		}
		if errors.Is(err, tarfile.ErrShrunk) {
			return errChanged(filepath.Join(dir, e.Name))
		}
		return err
	})
	if err == nil {
		err = read.verify(ctx, dir)
	}
	if gone, is := errors.AsType[*fs.PathError](err); is && errors.Is(err, fs.ErrNotExist) {
		err = errChanged(filepath.Join(dir, gone.Path))
	}
	if err == nil {
		err = out.Close()
	}
	if err != nil {
		return fmt.Errorf("failed to pack %s: %w", dir, err)
	}
	return nil
}

// portable leaves out the extended attributes that only this machine gives a file.
func portable(xattr string) bool {
	namespace, _, _ := strings.Cut(xattr, ".")
	return slices.Contains([]string{"user", "trusted", "security"}, namespace) &&
		xattr != "security.selinux" && xattr != spoolXattr
}
