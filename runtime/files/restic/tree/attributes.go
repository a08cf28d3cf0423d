package tree

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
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
	if overlay {
		return slices.Contains([]string{"origin", "upper", "nlink", "impure", "uuid"}, kind)
	}
	return xattr == securityLabel
}

const securityLabel = "security.selinux"

func ofContainer(xattr string) bool { return !ofHost(xattr) }

// unlabeled leaves out the label that a security module of the host may have given a file.
func unlabeled(xattr string) bool { return xattr != securityLabel }

// overlayXattr returns an attribute of the overlay, or "" if a name in the tree lacks it.
func (t Tree) overlayXattr(file, xattr string) string {
	value := make([]byte, unix.PathMax)
	n, _ := unix.Lgetxattr(t.path(file), xattr, value)
	return string(value[:max(n, 0)])
}

func attributesOf(e *fstree.Entry) (*attributes, error) {
	a := &attributes{Mode: e.Mode, UID: e.Uid, GID: e.Gid, Xattrs: xattrValues{}}
	a.Times = [2][2]int64{{e.Atim.Sec, e.Atim.Nsec}, {e.Mtim.Sec, e.Mtim.Nsec}}
	x, err := e.Xattrs(ofContainer)
	for xattr, value := range x {
		a.Xattrs[name(xattr)] = []byte(value)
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

// apply gives a file exactly these attributes.
func (a *attributes) apply(e *fstree.Entry) error {
	h := &tar.Header{
		Mode: int64(a.Mode), Uid: int(a.UID), Gid: int(a.GID),
		AccessTime: time.Unix(a.Times[0][0], a.Times[0][1]), ModTime: time.Unix(a.Times[1][0], a.Times[1][1]),
	}
	a.Xattrs.plain().AddTo(h)
	err := e.RemoveXattrs(unlabeled, func(xattr, _ string) bool { _, keep := a.Xattrs[name(xattr)]; return !keep })
	return naming(e.Name, errors.Join(err, e.Apply(h)))
}

// naming adds the user's path of a file to an error about its attributes.
func naming(file string, err error) error {
	if _, shown := place(file); errors.Is(err, tarfile.ErrXattr) {
		return fmt.Errorf("file %.200q: %w", shown, err)
	}
	return err
}
