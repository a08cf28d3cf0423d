//go:build linux

package image

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/tarfile"
)

// maxPathBytes limits the memory for the paths that an import keeps until its end. Each path counts with pathOverhead.
const maxPathBytes, pathOverhead = 512 << 20, 96

// unpacker writes the entries of an archive into a tree. It follows no symlink, neither in the parents nor in the last
// element of a name, so it cannot write outside the tree.
type unpacker struct {
	root    *os.File
	dirs    map[string]time.Time // modification times, set after the last entry
	parent  *os.File             // the last parent that was opened; entries come sorted by directory
	name    string               // of parent
	acls    pendingACLs
	policy  tarfile.Policy
	large   *spool // may be nil
	bytes   int64  // of data; holes do not count
	entries int
	paths   int // bytes; see maxPathBytes
	limits  ImportOptions
}

// unpack reads a tar archive to its end into a new directory, and returns notes on what it has dropped.
func unpack(r io.Reader, tree string, o ImportOptions, large *spool) (dropped []string, err error) {
	root, err := makeTree(tree)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	u := &unpacker{root: root, dirs: map[string]time.Time{}, limits: o, large: large}
	defer u.closeParent()
	in := newReader(r)
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if errors.Is(err, tar.ErrHeader) {
			return nil, fmt.Errorf("the archive is damaged after %d entries: %w", u.entries, err)
		}
		if err != nil {
			return nil, err
		}
		if err := u.entry(h, in); err != nil {
			return nil, err
		}
	}
	if u.entries == 0 {
		return nil, errors.New("the archive contains no files")
	}
	return u.policy.Notes(), u.finish()
}

// makeTree creates and opens an empty directory that inherits neither the umask nor a default ACL.
func makeTree(tree string) (*os.File, error) {
	if err := os.Mkdir(tree, 0o755); err != nil {
		return nil, err
	}
	root, err := os.Open(tree)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(tarfile.ACLs{}.Apply(root, tarfile.IDs{}), root.Chmod(0o755)); err != nil {
		return nil, errors.Join(err, root.Close())
	}
	return root, nil
}

// newReader reads a template's archive. Zeros become holes, because mmdebstrap and the builders of OCI images write
// holes as zeros.
func newReader(r io.Reader) *tarfile.Reader {
	in := tarfile.NewReader(r)
	in.PunchZeros = true
	return in
}

// finish sets the attributes that had to wait for the last entry.
func (u *unpacker) finish() error {
	if err := u.acls.apply(u.root); err != nil {
		return err
	}
	return u.setDirTimes()
}

// entry writes one entry.
func (u *unpacker) entry(h *tar.Header, r *tarfile.Reader) error {
	name, err := u.check(h, r.DataSize())
	if err != nil {
		return err
	}
	return u.write(name, h, r)
}

// write writes an entry that has passed check.
func (u *unpacker) write(name string, h *tar.Header, r *tarfile.Reader) error {
	if h.Typeflag == tar.TypeXGlobalHeader || !u.policy.Admit(tarfile.Files, path.Join("/", name), h) {
		return nil
	}
	if strings.HasPrefix(name, "dev/") { // prepare creates /dev
		return nil
	}
	if err := u.acls.record(name, h); err != nil {
		return fmt.Errorf("entry %q: %w", h.Name, err)
	}
	if h.Typeflag == tar.TypeDir || u.acls.byName[name] != nil {
		if err := u.keep(name); err != nil {
			return err
		}
	}
	if name == "." {
		if h.Typeflag != tar.TypeDir {
			return errors.New("the archive's root is not a directory")
		}
		u.dirs["."] = h.ModTime
		if err := errors.Join(removeXattrs(u.root), u.attributes(u.root, h)); err != nil {
			return fmt.Errorf("entry %q: %w", h.Name, err)
		}
		return nil
	}
	dir, base, err := u.open(name)
	if err != nil {
		return err
	}
	if err := u.create(dir, base, h, r); errors.Is(err, unix.ENOSPC) {
		return fmt.Errorf("the disk is full: %w", err)
	} else if err != nil {
		return fmt.Errorf("entry %q: %w", h.Name, err)
	}
	return nil
}

// keep accounts for a path that stays in memory.
func (u *unpacker) keep(name string) error {
	if u.paths += len(name) + pathOverhead; u.paths > maxPathBytes {
		return fmt.Errorf("the archive has too many directories, or files with ACLs or in layers: their paths need more than %d MiB "+
			"of memory; leave some out, and copy them later", maxPathBytes>>20)
	}
	return nil
}

// check validates an entry that needs size bytes on disk and returns its cleaned name.
func (u *unpacker) check(h *tar.Header, size int64) (string, error) {
	u.entries++
	name := path.Clean(h.Name)
	switch {
	case u.entries > u.limits.MaxEntries:
		return "", fmt.Errorf("the archive contains more than %d entries", u.limits.MaxEntries)
	case size > u.limits.MaxBytes-u.bytes:
		return "", fmt.Errorf("%w: its files are larger than %d bytes in total", ErrTooLarge, u.limits.MaxBytes)
	case path.IsAbs(h.Name):
		return "", fmt.Errorf("the archive contains the absolute path %q; create it with paths relative to its root", h.Name)
	case slices.Contains(strings.Split(h.Name, "/"), ".."):
		return "", fmt.Errorf("the archive contains the path %q, which points outside of it", h.Name)
	case strings.ContainsRune(h.Name, 0) || len(h.Name) > 4096:
		return "", fmt.Errorf("the archive contains an invalid path: %.100q", h.Name)
	case h.Uid < 0 || h.Uid >= runtime.UIDs || h.Gid < 0 || h.Gid >= runtime.UIDs:
		return "", fmt.Errorf("%q has the owner %d:%d; IDs in a template must be 0 to %d", h.Name, h.Uid, h.Gid, runtime.UIDs-1)
	}
	u.bytes += size
	return strings.Clone(name), nil // a substring would keep the whole extended header in memory
}

// open returns the parent directory of an entry and creates it if the archive did not.
func (u *unpacker) open(name string) (*os.File, string, error) {
	dir, base := path.Dir(name), path.Base(name)
	if dir == u.name && u.parent != nil {
		return u.parent, base, nil
	}
	f, err := openBeneath(u.root, dir)
	if errors.Is(err, unix.ENOENT) {
		above, last, err2 := u.open(dir)
		if err2 != nil {
			return nil, "", err2
		}
		if u.entries++; u.entries > u.limits.MaxEntries {
			return nil, "", fmt.Errorf("the archive contains more than %d entries", u.limits.MaxEntries)
		}
		if err := unix.Mkdirat(int(above.Fd()), last, 0o755); err != nil {
			return nil, "", fmt.Errorf("entry %q: failed to create its directory: %w", name, err)
		}
		delete(u.acls.byName, dir) // of a directory that a whiteout removed
		if f, err = openBeneath(u.root, dir); err == nil {
			err = f.Chmod(0o755)
		}
	}
	if errors.Is(err, unix.ELOOP) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.EXDEV) {
		return nil, "", fmt.Errorf("the archive writes %q through a link or a file", name)
	}
	if err != nil {
		return nil, "", fmt.Errorf("entry %q: failed to open its directory: %w", name, err)
	}
	u.closeParent()
	u.parent, u.name = f, dir
	return f, base, nil
}

func (u *unpacker) closeParent() {
	if u.parent != nil {
		u.parent.Close()
		u.parent = nil
	}
}

// openBeneath opens a directory in a tree without following any symlink.
func openBeneath(root *os.File, name string) (*os.File, error) {
	return openNoLinks(root, name, unix.O_RDONLY|unix.O_DIRECTORY)
}

func openNoLinks(root *os.File, name string, flags uint64) (*os.File, error) {
	how := unix.OpenHow{
		Flags:   flags | unix.O_CLOEXEC,
		Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_NO_XDEV,
	}
	fd, err := unix.Openat2(int(root.Fd()), name, &how)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), nil
}

// create creates the file, directory, link or FIFO of an entry.
func (u *unpacker) create(dir *os.File, base string, h *tar.Header, r *tarfile.Reader) error {
	at := int(dir.Fd())
	if h.Typeflag == tar.TypeDir {
		return u.directory(dir, base, h)
	}
	if err := unix.Unlinkat(at, base, 0); errors.Is(err, unix.EISDIR) {
		return errors.New("it replaces a directory of the same archive")
	} else if err != nil && !errors.Is(err, unix.ENOENT) {
		return err
	}
	switch h.Typeflag {
	case tar.TypeReg:
		return u.regular(dir, base, h, r)
	case tar.TypeLink:
		return u.hardlink(dir, base, h.Linkname)
	case tar.TypeSymlink:
		if err := unix.Symlinkat(h.Linkname, at, base); err != nil {
			return err
		}
	case tar.TypeFifo:
		if err := unix.Mknodat(at, base, unix.S_IFIFO, 0); err != nil {
			return err
		}
		if err := unix.Fchmodat(at, base, uint32(h.Mode&0o777), 0); err != nil {
			return err
		}
	default:
		return fmt.Errorf("its type %q is unknown", h.Typeflag)
	}
	if err := unix.Fchownat(at, base, h.Uid, h.Gid, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	return setTime(at, base, h.ModTime)
}

func (u *unpacker) directory(dir *os.File, base string, h *tar.Header) error {
	at := int(dir.Fd())
	err := unix.Mkdirat(at, base, 0o700)
	existed := errors.Is(err, unix.EEXIST)
	if err != nil && !existed {
		return err
	}
	f, err := openBeneath(dir, base)
	if errors.Is(err, unix.ELOOP) || errors.Is(err, unix.ENOTDIR) { // a later entry wins over an earlier one
		if err = errors.Join(unix.Unlinkat(at, base, 0), unix.Mkdirat(at, base, 0o700)); err == nil {
			f, err = openBeneath(dir, base)
		}
	}
	if err != nil {
		return err
	}
	defer f.Close()
	if existed {
		if err := removeXattrs(f); err != nil {
			return err
		}
	}
	u.dirs[strings.Clone(path.Clean(h.Name))] = h.ModTime
	return u.attributes(f, h)
}

// regular writes a file with its data.
func (u *unpacker) regular(dir *os.File, base string, h *tar.Header, r *tarfile.Reader) error {
	fd, err := unix.Openat(int(dir.Fd()), base, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return err
	}
	f := os.NewFile(uintptr(fd), base)
	err = r.Extract(f)
	if err == nil {
		err = u.attributes(f, h)
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return setTime(int(dir.Fd()), base, h.ModTime)
}

// hardlink creates a hard link to an existing file in the tree.
func (u *unpacker) hardlink(dir *os.File, base, target string) error {
	clean := path.Clean(target)
	if path.IsAbs(target) || slices.Contains(strings.Split(target, "/"), "..") {
		return fmt.Errorf("it is a link to %q, which points outside of the archive", target)
	}
	from, err := openBeneath(u.root, path.Dir(clean))
	if err != nil {
		return fmt.Errorf("it is a link to %q, which is not in the archive", target)
	}
	defer from.Close()
	var st unix.Stat_t
	if err := unix.Fstatat(int(from.Fd()), path.Base(clean), &st, unix.AT_SYMLINK_NOFOLLOW); err != nil || st.Mode&unix.S_IFMT == unix.S_IFDIR {
		return fmt.Errorf("it is a link to %q, which is not a file in the archive", target)
	}
	return unix.Linkat(int(from.Fd()), path.Base(clean), int(dir.Fd()), base, 0)
}

// attributes sets owner, mode and extended attributes. The order matters: chown clears set-uid bits and capabilities.
func (u *unpacker) attributes(f *os.File, h *tar.Header) error {
	if err := unix.Fchown(int(f.Fd()), h.Uid, h.Gid); err != nil {
		return err
	}
	if err := unix.Fchmod(int(f.Fd()), uint32(h.Mode&0o7777)); err != nil {
		return err
	}
	return u.large.set(f, tarfile.HeaderXattrs(h))
}

// removeXattrs removes the attributes that an earlier entry has given a directory.
func removeXattrs(dir *os.File) error {
	names, err := listXattrs(fmt.Sprintf("/proc/self/fd/%d/.", dir.Fd()))
	for _, name := range names {
		if strings.HasPrefix(name, "user.") || name == tarfile.CapabilityXattr || name == spoolXattr {
			err = errors.Join(err, unix.Fremovexattr(int(dir.Fd()), name))
		}
	}
	return err
}

// setDirTimes sets the modification times of directories. It runs last, because creating entries changes them.
func (u *unpacker) setDirTimes() error {
	u.closeParent()
	for name, t := range u.dirs {
		f, err := openBeneath(u.root, name)
		if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) {
			continue // a later entry replaced it
		}
		if err == nil {
			err = errors.Join(setTime(int(f.Fd()), "", t), f.Close())
		}
		if err != nil {
			return fmt.Errorf("directory %q: %w", name, err)
		}
	}
	return nil
}

// setTime sets the modification time of base in the directory at, or of that directory if base is empty.
func setTime(at int, base string, t time.Time) error {
	ts, err := unix.TimeToTimespec(t)
	if err != nil {
		return nil // an out-of-range time is no reason to reject the archive
	}
	if ts.Sec < 0 {
		ts = unix.Timespec{}
	}
	flags := unix.AT_SYMLINK_NOFOLLOW
	if base == "" {
		flags = unix.AT_EMPTY_PATH
	}
	return unix.UtimesNanoAt(at, base, []unix.Timespec{ts, ts}, flags)
}
