package files

import (
	"path"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/mounts"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// mountTable holds the mounts of a running container.
type mountTable struct {
	mounts map[int]proc.Mount // by mount id
	stores []store            // the root comes first
}

// store is a directory tree that the host mounts for a container: the root, a volume or a bind. Unlike a tmpfs that the
// container has mounted, it exists before a restore and outlives a failed one.
type store struct {
	runtime.Bind
	mount proc.Mount // in the namespace of the container's init
}

// storeBinds lists the candidates for stores, the root first.
func storeBinds(ct runtime.Checkpoint) []runtime.Bind {
	return append([]runtime.Bind{{Path: "/", Source: ct.Root}}, ct.Binds...)
}

// readMountTable reads the mount namespaces of init and of the other processes.
func readMountTable(ct runtime.Checkpoint, init int, others []int) (*mountTable, error) {
	bound := budget.New()
	own, err := proc.MountsWithin(bound, init)
	if err != nil {
		return nil, err
	}
	t := &mountTable{mounts: map[int]proc.Mount{}}
	ofContainer := mounts.Own(ct, own)
	for _, b := range storeBinds(ct) {
		isBind := func(m proc.Mount) bool { return m.Mountpoint == b.Path && !slices.Contains(ofContainer, m) }
		if i := slices.IndexFunc(own, isBind); i >= 0 && holdsFiles(own[i]) {
			t.stores = append(t.stores, store{b, own[i]})
		}
	}
	seen := map[string]bool{proc.Link(init, "ns/mnt"): true}
	for _, pid := range others {
		namespace := proc.Link(pid, "ns/mnt")
		if namespace == "" || seen[namespace] || proc.Link(pid, "root") != "/" { // a chroot hides mounts
			continue
		}
		if more, err := proc.MountsWithin(bound, pid); err == nil { // otherwise the process has exited
			own = append(own, more...)
			seen[namespace] = true
		}
	}
	for _, m := range own {
		t.mounts[m.ID] = m
	}
	return t, bound.Err()
}

// storeOf returns the store that contains rel, a path relative to m, and the same path relative to that store.
func (t *mountTable) storeOf(m proc.Mount, rel string) (s store, inStore string, ok bool) {
	for _, s := range t.stores {
		if inStore, ok := relativeTo(s.mount.Root, path.Join(m.Root, rel)); ok && s.mount.Device() == m.Device() {
			return s, inStore, true
		}
	}
	return store{}, "", false
}

// holdsFiles reports whether the file system stores ordinary files. FUSE is excluded because its server may be frozen.
func holdsFiles(m proc.Mount) bool {
	virtual := []string{"proc", "sysfs", "cgroup", "cgroup2", "devpts", "mqueue", "hugetlbfs"}
	return !slices.Contains(virtual, m.FSType) && !strings.HasPrefix(m.FSType, "fuse")
}

// relativeTo returns the absolute path name relative to dir, and "." for dir itself. It reports false if name is
// outside.
func relativeTo(dir, name string) (string, bool) {
	if name == dir {
		return ".", true
	}
	return strings.CutPrefix(name, strings.TrimSuffix(dir, "/")+"/")
}
