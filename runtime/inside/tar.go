package inside

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/tarfile"
)

// Find implements runtime.Inside. It does not follow a link in the last element.
func (r *Root) Find(name string) error {
	f, err := r.open(clean(name), unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	return f.Close()
}

// Pack implements runtime.Inside. Owners and the ids in ACLs are those that the container sees. It keeps holes and
// omits sockets and devices. It packs a link as a link, unless name ends in a slash.
func (r *Root) Pack(name string, w io.Writer) error {
	tw := tarfile.NewWriter(w)
	top := clean(name)
	if strings.HasSuffix(name, "/") || top == "." {
		f, err := r.open(top, unix.O_PATH|unix.O_DIRECTORY, 0)
		if err != nil {
			return err
		}
		defer f.Close()
		if err := r.packDir(tw, f, strings.TrimPrefix(path.Base(top), ".")); err != nil {
			return err
		}
		return tw.Close()
	}
	parent, err := r.openDir(path.Dir(top), false)
	if err != nil {
		return err
	}
	defer parent.Close()
	if err := r.pack(tw, parent, path.Base(top), path.Base(top)); err != nil {
		return err
	}
	return tw.Close()
}

// pack writes one directory entry recursively.
func (r *Root) pack(tw *tarfile.Writer, parent *os.File, name, as string) error {
	var st unix.Stat_t
	if err := unix.Fstatat(int(parent.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return &os.PathError{Op: "stat", Path: as, Err: err}
	}
	h := r.header(as, st)
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFDIR:
		fd, err := unix.Openat(int(parent.Fd()), name, unix.O_PATH|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		if err != nil {
			return &os.PathError{Op: "open", Path: as, Err: err}
		}
		f := os.NewFile(uintptr(fd), name)
		defer f.Close()
		return r.packDir(tw, f, as)
	case unix.S_IFLNK:
		buf := make([]byte, unix.PathMax)
		n, err := unix.Readlinkat(int(parent.Fd()), name, buf)
		if err != nil {
			return &os.PathError{Op: "readlink", Path: as, Err: err}
		}
		h.Typeflag, h.Linkname = tar.TypeSymlink, string(buf[:n])
		return tw.WriteHeader(h)
	case unix.S_IFIFO:
		f, err := openEntry(parent, name)
		if err != nil {
			return err
		}
		defer f.Close()
		h.Typeflag = tar.TypeFifo
		if err := r.addACLs(h, f); err != nil {
			return err
		}
		return tw.WriteHeader(h)
	case unix.S_IFREG:
		return r.packFile(tw, parent, name, as)
	}
	return nil
}

// packFile writes a regular file. It fails if the file shrinks, because the header already has the size.
func (r *Root) packFile(tw *tarfile.Writer, parent *os.File, name, as string) error {
	f, st, err := openRegular(parent, name)
	if err != nil {
		return err
	}
	defer f.Close()
	h := r.header(as, st)
	h.Typeflag, h.Size = tar.TypeReg, st.Size
	if err := r.addACLs(h, f); err != nil {
		return err
	}
	if err := tw.WriteFile(h, f); err != nil {
		return fmt.Errorf("%s: %w", as, err)
	}
	return nil
}

// packDir writes an open directory and its contents. The name is empty for the root itself.
func (r *Root) packDir(tw *tarfile.Writer, dir *os.File, as string) error {
	var st unix.Stat_t
	if err := unix.Fstat(int(dir.Fd()), &st); err != nil {
		return &os.PathError{Op: "stat", Path: as, Err: err}
	}
	if as != "" {
		h := r.header(as+"/", st)
		h.Typeflag = tar.TypeDir
		if err := r.addACLs(h, dir); err != nil {
			return err
		}
		if err := tw.WriteHeader(h); err != nil {
			return err
		}
	}
	list, err := os.Open(fmt.Sprintf("/proc/self/fd/%d", dir.Fd()))
	if err != nil {
		return err
	}
	names, err := list.Readdirnames(-1)
	list.Close()
	if err != nil {
		return &os.PathError{Op: "list", Path: as, Err: err}
	}
	for _, name := range names {
		if err := r.pack(tw, dir, name, path.Join(as, name)); err != nil && !errors.Is(err, os.ErrNotExist) { // deleted meanwhile
			return err
		}
	}
	return nil
}

func (r *Root) header(name string, st unix.Stat_t) *tar.Header {
	return &tar.Header{
		Name: name, Mode: int64(st.Mode & 0o7777), Uid: r.containerID(st.Uid), Gid: r.containerID(st.Gid),
		ModTime: time.Unix(st.Mtim.Unix()), Format: tar.FormatPAX,
	}
}

// Unpack implements runtime.Inside. The directory must exist, unless o.Rename is set: then the archive's top entry gets
// the last element of name. Existing files are replaced, but a directory only by a directory. Every entry gets exactly
// the ACLs that it has in the archive, and its times, user attributes and capabilities. tarfile.Policy decides what
// is dropped.
func (r *Root) Unpack(name string, archive io.Reader, o runtime.UnpackOptions) error {
	top, first := clean(name), ""
	if st, err := r.open(top, unix.O_PATH|unix.O_DIRECTORY, 0); err == nil {
		st.Close()
	} else if o.Rename && !strings.HasSuffix(name, "/") {
		top, first = path.Dir(top), path.Base(top)
	}
	into, err := r.openDir(top, false)
	if err != nil {
		return err
	}
	into.Close()
	place := func(name string) string {
		entry := clean(name)
		if first != "" {
			_, rest, _ := strings.Cut(entry, "/")
			entry = path.Join(first, rest)
		}
		return path.Join(top, entry)
	}
	tr, ids := tarfile.NewReader(archive), r.hostIDs()
	var dirs openDirs
	var policy tarfile.Policy
	for {
		h, err := tr.Next()
		if err == io.EOF {
			for _, note := range policy.Notes() {
				if o.Dropped != nil {
					o.Dropped(note)
				}
			}
			return dirs.leave(r, "")
		}
		if err != nil {
			return fmt.Errorf("failed to read the archive: %w", err)
		}
		at := place(h.Name)
		if clean(h.Name) == "." || !policy.Admit(tarfile.Files, "/"+at, h) {
			continue
		}
		if o.AsRoot {
			h.Uid, h.Gid = 0, 0
		}
		h.Linkname = linkTarget(h, place)
		if err := dirs.leave(r, at); err != nil {
			return err
		}
		if err := r.unpack(at, h, tr, ids); err != nil {
			return &os.PathError{Op: "failed to write", Path: "/" + at, Err: err}
		}
		if h.Typeflag == tar.TypeDir {
			dirs = append(dirs, &tar.Header{Name: at, AccessTime: h.AccessTime, ModTime: h.ModTime})
		}
	}
}

// linkTarget returns the target of a link. A hard link names an entry of the archive, so it is mapped with place.
func linkTarget(h *tar.Header, place func(string) string) string {
	if h.Typeflag == tar.TypeLink {
		return place(h.Linkname)
	}
	return h.Linkname
}

// unpack extracts one entry of an archive.
func (r *Root) unpack(name string, h *tar.Header, content *tarfile.Reader, ids tarfile.IDs) error {
	acls, err := tarfile.HeaderACLs(h)
	if err != nil {
		return err
	}
	parent, err := r.openDir(path.Dir(name), true)
	if err != nil {
		return err
	}
	defer parent.Close()
	setPermissions := func(f *os.File) error {
		// Inherited entries go first, or chmod would activate them. chown precedes chmod, because it clears setuid.
		if err := acls.Apply(f, ids); err != nil {
			return err
		}
		own := fmt.Sprintf("/proc/self/fd/%d", f.Fd())
		err := errors.Join(os.Chown(own, r.hostID(h.Uid), r.hostID(h.Gid)), unix.Chmod(own, uint32(h.Mode)&0o7777), r.setXattrs(f, h))
		if err != nil || acls.Size() == 0 {
			return err
		}
		return acls.Apply(f, ids) // chmod changed the mask: bsdtar stores the owning group's permissions in the mode
	}
	if h.Typeflag == tar.TypeDir {
		f, err := r.openDir(name, true) // follows a link to a directory
		if err != nil {
			return err
		}
		defer f.Close()
		return setPermissions(f)
	}
	return swap(parent, path.Base(name), func(tmp string) error {
		fd := int(parent.Fd())
		switch h.Typeflag {
		case tar.TypeReg:
			f, err := create(parent, tmp)
			if err != nil {
				return err
			}
			return errors.Join(content.Extract(f), setPermissions(f), touch(f, "", h), f.Close())
		case tar.TypeSymlink:
			err = unix.Symlinkat(h.Linkname, fd, tmp)
		case tar.TypeFifo:
			if err := unix.Mkfifoat(fd, tmp, 0o600); err != nil {
				return err
			}
			f, err := openEntry(parent, tmp)
			if err != nil {
				return err
			}
			return errors.Join(setPermissions(f), touch(parent, tmp, h), f.Close())
		case tar.TypeLink:
			old, err := r.openDir(path.Dir(h.Linkname), false)
			if err != nil {
				return err
			}
			defer old.Close()
			return unix.Linkat(int(old.Fd()), path.Base(h.Linkname), fd, tmp, 0)
		default:
			return fmt.Errorf("its type %q is unknown", h.Typeflag)
		}
		if err != nil {
			return err
		}
		return errors.Join(unix.Fchownat(fd, tmp, r.hostID(h.Uid), r.hostID(h.Gid), unix.AT_SYMLINK_NOFOLLOW), touch(parent, tmp, h))
	})
}
