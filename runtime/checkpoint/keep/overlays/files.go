package overlays

import (
	"bytes"
	"fmt"
	"path"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Files finds the files in overlays that a restore would lose or replace. An overlay that a user namespace has mounted
// has no file handles, and does not record from which file it has copied another up. The zero value is not usable.
type Files struct {
	overlays map[uint64]Overlay
	mounts   map[uint64]proc.Mount // of those overlays, by their IDs
	mapped   map[[3]string]bool    // the namespaces, devices and inodes of the mappings that were examined
}

// NewFiles takes the result of Find.
func NewFiles(all []Overlay) *Files {
	f := &Files{overlays: map[uint64]Overlay{}, mounts: map[uint64]proc.Mount{}, mapped: map[[3]string]bool{}}
	for _, o := range all {
		f.overlays[o.Device] = o
	}
	return f
}

// AddMounts takes the mounts of one mount namespace.
func (f *Files) AddMounts(all []proc.Mount) {
	for _, m := range all {
		if _, isOwn := f.overlays[m.Device()]; isOwn {
			f.mounts[uint64(m.ID)] = m
		}
	}
}

const (
	restart   = "stop that nested container and then start it" // "docker restart" keeps the overlay mounted
	useVolume = "keep those files in a volume of that nested container"
)

// Check returns the first obstacle among the files of a process, or the zero value.
func (f *Files) Check(pid int, descriptors []proc.Descriptor, mappings []*proc.Mapping) runtime.Obstacle {
	links := []string{"cwd", "exe"}
	for _, d := range descriptors {
		if strings.HasPrefix(d.Target, "/") {
			links = append(links, "fd/"+strconv.Itoa(d.FD))
		}
		isWatcher := d.Target == proc.Inotify || d.Target == proc.Fanotify
		if isWatcher && f.watchesOverlay(pid, d.FD) {
			return runtime.Obstacle{What: "it watches files in an overlay with inotify", Remedy: useVolume}
		}
	}
	namespace := proc.Link(pid, "ns/mnt")
	for _, m := range mappings {
		if file := [3]string{namespace, m.Device, m.Inode}; strings.HasPrefix(m.Name, "/") && !f.mapped[file] {
			f.mapped[file] = true
			links = append(links, fmt.Sprintf("map_files/%x-%x", m.Start, m.End))
		}
	}
	for _, link := range links {
		if what := f.problemOf(pid, link); what != "" {
			return runtime.Obstacle{What: what, Remedy: restart}
		}
	}
	return runtime.Obstacle{}
}

func (f *Files) watchesOverlay(pid, fd int) (found bool) {
	_ = proc.Lines(proc.Path(pid, "fdinfo/"+strconv.Itoa(fd)), func(line []byte) error { // it may have been closed
		_, rest, _ := bytes.Cut(line, []byte(" sdev:"))
		number, _, _ := bytes.Cut(rest, []byte(" "))
		device, _ := strconv.ParseUint(string(number), 16, 64)
		_, isOwn := f.overlays[device]
		found = found || isOwn
		return nil
	})
	return found
}

// problemOf examines the file behind a link in /proc/PID.
func (f *Files) problemOf(pid int, link string) string {
	var st unix.Statx_t
	const mask = unix.STATX_TYPE | unix.STATX_INO | unix.STATX_NLINK | unix.STATX_MNT_ID
	err := unix.Statx(unix.AT_FDCWD, proc.Path(pid, link), unix.AT_STATX_DONT_SYNC, mask, &st)
	m, inOverlay := f.mounts[st.Mnt_id]
	if err != nil || !inOverlay || st.Nlink == 0 { // CRIU saves a file without links
		return ""
	}
	name, isDeleted := strings.CutSuffix(proc.Link(pid, link), proc.Deleted)
	if isDeleted {
		return "it uses " + name + ", which was deleted from a lower layer of an overlay"
	}
	if st.Mode&unix.S_IFMT == unix.S_IFDIR { // it always has the number of the lower directory
		return ""
	}
	upper := f.overlays[m.Device()].upperInode(path.Join(m.Root, strings.TrimPrefix(name, m.Mountpoint)))
	if upper != 0 && upper != st.Ino {
		return "it uses " + name + ", which was copied up in an overlay and would get another inode number"
	}
	return ""
}

// upperInode returns the inode number of a path of the overlay in its upper layer, or 0.
func (o Overlay) upperInode(name string) uint64 {
	store, err := o.store.Open()
	if err != nil {
		return 0
	}
	defer unix.Close(store)
	upper, err := o.openLayer(store, o.Upper)
	if err != nil {
		return 0
	}
	defer unix.Close(upper)
	fd, err := proc.OpenAt(upper, name, unix.O_PATH, unix.RESOLVE_IN_ROOT|unix.RESOLVE_NO_XDEV)
	if err != nil {
		return 0
	}
	defer unix.Close(fd)
	var st unix.Stat_t
	_ = unix.Fstat(fd, &st) // zero stands for a failure
	return st.Ino
}
