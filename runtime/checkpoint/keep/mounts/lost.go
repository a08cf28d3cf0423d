package mounts

import (
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Lost describes a mount of one namespace that would show another file after a restore, or returns "". CRIU replaces a
// deleted file with an empty one.
func Lost(all []proc.Mount) string {
	served := proc.ServedAmong(all)
	for _, m := range all {
		source, deleted := strings.CutSuffix(m.Root, "//deleted")
		isMask := path.Base(source) == "null" || strings.Contains(source, "/systemd/inaccessible/")
		if !deleted || isMask || isKernelView(m, false) {
			continue
		}
		if served.Covers(path.Dir(m.Mountpoint)) {
			continue
		}
		st, visible := statRoot(m)
		if !visible {
			continue
		}

		if st.Mode&unix.S_IFMT != unix.S_IFDIR {
			return "a deleted or replaced file is mounted on its " + m.Mountpoint
		}
	}
	return ""
}

// InvolveFile reports whether a file with this base name may be the source or the mount point of one of the mounts.
func InvolveFile(all []proc.Mount, name string) bool {
	return slices.ContainsFunc(all, func(m proc.Mount) bool {
		if path.Base(m.Root) != name && path.Base(m.Mountpoint) != name {
			return false
		}
		st, visible := statRoot(m)
		return !visible || st.Mode&unix.S_IFMT != unix.S_IFDIR
	})
}
