//go:build linux

package template

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

// unpacker writes the entries of an archive into a tree, within the limits of an import. It follows no symlink, neither
// in the parents nor in the last element of a name.
type unpacker struct {
	root    fstree.Confined
	out     fstree.Writer
	acls    pendingACLs
	policy  tarfile.Policy
	large   *spool // may be nil
	bytes   int64  // of data; holes do not count
	entries int
	limits  ImportOptions
}

// unpack reads a tar archive to its end into a new directory, and returns notes on what it has dropped.
func unpack(r io.Reader, tree string, o ImportOptions, large *spool) (dropped []string, err error) {
	u, err := newUnpacker(tree, o, large)
	if err != nil {
		return nil, err
	}
	defer u.root.Dir.Close()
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

// newUnpacker creates an empty directory that inherits neither the umask nor a default ACL. The caller closes root.Dir.
func newUnpacker(tree string, limits ImportOptions, large *spool) (*unpacker, error) {
	if err := os.Mkdir(tree, 0o755); err != nil {
		return nil, err
	}
	dir, err := os.Open(tree)
	if err != nil {
		return nil, err
	}
	u := &unpacker{root: fstree.Confined{Dir: dir, Resolve: fstree.OneMount}, limits: limits, large: large}
	u.acls.accepted = limits.accepted
	u.out = fstree.Writer{Root: u.root, Mode: fstree.Overwrite, MadeParent: u.madeParent}
	if err := u.out.Write(&tar.Header{Name: ".", Typeflag: tar.TypeDir, Mode: 0o755}, nil); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	return u, nil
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
	if err := u.acls.apply(u.root, u.large); err != nil {
		return err
	}
	return u.out.Finish()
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
	h.AccessTime = time.Time{}
	if !h.ModTime.After(epoch()) {
		h.ModTime = epoch()
	}
	var x tarfile.Xattrs
	var err error
	if h.Typeflag != tar.TypeLink {
		x, err = u.large.take(tarfile.HeaderXattrs(h))
	}
	h.PAXRecords = nil // the ACLs wait for finish
	x.AddTo(h)
	if err == nil {
		err = u.out.Write(h, r.Extract)
	}
	switch {
	case runtime.IsNoSpace(err):
		return fmt.Errorf("the disk is full: %w", err)
	case errors.Is(err, unix.ELOOP), errors.Is(err, unix.ENOTDIR), errors.Is(err, unix.EXDEV):
		return fmt.Errorf("the archive writes %q through a link or a file", name)
	case err != nil:
		return fmt.Errorf("entry %q: %w", h.Name, err)
	}
	return nil
}

// madeParent accounts for a directory that the archive has no entry for.
func (u *unpacker) madeParent(name string, dir *os.File) error {
	delete(u.acls.byName, name) // of a directory that a whiteout removed
	if err := u.count(); err != nil {
		return err
	}
	return cmp.Or(u.limits.disk.add(blockSize), dir.Chmod(0o755))
}

func (u *unpacker) count() error {
	u.entries++
	if u.entries > u.limits.MaxEntries {
		return fmt.Errorf("the archive contains more than %d entries", u.limits.MaxEntries)
	}
	return nil
}

// check validates an entry that needs size bytes on disk and returns its cleaned name.
func (u *unpacker) check(h *tar.Header, size int64) (string, error) {
	if err := cmp.Or(u.count(), fstree.CheckName(h.Name)); err != nil {
		return "", err
	}
	switch {
	case size > u.limits.MaxBytes-u.bytes:
		return "", fmt.Errorf("%w: its files are larger than %d bytes in total", ErrTooLarge, u.limits.MaxBytes)
	case strings.ContainsRune(h.Name, 0) || len(h.Name) > 4096:
		return "", fmt.Errorf("the archive contains an invalid path: %.100q", h.Name)
	case min(h.Uid, h.Gid) < 0 || max(h.Uid, h.Gid) >= runtime.UIDs:
		return "", fmt.Errorf("%q has the owner %d:%d; IDs in a template must be 0 to %d", h.Name, h.Uid, h.Gid,
			runtime.UIDs-1)
	}
	u.bytes += size
	space := max(wholeBlocks(size), blockSize) + wholeBlocks(int64(tarfile.HeaderXattrs(h).Size()))
	if err := u.limits.disk.add(space); err != nil {
		return "", err
	}
	return strings.Clone(path.Clean(h.Name)), nil // a substring would keep the whole extended header in memory
}

func wholeBlocks(bytes int64) int64 { return (bytes + blockSize - 1) / blockSize * blockSize }
