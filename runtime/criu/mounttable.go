package criu

import (
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// mountTable holds the mounts of a running container.
type mountTable struct {
	mounts map[int]mount // by mount id
	stores []store       // the root comes first
}

// mount is a mount in one of the container's mount namespaces.
type mount struct {
	*mountinfo.Info
	pid int // a process of that namespace that is not in a chroot
}

// store is a directory tree that the host mounts for a container: the root, a volume or a bind. Unlike a tmpfs that the
// container has mounted, it exists before a restore and outlives a failed one.
type store struct {
	runtime.Bind
	mount mount // in the namespace of the container's init
}

// storeBinds lists the candidates for stores, the root first.
func storeBinds(ct runtime.Checkpoint) []runtime.Bind {
	return append([]runtime.Bind{{Path: "/", Source: ct.Root}}, ct.Binds...)
}

// readMountTable reads the mount namespaces of init and of the other processes.
func readMountTable(ct runtime.Checkpoint, init int, others []int) (*mountTable, error) {
	own, err := readMountInfo(init)
	if err != nil {
		return nil, err
	}
	t := &mountTable{mounts: map[int]mount{}}
	for _, b := range storeBinds(ct) {
		if i := slices.IndexFunc(own, func(m mount) bool { return m.Mountpoint == b.Path }); i >= 0 && own[i].holdsFiles() {
			t.stores = append(t.stores, store{b, own[i]})
		}
	}
	first, _ := os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", init))
	seen := map[string]bool{first: true}
	for _, pid := range others {
		namespace, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", pid))
		if err != nil || seen[namespace] {
			continue
		}
		// The mountinfo of a process in a chroot is incomplete, and its paths are relative to the chroot.
		if root, _ := os.Readlink(fmt.Sprintf("/proc/%d/root", pid)); root != "/" {
			continue
		}
		if more, err := readMountInfo(pid); err == nil { // otherwise the process has exited
			own, seen[namespace] = append(own, more...), true
		}
	}
	for _, m := range own {
		t.mounts[m.ID] = m
	}
	return t, nil
}

func readMountInfo(pid int) ([]mount, error) {
	f, err := os.Open(fmt.Sprintf("/proc/%d/mountinfo", pid))
	if err != nil {
		return nil, fmt.Errorf("failed to read the mounts of process %d: %w", pid, err)
	}
	defer f.Close()
	infos, err := mountinfo.GetMountsFromReader(f, nil)
	if err != nil {
		return nil, fmt.Errorf("failed to read the mounts of process %d: %w", pid, err)
	}
	mounts := make([]mount, len(infos))
	for i, info := range infos {
		mounts[i] = mount{info, pid}
	}
	return mounts, nil
}

// storeOf returns the store that contains rel, a path relative to m, and the same path relative to that store.
func (t *mountTable) storeOf(m mount, rel string) (s store, inStore string, ok bool) {
	for _, s := range t.stores {
		if inStore, ok := relativeTo(s.mount.Root, path.Join(m.Root, rel)); ok && s.mount.device() == m.device() {
			return s, inStore, true
		}
	}
	return store{}, "", false
}

// holdsFiles reports whether the file system stores ordinary files. FUSE is excluded because its server may be frozen.
func (m mount) holdsFiles() bool {
	virtual := []string{"proc", "sysfs", "cgroup", "cgroup2", "devpts", "mqueue", "hugetlbfs"}
	return !slices.Contains(virtual, m.FSType) && !strings.HasPrefix(m.FSType, "fuse")
}

// device returns the device number in the kernel's internal encoding, which fdinfo and CRIU's images use.
func (m mount) device() uint64 { return uint64(m.Major)<<20 | uint64(m.Minor) }

// open opens the directory that is mounted.
func (m mount) open() (tree, error) {
	root, err := openTree(fmt.Sprintf("/proc/%d/root", m.pid))
	if err != nil {
		return -1, err
	}
	defer root.close()
	fd, err := root.openat2(m.Mountpoint, unix.O_PATH|unix.O_DIRECTORY, unix.RESOLVE_IN_ROOT)
	if err != nil {
		return -1, fmt.Errorf("failed to open mount %s of process %d: %w", m.Mountpoint, m.pid, err)
	}
	return tree(fd), nil
}

// relativeTo returns the absolute path name relative to dir, and "." for dir itself. It reports false if name is
// outside.
func relativeTo(dir, name string) (string, bool) {
	if name == dir {
		return ".", true
	}
	return strings.CutPrefix(name, strings.TrimSuffix(dir, "/")+"/")
}
