package preflight

import (
	"fmt"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// diskFS lists file systems that only the host can mount. In a container, such a mount is a host directory.
var diskFS = []string{"ext2", "ext3", "ext4", "xfs", "btrfs", "f2fs", "zfs", "bcachefs"}

// pendingChanges returns the settings that take effect only at the container's next start. They block a live migration,
// because the target would build the copy from the new settings.
func pendingChanges(scan runtime.Scan, want runtime.Spec) (out []cluster.Blocker) {
	add := func(what string) {
		out = append(out, cluster.Blocker{What: what, Remedy: "restart it first"})
	}
	has := func(path string) bool {
		return slices.ContainsFunc(scan.Mounts, func(m runtime.Mount) bool { return m.Path == path })
	}
	for _, f := range want.Mounts {
		if !has(f.Path) {
			out = append(out, cluster.Blocker{
				What: fmt.Sprintf("its mount on %s is missing until the next start", f.Path),
				Remedy: "restart it first; if that path has a symbolic link, stop it, unbind the path, and add the " +
					"mount again",
			})
		}
	}
	for _, m := range scan.Mounts {
		wanted := slices.ContainsFunc(want.Mounts, func(f runtime.DirMount) bool { return f.Path == m.Path })
		if m.Path != "/" && slices.Contains(diskFS, m.Type) && !wanted {
			add(fmt.Sprintf("a host directory stays mounted on %s until the next start", m.Path))
		}
	}
	startedWithoutNesting := slices.ContainsFunc(scan.Mounts, isProcFS) || has("/proc/partitions")
	if want.Nesting && startedWithoutNesting {
		add("the nesting feature takes effect at the next start")
	}
	if !want.Nesting && has(runtime.DevicesCgroup) {
		add("the nesting feature stays on until the next start")
	}
	return out
}
