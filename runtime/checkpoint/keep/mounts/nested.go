package mounts

import (
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Survey finds the mounts of namespaces, terminals, overlays and nested proc file systems that CRIU cannot restore.
type Survey struct {
	OfInit []proc.Mount
	// PIDNamespaces has the links of the PID namespaces, that of init first. Networks has those with processes.
	PIDNamespaces, Networks []string

	procs map[uint64]bool // the devices of the nested proc file systems that were seen
}

// Add takes the mounts of one mount namespace. It describes the first that cannot be restored, or returns "".
func (s *Survey) Add(all []proc.Mount) string {
	inInit := map[uint64]bool{}
	for _, m := range s.OfInit {
		inInit[m.Device()] = true
	}
	served := proc.ServedAmong(all)
	devices := map[int]uint64{}
	for _, m := range all {
		devices[m.ID] = m.Device()
	}
	for _, m := range all {
		isTerminal := m.FSType == "devpts" && m.Root != "/" && m.Root != "/ptmx"
		switch {
		case m.FSType == "nsfs" && !slices.Contains(s.Networks, m.Root):
			return `a namespace without processes, as from "ip netns add", is mounted on its ` + m.Mountpoint
		case isTerminal && inInit[m.Device()]:
			return "a single pseudo-terminal is mounted on its " + m.Mountpoint
		case m.FSType == "overlay" && !inInit[m.Device()]:
			return "an overlay that the container's init does not see is mounted on its " + m.Mountpoint
		case m.FSType == "proc" && m.Root == "/" && len(s.PIDNamespaces) > 1:
			if served.Covers(m.Mountpoint) || !s.keepsProc(m, inInit[m.Device()]) {
				return "a nested proc file system that is covered or mounted twice is on its " + m.Mountpoint
			}
		}
	}
	for _, m := range all {
		if s.procs[m.Device()] && m.Root != "/" && devices[m.Parent] != m.Device() {
			return "a part of a nested proc file system is mounted on its " + m.Mountpoint
		}
	}
	return ""
}

// keepsProc reports whether the init of a nested PID namespace could exchange the mount, or need not do that.
func (s *Survey) keepsProc(m proc.Mount, isInInit bool) bool {
	shown, isVisible := shownNamespace(m)
	if !isVisible {
		return isInInit
	}
	if shown == s.PIDNamespaces[0] {
		return true
	}
	if s.procs == nil {
		s.procs = map[uint64]bool{}
	}
	isFirst := !s.procs[m.Device()]
	s.procs[m.Device()] = true
	return isFirst && slices.Contains(s.PIDNamespaces, shown)
}

// shownNamespace returns the link of the PID namespace of a proc file system.
func shownNamespace(m proc.Mount) (link string, isVisible bool) {
	root, err := m.OpenPoint()
	if err != nil {
		return "", false
	}
	defer unix.Close(root)
	if st, err := stat(root, ""); err != nil || st.Mnt_id != uint64(m.ID) {
		return "", false
	}
	dir, err := proc.OpenAt(root, "1/ns", unix.O_PATH, unix.RESOLVE_NO_XDEV)
	if err != nil {
		return "", true
	}
	defer unix.Close(dir)
	var st unix.Statx_t
	_ = unix.Statx(dir, "pid", unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &st) // zero matches no namespace
	return fmt.Sprintf("pid:[%d]", st.Ino), true
}
