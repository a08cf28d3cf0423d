package image

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/tarfile"
)

// TarDir writes a local directory as a tar archive for Import. It keeps numeric owners, extended attributes, ACLs,
// holes and hard links, and skips sockets. It also writes the devices and attributes that an import drops, so that the
// import reports them. The output is deterministic. If the tree changes meanwhile, TarDir fails and does not write the
// end-of-archive marker.
func TarDir(ctx context.Context, dir string, w io.Writer) error { return tarDir(ctx, dir, w, nil) }

func tarDir(ctx context.Context, dir string, w io.Writer, large *spool) error {
	out := tarfile.NewWriter(w)
	first := map[[2]uint64]string{} // first name of each hard-linked file, by device and inode
	read := stamps{}
	err := filepath.WalkDir(dir, func(p string, _ fs.DirEntry, err error) error {
		if err = errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		name, err := filepath.Rel(dir, p)
		if err == nil {
			err = read.record(p)
		}
		if name == "." {
			name = ""
		}
		if err == nil {
			err = tarEntry(out, p, "./"+name, first, large)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return errChanged(p)
		}
		return err
	})
	if err == nil {
		err = read.verify(ctx, dir)
	}
	if err == nil {
		err = out.Close()
	}
	if err != nil {
		return fmt.Errorf("failed to pack %s: %w", dir, err)
	}
	return nil
}

func tarEntry(out *tarfile.Writer, p, name string, first map[[2]uint64]string, large *spool) error {
	info, err := os.Lstat(p)
	if err != nil {
		return err
	}
	if info.Mode()&fs.ModeSocket != 0 {
		return nil
	}
	link := ""
	if info.Mode()&fs.ModeSymlink != 0 {
		if link, err = os.Readlink(p); err != nil {
			return err
		}
	}
	h, err := tar.FileInfoHeader(info, link)
	if err != nil {
		return err
	}
	st := info.Sys().(*syscall.Stat_t)
	h.Name, h.Format, h.Uname, h.Gname = name, tar.FormatPAX, "", ""
	h.AccessTime, h.ChangeTime = time.Time{}, time.Time{} // they would make the output differ between runs
	if info.IsDir() {
		h.Name = strings.TrimSuffix(name, "/") + "/"
	}
	if id := [2]uint64{uint64(st.Dev), st.Ino}; st.Nlink > 1 && info.Mode().IsRegular() {
		if to, ok := first[id]; ok {
			h.Typeflag, h.Linkname, h.Size = tar.TypeLink, to, 0
			return out.WriteHeader(h)
		}
		first[id] = name
	}
	if err := tarXattrs(h, p, large); err != nil {
		return err
	}
	if err := tarfile.AddACLs(h, p); err != nil {
		return err
	}
	if h.Typeflag != tar.TypeReg {
		return out.WriteHeader(h)
	}
	f, err := os.OpenFile(p, os.O_RDONLY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := out.WriteFile(h, f); errors.Is(err, tarfile.ErrShrunk) {
		return errChanged(p)
	} else if err != nil {
		return fmt.Errorf("failed to read %s: %w", p, err)
	}
	return nil
}

// tarXattrs adds the extended attributes of a file, apart from its ACLs and those that only this machine gives it.
func tarXattrs(h *tar.Header, p string, large *spool) error {
	spooled, err := large.get(p)
	names, err2 := listXattrs(p)
	if err := errors.Join(err, err2); err != nil {
		return fmt.Errorf("failed to list the attributes of %s: %w", p, err)
	}
	spooled.AddTo(h)
	for _, name := range names {
		namespace, _, _ := strings.Cut(name, ".")
		if !slices.Contains([]string{"user", "trusted", "security"}, namespace) ||
			name == "security.selinux" || name == spoolXattr {
			continue
		}
		value := make([]byte, maxXattr)
		n, err := unix.Lgetxattr(p, name, value)
		if err != nil {
			return fmt.Errorf("failed to read attribute %s of %s: %w", name, p, err)
		}
		tarfile.Xattrs{name: string(value[:n])}.AddTo(h)
	}
	return nil
}

// listXattrs does not follow a symbolic link.
func listXattrs(p string) ([]string, error) {
	n, err := unix.Llistxattr(p, nil)
	if err != nil || n == 0 {
		return nil, nil // a file system without extended attributes
	}
	list := make([]byte, n)
	if n, err = unix.Llistxattr(p, list); err != nil {
		return nil, err
	}
	return strings.FieldsFunc(string(list[:n]), func(r rune) bool { return r == 0 }), nil
}
