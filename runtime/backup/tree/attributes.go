package tree

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/tarfile"
)

// attributes is the metadata of a file.
type attributes struct {
	Mode   uint32      `json:"mode"` // with the type
	UID    uint32      `json:"uid"`
	GID    uint32      `json:"gid"`
	Times  [2][2]int64 `json:"times"` // of access and modification, as seconds and nanoseconds
	Xattrs xattrValues `json:"xattrs,omitempty"`
}

type xattrValues map[name][]byte

func (x xattrValues) plain() tarfile.Xattrs {
	plain := tarfile.Xattrs{}
	for xattr, value := range x {
		plain[string(xattr)] = string(value)
	}
	return plain
}

// MarshalJSON encodes the names itself, because package json ignores MarshalText for keys that are strings.
func (x xattrValues) MarshalJSON() ([]byte, error) {
	encoded := map[string][]byte{}
	for xattr, value := range x {
		text, _ := xattr.MarshalText() // never fails
		encoded[string(text)] = value
	}
	return json.Marshal(encoded)
}

// ofHost reports whether an extended attribute is valid only where it was made, so that a copy omits it without a loss:
// the label of a security module, and what the overlay records about inodes.
func ofHost(xattr string) bool {
	kind, overlay := strings.CutPrefix(xattr, tarfile.OverlayPrefix)
	return xattr == securityLabel || overlay && slices.Contains([]string{"origin", "upper", "nlink", "impure", "uuid"}, kind)
}

const securityLabel = "security.selinux"

// sized calls a system call that reports the size that it needs when it gets no buffer.
func sized(call func([]byte) (int, error)) ([]byte, error) {
	n, err := call(nil)
	if err != nil || n == 0 {
		return nil, err
	}
	buffer := make([]byte, n)
	n, err = call(buffer)
	return buffer[:max(n, 0)], err
}

func listXattrs(path string) ([]string, error) {
	list, err := sized(func(b []byte) (int, error) { return unix.Llistxattr(path, b) })
	return strings.FieldsFunc(string(list), func(r rune) bool { return r == 0 }), pathError("listxattr", path, err)
}

func getXattr(path, xattr string) ([]byte, error) {
	value, err := sized(func(b []byte) (int, error) { return unix.Lgetxattr(path, xattr, b) })
	return value, pathError("getxattr", path, err)
}

func (e *entry) times() (t [2][2]int64) {
	t[0][0], t[0][1] = e.Atim.Unix()
	t[1][0], t[1][1] = e.Mtim.Unix()
	return t
}

func (e *entry) attributes() (*attributes, error) {
	a := &attributes{Mode: e.Mode, UID: e.Uid, GID: e.Gid, Times: e.times(), Xattrs: map[name][]byte{}}
	xattrs, err := listXattrs(e.path)
	for i := 0; err == nil && i < len(xattrs); i++ {
		if !ofHost(xattrs[i]) {
			a.Xattrs[name(xattrs[i])], err = getXattr(e.path, xattrs[i])
		}
	}
	return a, err
}

// unusualName reports whether restic or tar cannot store the name of an extended attribute.
func unusualName(xattr name) bool {
	return !utf8.ValidString(string(xattr)) || strings.Contains(string(xattr), "=")
}

// survivesCopy reports whether restic and tar both keep the attributes.
func (a *attributes) survivesCopy() bool {
	const latest = math.MaxInt64 / 1_000_000_000 // restic counts nanoseconds in 64 bits, which ends in the year 2262
	for xattr := range a.Xattrs {
		if unusualName(xattr) {
			return false
		}
	}
	return a.Mode&unix.S_IFMT != unix.S_IFSOCK && max(a.Times[0][0], a.Times[1][0]) < latest &&
		a.Xattrs.plain().Size() <= tarfile.MaxXattrs
}

// apply gives a file exactly these attributes. The owner comes first, because changing it clears capabilities and the
// setuid bit.
func (a *attributes) apply(path string) error {
	if err := unix.Lchown(path, int(a.UID), int(a.GID)); err != nil {
		return pathError("chown", path, err)
	}
	err := removeXattrs(path, func(xattr string) bool { _, keep := a.Xattrs[name(xattr)]; return !keep })
	if err == nil && len(a.Xattrs) > 0 {
		var f *os.File
		if f, err = os.OpenFile(path, unix.O_PATH|unix.O_NOFOLLOW, 0); err == nil {
			err = errors.Join(a.Xattrs.plain().Apply(f), f.Close())
		}
	}
	if a.Mode&unix.S_IFMT != unix.S_IFLNK {
		err = errors.Join(err, pathError("chmod", path, unix.Chmod(path, a.Mode&0o7777)))
	}
	return errors.Join(err, setTimes(path, a.Times))
}

// applyTo is apply for a name in a tree.
func (a *attributes) applyTo(t Tree, file string) error {
	err := a.apply(t.path(file))
	if _, shown := place(file); errors.Is(err, tarfile.ErrXattr) {
		return fmt.Errorf("file %.200q: %w", shown, err)
	}
	return err
}

// removeXattrs keeps the label that a security module of the host may have given the file.
func removeXattrs(path string, unwanted func(string) bool) error {
	xattrs, err := listXattrs(path)
	for _, xattr := range slices.DeleteFunc(xattrs, func(x string) bool { return x == securityLabel || !unwanted(x) }) {
		err = errors.Join(err, pathError("removexattr", path, unix.Lremovexattr(path, xattr)))
	}
	return err
}

func setTimes(path string, t [2][2]int64) error {
	times := []unix.Timespec{{Sec: t[0][0], Nsec: t[0][1]}, {Sec: t[1][0], Nsec: t[1][1]}}
	return pathError("utimensat", path, unix.UtimesNanoAt(unix.AT_FDCWD, path, times, unix.AT_SYMLINK_NOFOLLOW))
}
