package scan

import (
	"path"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// mountTables reads each mount table of a container once for a scan.
type mountTables struct {
	budget *budget.Budget
	byView map[mountView][]proc.Mount
	byID   map[int]proc.Mount // from the first table that has the mount
}

// mountView identifies a mount table. A process in a chroot sees a part of its namespace, with other paths.
type mountView struct{ namespace, root string }

func newMountTables(b *budget.Budget) *mountTables {
	return &mountTables{budget: b, byView: map[mountView][]proc.Mount{}, byID: map[int]proc.Mount{}}
}

// of returns the mounts that a process sees.
func (t *mountTables) of(pid int) ([]proc.Mount, error) {
	view := mountView{proc.Link(pid, "ns/mnt"), proc.Link(pid, "root")}
	if mounts, known := t.byView[view]; known {
		return mounts, nil
	}
	mounts, err := proc.MountsWithin(t.budget, pid)
	if err != nil {
		return nil, err
	}
	t.byView[view] = mounts
	for _, m := range mounts {
		if _, known := t.byID[m.ID]; !known {
			t.byID[m.ID] = m
		}
	}
	return mounts, t.budget.Spend("the mounts", len(view.root)+entryCost*(1+len(mounts)))
}

// isBoundOnItself reports whether a mount shows the directory of a disk that it covers, as container engines make one.
func (t *mountTables) isBoundOnItself(m proc.Mount) bool {
	parent, known := t.byID[m.Parent]
	if !known || m.FSType != "ext4" || parent.Device() != m.Device() || !nested.IsBelow(m.Mountpoint) {
		return false
	}
	return m.Root == path.Join(parent.Root, strings.TrimPrefix(m.Mountpoint, parent.Mountpoint))
}

// readMounts lists the mounts of all mount namespaces. Init comes first, and the others add only file systems that it
// lacks.
func (s *reader) readMounts() error {
	init := s.scan.Init
	seen := map[string]bool{}
	initDevices := map[uint64]bool{}
	index := map[runtime.Mount]int{} // in the result, by path and type
	for _, pid := range append([]int{init}, s.pids...) {
		namespace := proc.Link(pid, "ns/mnt")
		if seen[namespace] {
			continue
		}
		seen[namespace] = true
		mounts, err := s.tables.of(pid)
		if err != nil && pid == init { // another process may have exited
			return err
		}

		fresh := pid != init && isNew(pid)
		for _, m := range mounts {
			if pid == init {
				initDevices[m.Device()] = true
			} else if initDevices[m.Device()] {
				continue // a service's bind of a volume would be taken for another host directory
			}
			if nested.IsMount(m.Info) || s.tables.isBoundOnItself(m) { // it would be taken for a host directory
				continue
			}
			key := runtime.Mount{Path: m.Mountpoint, Type: m.FSType}
			if i, known := index[key]; known {
				s.scan.Mounts[i].New = s.scan.Mounts[i].New && fresh
				continue
			}
			if err := keep(s.budget, "the mounts", m.Mountpoint); err != nil {
				return err
			}
			index[key] = len(s.scan.Mounts)
			s.scan.Mounts = append(s.scan.Mounts, runtime.Mount{Path: m.Mountpoint, Type: m.FSType, New: fresh})
		}
	}
	return s.budget.Err()
}
