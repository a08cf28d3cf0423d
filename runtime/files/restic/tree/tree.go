// Package tree makes a copy of a container's files exact. It works on a directory where the container's disks are
// mounted: the layer on Layer, and each volume below Volumes.
//
// restic and tar lose some properties of files: the positions of holes, preallocated space, sockets, hard links between
// special files, late dates and unusual attribute names. A copy of the layer also loses the overlay's index, which
// holds the hard links of template files. Survey records all that in the file Details, which is copied along, and
// Repair applies it to the copy.
//
// The one rule for callers: a copy is untrusted input, so write it only into mounts that Confine has changed, and use
// it only after Repair.
package tree

import (
	"archive/tar"
	"context"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/files/rootdir"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
)

// Names in a tree.
const (
	Layer   = "layer"
	Upper   = "layer/upper"         // the files that the container has changed
	Nested  = "layer/" + nested.Top // the data directories of nested containers
	Index   = "layer/work/index"
	Volumes = "volumes"
	Data    = "data" // in a volume: its files
	Details = "details.jsonl"
)

// Limits of Details and of each of its lines, in bytes. They bound the memory that a restore needs.
const (
	maxDetails = 48 << 20
	maxDetail  = 12 << 20
	// A backup of an earlier version may have more.
	MaxStoredDetails = 512 << 20
	maxStoredDetail  = 64 << 20
)

// largeDetails is where an Unpacker writes Details beyond maxDetail, so that they count against the limit of the layer.
const largeDetails = Layer + "/" + Details

// bootLog holds the output of init or of the application. A boot creates it anew. Its size counts all bytes ever
// written, and restic would read the holes that have replaced them.
const bootLog = Upper + "/dev/kmsg"

// volumeMarks are the files next to Data that say whether a volume is still new.
var volumeMarks = []string{"used", "seeding"}

// Tree is a directory with the mounted disks of a container.
type Tree struct {
	Dir      string
	Disks    []string // their mount points, relative to Dir
	Template string   // the root directory of the container's template
	// Policy decides which devices and attributes a copy keeps, and records the others. Unpacker and Repair need it.
	Policy *tarfile.Policy
	// Compact lets Survey change the files that are mostly holes into a form that only Repair reverses.
	Compact bool
	// Uploaded says that anybody may have written the copy, so that Repair accepts only what Survey writes now.
	Uploaded bool
}

func (t Tree) path(name string) string { return filepath.Join(t.Dir, name) }

// place returns what a name in the tree is for the policy, and its path for the user.
func place(file string) (tarfile.Destination, string) {
	if rest, is := strings.CutPrefix(file+"/", Upper+"/"); is {
		return tarfile.Layer, path.Clean("/" + rest)
	}
	for _, d := range nested.Dirs() {
		if rest, is := strings.CutPrefix(file+"/", d.In(Nested)+"/"); is {
			return tarfile.Layer, path.Join(d.Path(), rest)
		}
	}
	if isBelow(file, Volumes) {
		return tarfile.Volume, file
	}
	return tarfile.Files, file
}

// Confine makes a mount safe for untrusted files: the kernel follows no symbolic link in it, opens no device and runs
// no program. It also keeps access times unchanged.
func Confine(mountPoint string) error {
	const flags = unix.MS_NOSYMFOLLOW | unix.MS_NODEV | unix.MS_NOSUID | unix.MS_NOEXEC | unix.MS_NOATIME
	return pathError("remount", mountPoint, unix.Mount("", mountPoint, "", unix.MS_REMOUNT|unix.MS_BIND|flags, ""))
}

func pathError(op, name string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: name, Err: err}
}

// name is a string of any bytes. JSON would replace those that are not UTF-8.
type name string

func (n name) MarshalText() ([]byte, error) {
	quoted := strconv.Quote(string(n))
	return []byte(quoted[1 : len(quoted)-1]), nil
}

func (n *name) UnmarshalText(text []byte) error {
	s, err := strconv.Unquote(`"` + string(text) + `"`)
	*n = name(s)
	return err
}

// detail is a line of Details. It describes one name, relative to the tree.
type detail struct {
	Path       name        `json:"path"`
	LinkTo     name        `json:"link_to,omitempty"`    // Path is another name of this file
	Extents    []extent    `json:"extents,omitzero"`     // the rest of the file is holes; absent: it has none
	Size       int64       `json:"size,omitempty"`       // of the original, if the file has the compact form
	Attributes *attributes `json:"attributes,omitempty"` // of a socket, or of a file whose attributes a copy changes
}

// find returns fs.ErrNotExist if the tree lacks a name.
func (t Tree) find(name string) error {
	return pathError("lstat", name, unix.Lstat(t.path(name), new(unix.Stat_t)))
}

// with calls do for a name in the tree.
func (t Tree) with(name string, do func(*fstree.Entry) error) error {
	e, err := fstree.Open(t.path(name), name)
	if err != nil {
		return err
	}
	defer e.Close()
	return do(e)
}

// eachEntry calls do for the entries of a directory in the tree, until it fails.
func (t Tree) eachEntry(dir string, do func(fs.DirEntry) error) error {
	root, err := os.OpenRoot(t.path(dir))
	if err != nil {
		return err
	}
	defer root.Close()
	for entry, err := range rootdir.Entries(root, ".") {
		if err == nil {
			err = do(entry)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// maxName leaves a part of PATH_MAX for the directory that a tree is restored into.
const maxName = unix.PathMax - 256

// walk calls visit for a name below top, and then for its entries if it is a directory that is not in emptied.
func walk(ctx context.Context, top, name string, emptied []string, visit func(*fstree.Entry) error) error {
	return Tree{Dir: top}.with(name, func(e *fstree.Entry) error {
		return new(fstree.Reader).Walk(ctx, e, func(e *fstree.Entry) error {
			if len(e.Name) > maxName {
				return fmt.Errorf("the path %.200q... is longer than %d bytes; shorten it", e.Name, maxName)
			}
			return descend(e, emptied, visit(e))
		})
	})
}

// descend returns the result of a visit, or fstree.ErrSkipContents for a directory in emptied.
func descend(e *fstree.Entry, emptied []string, err error) error {
	if err == nil && e.Type() == tar.TypeDir && slices.Contains(emptied, e.Name) {
		return fstree.ErrSkipContents
	}
	return err
}

// isBelow reports whether name is a clean path inside dir.
func isBelow(name, dir string) bool {
	return name == path.Clean(name) && strings.HasPrefix(name, dir+"/")
}
