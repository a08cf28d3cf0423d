// Package openfiles records the files that processes have open in mounted directories, and detects later changes to
// them. It does not copy files. Saved memory is valid only while those files are unchanged.
//
// The one rule for callers: the processes must be frozen during Record, and during a Changed that permits a restore.
package openfiles

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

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
	views := newViews(pids, mounts)
	for _, pid := range pids {
		view := views.of(pid)
		for _, path := range pathsOf(pid) {
			path = view.original(path)
			if _, known := versions[path]; known {
				continue
			}
			v, found, err := mounts.version(path)
			if err != nil {
				return nil, err
			}
			if found {
				versions[path] = v
			}
		}
	}
	return versions, nil
}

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

// pathsOf returns nothing for a process that has ended.
func pathsOf(pid int) (paths []string) {
	top := proc.Path(pid, "")
	for _, dir := range []string{"fd", "map_files"} {
		entries, _ := os.ReadDir(filepath.Join(top, dir))
		for _, e := range entries {
			path, err := os.Readlink(filepath.Join(top, dir, e.Name()))
			if err != nil || !filepath.IsAbs(path) {
				continue
			}
			if dir == "fd" && onlyAppends(filepath.Join(top, "fdinfo", e.Name())) {
				continue
			}
			paths = append(paths, path)
		}
	}
	return paths
}

func onlyAppends(fdinfo string) bool {
	info, _ := proc.ReadFields(fdinfo) // the file may have been closed
	return info.Flags()&(unix.O_ACCMODE|unix.O_APPEND) == unix.O_WRONLY|unix.O_APPEND
}

// version reports found if the path is a regular file below a mount.
func (m Mounts) version(path string) (v Version, found bool, err error) {
	mount := ""
	for at := range m {
		if strings.HasPrefix(path, at+"/") && len(at) > len(mount) {
			mount = at
		}
	}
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
