package tarfile

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	// XattrRecord is the prefix of the PAX records that hold extended attributes.
	XattrRecord = "SCHILY.xattr."
	// CapabilityXattr holds the capabilities of a program.
	CapabilityXattr = "security.capability"
	// MaxXattrs is the size of the attributes that one entry can hold for certain, as Xattrs.Size counts it.
	// archive/tar limits a header to 1 MiB.
	MaxXattrs = 768 << 10
)

// The kernel's limits, in bytes.
const (
	maxXattr = 64 << 10 // of the value of an attribute
	maxName  = 255      // of a file or an attribute
	maxPath  = 4096
)

// ErrXattr means that a file cannot have its extended attributes, although the disk is not full.
var ErrXattr = errors.New("its extended attributes cannot be stored")

var errHeaderSize = fmt.Errorf("%w: an archive holds at most 1 MiB of them for one file; remove some", ErrXattr)

// Xattrs holds the values of extended attributes by name.
type Xattrs map[string]string

// HeaderXattrs returns the extended attributes of an entry, apart from its ACLs.
func HeaderXattrs(h *tar.Header) Xattrs {
	x := Xattrs{}
	for key, value := range h.PAXRecords {
		if name, is := strings.CutPrefix(key, XattrRecord); is && !isACL(name) {
			x[name] = value
		}
	}
	return x
}

func isACL(name string) bool { return name == aclKinds[0].xattr || name == aclKinds[1].xattr }

// AddTo stores the attributes in h.
func (x Xattrs) AddTo(h *tar.Header) {
	for name, value := range x {
		if h.PAXRecords == nil {
			h.PAXRecords = map[string]string{}
		}
		h.PAXRecords[XattrRecord+name] = value
	}
}

// Size returns about how many bytes the attributes take in an archive or on a disk.
func (x Xattrs) Size() (n int) {
	const overhead = 24
	for name, value := range x {
		n += overhead + len(name) + len(value)
	}
	return n
}

// Apply adds the attributes to f, which may be opened with O_PATH. Call it after chown, which removes capabilities. It
// returns ErrXattr for attributes that the file system cannot hold, and ENOSPC only if that is full.
func (x Xattrs) Apply(f *os.File) error {
	// What fits can depend on the order. This is the one in which ext4 lists attributes, and so the one of a later copy.
	byLength := func(a, b string) int { return cmp.Or(len(a)-len(b), strings.Compare(a, b)) }
	for _, name := range slices.SortedFunc(maps.Keys(x), byLength) {
		if err := setXattr(f, name, []byte(x[name])); err != nil {
			return err
		}
	}
	return nil
}

func setXattr(f *os.File, name string, value []byte) error {
	if len(value) > maxXattr || len(name) > maxName {
		return fmt.Errorf("%w: %.100q has a name of %d bytes and a value of %d, and Linux allows %d and %d; remove it",
			ErrXattr, name, len(name), len(value), maxName, maxXattr)
	}
	switch err := unix.Setxattr(fdPath(f), name, value, 0); {
	case err == nil:
		return nil
	case err == unix.ENOSPC && hasSpace(f), err == unix.E2BIG, err == unix.ERANGE:
		return fmt.Errorf("%w: %q (%d bytes) exceeds what the file system allows for one file; remove it or others",
			ErrXattr, name, len(value))
	default:
		return fmt.Errorf("failed to set the extended attribute %q: %w", name, err)
	}
}

// hasSpace reports whether the file system of f has the blocks and the inode that any attribute needs.
func hasSpace(f *os.File) bool {
	var st unix.Statfs_t
	return unix.Fstatfs(int(f.Fd()), &st) == nil && int64(st.Bavail)*int64(st.Bsize) >= 4*maxXattr &&
		(st.Files == 0 || st.Ffree > 0) // Btrfs counts no inodes
}
