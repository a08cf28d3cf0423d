// Package openfiles records the files that processes have open in mounted directories, and detects later changes to
// them. It does not copy files. Saved memory is valid only while those files are unchanged.
//
// The one rule for callers: the processes must be frozen during Record, and during a Changed that permits a restore.
package openfiles

import (
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Mounts maps the path of each mount inside a container to the directory on the host where it can be read.
type Mounts map[string]string

// Version identifies the contents of a regular file.
type Version struct {
	Size     int64 `json:"size"`     // bytes
	Modified int64 `json:"modified"` // nanoseconds since 1970
}

// Record returns the versions of the regular files below mounts that the processes have open or mapped, by their paths
// inside the container. It omits deleted files, and files that are only appended to.
func Record(pids []int, mounts Mounts) (map[string]Version, error) {
	versions := map[string]Version{}
	if len(mounts) == 0 {
		return versions, nil
	}
	bound := budget.Of(maxRecorded, 0)
	views := newViews(pids, mounts)
	for _, pid := range pids {
		view := views.of(pid)
		for path := range pathsOf(pid) {
			path = view.original(path)
			if _, known := versions[path]; known {
				continue
			}
			v, found, err := mounts.version(path)
			if err != nil {
				return nil, err
			}
			if !found {
				continue
			}
			versions[path] = v
			if err := bound.Spend("the open files in mounted directories", perFile+len(path)); err != nil {
				return nil, err
			}
		}
	}
	return versions, views.bound.Err()
}

// The result of Record may take maxRecorded bytes. A file takes perFile besides its path.
const (
	maxRecorded = 12 << 20
	perFile     = 64
)

// Changed returns the sorted paths of the recorded files that are now different or missing.
func Changed(recorded map[string]Version, mounts Mounts) (changed []string, err error) {
	for _, path := range slices.Sorted(maps.Keys(recorded)) {
		v, found, err := mounts.version(path)
		if err != nil {
			return nil, err
		}
		if !found || v != recorded[path] {
			changed = append(changed, path)
		}
	}
	return changed, nil
}

// pathsOf yields nothing for a process that has ended.
func pathsOf(pid int) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, dir := range []string{"fd", "map_files"} {
			list, err := os.Open(proc.Path(pid, dir))
			if err != nil {
				return
			}
			defer list.Close()
			for e := range proc.DirEntries(int(list.Fd()), make([]byte, 4<<10)) {
				path, err := os.Readlink(filepath.Join(list.Name(), e.Name))
				if err != nil || !filepath.IsAbs(path) {
					continue
				}
				if dir == "fd" && onlyAppends(proc.Path(pid, "fdinfo/"+e.Name)) {
					continue
				}
				if !yield(path) {
					return
				}
			}
		}
	}
}

func onlyAppends(fdinfo string) bool {
	info, _ := proc.ReadFields(fdinfo) // the file may have been closed
	return info.Flags()&(unix.O_ACCMODE|unix.O_APPEND) == unix.O_WRONLY|unix.O_APPEND
}

// Above returns the innermost mount that contains a path, or "".
func (m Mounts) Above(path string) (mount string) {
	for at := range m {
		if strings.HasPrefix(path, at+"/") && len(at) > len(mount) {
			mount = at
		}
	}
	return mount
}

// version reports found if the path is a regular file below a mount.
func (m Mounts) version(path string) (v Version, found bool, err error) {
	mount := m.Above(path)
	if mount == "" {
		return v, false, nil
	}
	root, err := os.OpenRoot(m[mount])
	if err != nil {
		return v, false, err
	}
	defer root.Close()
	name := path[len(mount)+1:]
	info, err := root.Lstat(name)
	// The kernel appends " (deleted)" to the path of a deleted file, which can make it too long.
	missing := errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ENAMETOOLONG)
	irregular := err == nil && !info.Mode().IsRegular()
	if missing || irregular {
		return v, false, nil
	}
	if err == nil {
		err = writeBack(root, name)
	}
	if err != nil {
		return v, false, fmt.Errorf("failed to examine %s: %w", path, err)
	}
	return Version{info.Size(), info.ModTime().UnixNano()}, true, nil
}

// writeBack cleans the dirty pages of a file. A write through a mapping changes the file's time only if the page was
// clean.
func writeBack(root *os.Root, name string) error {
	f, err := root.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if errors.Is(err, fs.ErrPermission) { // root has no rights on some network file systems
		return nil
	} else if err != nil {
		return err
	}
	defer f.Close()
	return unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT)
}
