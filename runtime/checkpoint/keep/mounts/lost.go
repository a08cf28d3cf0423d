package mounts

import (
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Lost describes a mount of one namespace that would show another file after a restore, or returns "". CRIU replaces a
// deleted file with an empty one, cannot dump the mount of a namespace, and cannot restore that of a terminal.
func Lost(all []proc.Mount) string {
	served := slices.DeleteFunc(slices.Clone(all), func(m proc.Mount) bool {
		return !strings.HasPrefix(m.FSType, "fuse")
	})
	for _, m := range all {
		if m.FSType == "nsfs" {
			return `a namespace, as from "ip netns add", is mounted on its ` + m.Mountpoint
		}
		if m.FSType == "devpts" && m.Root != "/" && m.Root != "/ptmx" {
			return "a single pseudo-terminal is mounted on its " + m.Mountpoint
		}
		source, deleted := strings.CutSuffix(m.Root, "//deleted")
		isMask := path.Base(source) == "null" || strings.Contains(source, "/systemd/inaccessible/")
		if !deleted || isMask || isKernelView(m, false) {
			continue
		}
		// A lookup would wait for the server, which may be frozen.
		isAbove := func(s proc.Mount) bool {
			return strings.HasPrefix(m.Mountpoint, strings.TrimSuffix(s.Mountpoint, "/")+"/")
		}
		if slices.ContainsFunc(served, isAbove) {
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
