package scan

import (
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// mountTree holds the mounts of several mount namespaces.
type mountTree struct {
	byID     map[int]proc.Mount
	children map[int][]proc.Mount // by the ID of the parent
}

func readMountTree(tables *mountTables, pids []int) mountTree {
	t := mountTree{byID: map[int]proc.Mount{}, children: map[int][]proc.Mount{}}
	seen := map[string]bool{}
	for _, pid := range pids {
		namespace := proc.Link(pid, "ns/mnt")
		if seen[namespace] || proc.Link(pid, "root") != "/" { // a chroot shows other paths
			continue
		}
		seen[namespace] = true
		mounts, _ := tables.of(pid) // the process may have exited
		if tables.budget.Spend("the mounts", entryCost*len(mounts)) != nil {
			break
		}
		for _, m := range mounts {
			t.byID[m.ID] = m
			t.children[m.Parent] = append(t.children[m.Parent], m)
		}
	}
	return t
}

// cover returns the mount point that hides a path of a mount, or "".
func (t mountTree) cover(mount int, path string) string {
	child := -1
	for range len(t.byID) { // mounts that changed while they were read may form a cycle
		m, known := t.byID[mount]
		if !known {
			break
		}
		for _, other := range t.children[mount] {
			onPath := strings.HasPrefix(path+"/", other.Mountpoint+"/")
			if onPath && other.ID != child {
				return other.Mountpoint
			}
		}
		child = mount
		mount = m.Parent
		path = m.Mountpoint
	}
	return ""
}

// coveredFiles finds the processes that use a file which a later mount hides, and which a restore cannot reach.
func (s *reader) coveredFiles() {
	mounts := readMountTree(s.tables, s.pids)
	mapped := map[mappedFile]bool{}
	for i := range s.scan.Processes {
		p := &s.scan.Processes[i]
		for link := range fileLinks(s.budget, p.PID, s.layouts[p.PID], mapped) {
			if s.budget.Spend("the open files", 0) != nil {
				return
			}
			if path, cover := mounts.coverOfLink(p.PID, link); cover != "" {
				_ = keep(s.budget, "the hidden files", path+cover+cover) // the budget keeps the error
				p.Obstacles = append(p.Obstacles, runtime.Obstacle{
					What:   fmt.Sprintf("it uses %s, which the mount on %s hides", path, cover),
					Remedy: "restart it, unmount " + cover + ", or migrate the container with --offline",
				})
				break
			}
		}
	}
}

func (t mountTree) coverOfLink(pid int, link string) (path, cover string) {
	path = proc.Link(pid, link)
	var st unix.Statx_t
	const wanted = unix.STATX_MNT_ID | unix.STATX_TYPE
	if unix.Statx(unix.AT_FDCWD, proc.Path(pid, link), unix.AT_STATX_DONT_SYNC, wanted, &st) != nil {
		return path, ""
	}
	m, known := t.byID[int(st.Mnt_id)]
	if known && m.FSType == "proc" { // CRIU does not compare such a file with what its path leads to
		return path, t.cover(m.ID, m.Mountpoint)
	}
	if known && t.isReachable(m, path, st.Mode) {
		return path, ""
	}
	return path, t.cover(int(st.Mnt_id), path)
}

// isReachable reports whether CRIU's extension "hidden" can open a file of a mount, whatever hides it. The extension
// starts from a covered directory, so the file needs a name in that directory.
func (t mountTree) isReachable(m proc.Mount, path string, mode uint16) bool {
	if strings.Contains(path, proc.Deleted) {
		return false
	}
	switch mode & unix.S_IFMT {
	case unix.S_IFDIR:
		return true
	case unix.S_IFREG, unix.S_IFIFO:
		isMountedThere := func(other proc.Mount) bool { return other.Mountpoint == path }
		return !isMountedThere(m) && !slices.ContainsFunc(t.children[m.ID], isMountedThere)
	}
	return false
}

// mappedFile identifies a file in a mount namespace.
type mappedFile struct{ namespace, device, inode string }

// fileLinks yields the links in /proc/PID to the files that a process uses. It skips the mapped files in seen, and adds
// the others.
func fileLinks(b *budget.Budget, pid int, maps []*proc.Mapping, seen map[mappedFile]bool) iter.Seq[string] {
	return func(yield func(string) bool) {
		if !yield("cwd") || !yield("root") {
			return
		}
		err := proc.EachDescriptor(pid, func(d proc.Descriptor) error {
			if strings.HasPrefix(d.Target, "/") && !yield("fd/"+strconv.Itoa(d.FD)) {
				return errEnough
			}
			return nil
		})
		if err != nil { // the process may also have exited
			return
		}

		namespace := proc.Link(pid, "ns/mnt")
		for _, m := range maps {
			key := mappedFile{namespace, m.Device, m.Inode}
			if !strings.HasPrefix(m.Name, "/") || seen[key] {
				continue
			}
			seen[key] = true
			if b.Spend("the mapped files", entryCost) != nil || !yield(fmt.Sprintf("map_files/%x-%x", m.Start, m.End)) {
				return
			}
		}
	}
}
