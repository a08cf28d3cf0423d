package tree

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/tarfile"
)

// tarTypes maps the types of files to those of entries. Tar has none for sockets.
var tarTypes = map[uint32]byte{
	unix.S_IFREG: tar.TypeReg, unix.S_IFDIR: tar.TypeDir, unix.S_IFLNK: tar.TypeSymlink,
	unix.S_IFIFO: tar.TypeFifo, unix.S_IFCHR: tar.TypeChar, unix.S_IFBLK: tar.TypeBlock,
}

// Packer writes files to a tar archive, with their owners, times, hard links, holes and extended attributes.
type Packer struct {
	To      *tarfile.Writer
	Emptied []string          // directories that are written without their contents
	Omitted []string          // files that are not written
	Alone   bool              // the archive has no Details: omit device files, and fail for attributes that it cannot hold
	Packed  func(bytes int64) // is called with the space that each file takes; may be nil

	first map[fileID]string
}

// Pack writes a path below dir with everything in it. The entries are named relative to dir.
func (p *Packer) Pack(ctx context.Context, dir, name string) error {
	if p.first == nil {
		p.first = map[fileID]string{}
	}
	return walk(ctx, dir, name, p.Emptied, p.pack)
}

func (p *Packer) pack(e *entry) error {
	kind, supported := tarTypes[e.kind()]
	if !supported || e.name == "." || slices.Contains(p.Omitted, e.name) || p.Alone && (kind == tar.TypeChar || kind == tar.TypeBlock) {
		return nil
	}
	a, err := e.attributes()
	if err != nil {
		return err
	}
	h := &tar.Header{
		Name: e.name, Typeflag: kind, Mode: int64(e.Mode & 0o7777), Uid: int(e.Uid), Gid: int(e.Gid), Format: tar.FormatPAX,
		AccessTime: time.Unix(e.Atim.Unix()), ModTime: time.Unix(e.Mtim.Unix()), PAXRecords: map[string]string{},
		Devmajor: int64(unix.Major(e.Rdev)), Devminor: int64(unix.Minor(e.Rdev)),
	}
	if first := p.first[e.id()]; first != "" {
		h.Typeflag, h.Linkname = tar.TypeLink, first
		return p.To.WriteHeader(h)
	}
	if kind != tar.TypeDir && e.Nlink > 1 {
		p.first[e.id()] = e.name
	}
	maps.DeleteFunc(a.Xattrs, func(xattr name, _ []byte) bool { return unusualName(xattr) })
	if x := a.Xattrs.plain(); p.Alone || x.Size() <= tarfile.MaxXattrs {
		x.AddTo(h)
	}
	if p.Packed != nil {
		defer p.Packed(e.Blocks * 512)
	}
	switch kind {
	case tar.TypeDir:
		h.Name += "/"
	case tar.TypeSymlink:
		if h.Linkname, err = os.Readlink(e.path); err != nil {
			return err
		}
	case tar.TypeReg:
		f, err := os.OpenFile(e.path, unix.O_NOFOLLOW, 0)
		if err != nil {
			return err
		}
		defer f.Close()
		h.Size = e.Size
		return p.To.WriteFile(h, f)
	}
	return p.To.WriteHeader(h)
}

// Unpacker writes the entries of an archive from a Packer into a tree whose disks are empty.
type Unpacker struct {
	Tree Tree

	open []openDir // the directories that are being filled, the innermost last
}

type openDir struct {
	name string
	*attributes
}

// Unpack writes the current entry of an archive. It refuses every name except Details and those on the disks, and
// omits what the tree's policy drops.
func (u *Unpacker) Unpack(h *tar.Header, content *tarfile.Reader) error {
	file := strings.TrimSuffix(h.Name, "/")
	if file != Details && !u.Tree.holds(name(file)) || h.Typeflag == tar.TypeLink && !u.Tree.holds(name(h.Linkname)) {
		return fmt.Errorf("%.200q is not a file of the container", h.Name)
	}
	if err := u.leave(file); err != nil {
		return err
	}
	if to, shown := place(file); !u.Tree.Policy.Admit(to, shown, h) {
		return nil
	}
	at := u.Tree.path(file)
	if path.Dir(file) == Index {
		if err := os.MkdirAll(filepath.Dir(at), 0o700); err != nil {
			return err
		}
	}
	a := &attributes{Mode: uint32(h.Mode & 0o7777), UID: uint32(h.Uid), GID: uint32(h.Gid), Xattrs: map[name][]byte{}}
	for i, t := range []time.Time{h.AccessTime, h.ModTime} {
		a.Times[i] = [2]int64{t.Unix(), int64(t.Nanosecond())}
	}
	for key, value := range h.PAXRecords {
		if xattr, ok := strings.CutPrefix(key, tarfile.XattrRecord); ok {
			a.Xattrs[name(xattr)] = []byte(value)
		}
	}
	for kind, flag := range tarTypes {
		if flag == h.Typeflag {
			a.Mode |= kind
		}
	}
	var err error
	switch h.Typeflag {
	case tar.TypeLink:
		return os.Link(u.Tree.path(h.Linkname), at)
	case tar.TypeDir:
		u.open = append(u.open, openDir{file, a})
		return os.Mkdir(at, 0o700)
	case tar.TypeSymlink:
		err = os.Symlink(h.Linkname, at)
	case tar.TypeFifo, tar.TypeChar, tar.TypeBlock:
		err = pathError("mknod", file, unix.Mknod(at, a.Mode, int(unix.Mkdev(uint32(h.Devmajor), uint32(h.Devminor)))))
	case tar.TypeReg:
		var f *os.File
		if f, err = os.OpenFile(at, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600); err == nil {
			err = errors.Join(content.Extract(f), f.Close())
		}
	default:
		err = fmt.Errorf("%.200q has the unknown type %q", h.Name, h.Typeflag)
	}
	if err != nil {
		return err
	}
	return a.applyTo(u.Tree, file)
}

// Finish must be called after the last entry.
func (u *Unpacker) Finish() error { return u.leave("") }

// leave sets the attributes of the directories that do not contain the next entry. That follows their own entries, so
// that none inherits an ACL or changes a time.
func (u *Unpacker) leave(next string) error {
	for n := len(u.open); n > 0 && !isBelow(next, u.open[n-1].name); n-- {
		dir := u.open[n-1]
		u.open = u.open[:n-1]
		if err := dir.applyTo(u.Tree, dir.name); err != nil {
			return err
		}
	}
	return nil
}
