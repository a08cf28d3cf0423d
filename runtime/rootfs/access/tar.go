package access

import (
	"archive/tar"
	"cmp"
	"context"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
)

// Find implements runtime.Inside. It does not follow a link in the last element.
func (r *Root) Find(name string) error {
	e, err := r.files.Lookup(fstree.Clean(name))
	if err != nil {
		return err
	}
	return e.Close()
}

// Pack implements runtime.Inside. Owners and the ids in ACLs are those that the container sees. It keeps holes and
// omits sockets and devices. It packs a link as a link, unless name ends in a slash. A mount of a kernel file
// system, such as /proc, becomes an empty directory. Name must not be on such a file system.
func (r *Root) Pack(name string, w io.Writer) error {
	at := fstree.Clean(name)
	if strings.HasSuffix(name, "/") {
		at += "/"
	}
	top, err := r.files.Lookup(at)
	if err != nil {
		return err
	}
	defer top.Close()
	top.Name = path.Base(at)
	kernel := kernelFiles{}
	// A single file on FUSE may also be one of the user's.
	inProcOrSys := slices.Contains([]string{"proc", "sys"}, strings.Split(strings.TrimPrefix(at, "/"), "/")[0])
	isUsers := top.FileSystem() == unix.FUSE_SUPER_MAGIC && !inProcOrSys
	if kernel.has(top) && !isUsers {
		return fmt.Errorf("%s shows the kernel's state, and has no true size; read it with 'vzcluster exec'", name)
	}
	out := tarfile.NewWriter(w)
	in := fstree.Reader{Live: true}
	err = in.Read(context.Background(), top, func(e *fstree.Entry, h *tar.Header) error {
		switch {
		case e.IsDevice():
			return nil
		case e != top && kernel.has(e):
			return packMountPoint(out, h)
		}
		if err := r.ids.ToContainer(h); err != nil {
			return fmt.Errorf("%s: %w", e.Name, err)
		}
		h.AccessTime = time.Time{}
		return e.Pack(out, h)
	})
	if err != nil {
		return err
	}
	return out.Close()
}

// packMountPoint packs a directory as an empty one that belongs to root, and omits a file.
func packMountPoint(out *tarfile.Writer, h *tar.Header) error {
	if h.Typeflag != tar.TypeDir {
		return fstree.ErrOmit
	}
	empty := &tar.Header{Name: h.Name + "/", Typeflag: tar.TypeDir, Mode: 0o755, ModTime: h.ModTime, Format: h.Format}
	if err := out.WriteHeader(empty); err != nil {
		return err
	}
	return fstree.ErrSkipContents
}

// Unpack implements runtime.Inside. The directory must exist, unless o.Rename is set: then the archive's top entry gets
// the last element of name. Existing files are replaced, but a directory only by a directory. Every entry gets exactly
// the ACLs that it has in the archive, and its times, user attributes and capabilities. tarfile.Policy decides what
// is dropped.
func (r *Root) Unpack(name string, archive io.Reader, o runtime.UnpackOptions) error {
	return osthread.RunAsOwner(uint32(r.ids), func() error { return r.unpack(name, archive, o) })
}

func (r *Root) unpack(name string, archive io.Reader, o runtime.UnpackOptions) error {
	top := path.Join("/", name)
	rename := ""
	dir, err := r.openDir(top)
	if err != nil && o.Rename && !strings.HasSuffix(name, "/") {
		rename = path.Base(top)
		top = path.Dir(top)
		dir, err = r.openDir(top)
	}
	if err != nil {
		return err
	}
	dir.Close()
	var policy tarfile.Policy
	accounts := &tarfile.Accounts{ReadFile: func(name string) ([]byte, error) {
		content, _, err := r.read(name)
		return content, err
	}}
	admitted := ""
	err = r.writer().Unpack(archive, top, rename, func(h *tar.Header) error {
		first, _, _ := strings.Cut(path.Join("/", h.Name)[1:], "/")
		if entry := path.Join(top, cmp.Or(rename, first)); o.Admit != nil && entry != admitted {
			if err := o.Admit(entry); err != nil {
				return err
			}
			admitted = entry
		}
		if !policy.Admit(tarfile.Files, "/"+h.Name, h) {
			return fstree.ErrOmit
		}
		if o.AsRoot {
			h.Uid = 0
			h.Gid = 0
		}
		return r.ids.ToHost(h, accounts)
	})
	for _, note := range policy.Notes() {
		if o.Dropped != nil {
			o.Dropped(note)
		}
	}
	return err
}
