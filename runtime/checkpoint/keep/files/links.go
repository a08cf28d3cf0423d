package files

import (
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/scan"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// BlockUnreachable adds an obstacle for each process that uses a file in memory by a deleted name, if the file's other
// names are outside of the mount that the process uses. A restore could not open that file.
func BlockUnreachable(found *runtime.Scan, pids []int) {
	layouts := proc.ReadLayoutsWithin(budget.New(), pids) // beyond a limit, the scan and the dump fail
	reachable := map[searchKey]bool{}
	for _, pid := range pids {
		refs := fileRefs{bound: budget.Of(maxDeleted, 0)}
		refs.add(pid, layouts[pid])
		for _, l := range refs.deleted {
			var st unix.Statx_t
			const wanted = unix.STATX_BASIC_STATS | unix.STATX_MNT_ID
			if unix.Statx(unix.AT_FDCWD, l.link, unix.AT_STATX_DONT_SYNC, wanted, &st) != nil || st.Nlink == 0 {
				continue
			}
			key := searchKey{mount: int(st.Mnt_id), inode: st.Ino}
			if _, known := reachable[key]; !known {
				reachable[key] = isReachable(pid, key)
			}
			if !reachable[key] {
				scan.Block(found, pid, runtime.Obstacle{
					What: "it uses the deleted name " + strings.TrimSuffix(l.target, proc.Deleted) +
						" of a file whose other hard links are outside of that mount",
					Remedy: "restart it, or migrate the container with --offline",
				})
			}
		}
	}
}

// isReachable reports whether a restore finds a name of an inode. In a store, it searches beyond the mount.
func isReachable(pid int, key searchKey) bool {
	mounts, _ := proc.Mounts(pid) // it may have exited
	for _, m := range mounts {
		inMemory := m.FSType == "tmpfs" || m.FSType == "ramfs"
		if m.ID != key.mount || !inMemory {
			continue
		}
		view, err := openMount(m)
		if err != nil {
			return true // the mount of a single file, or one that another check reports
		}
		name := view.find(".", map[uint64]bool{key.inode: true})[key.inode]
		view.close()
		return name != ""
	}
	return true
}
