package cgroup

import (
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// nestingLimits returns the settings that limit the cgroups below a cgroup of version 2.
func nestingLimits(dir string) []setting {
	descendants := number(runtime.MaxCgroups)
	depth := number(runtime.MaxCgroupDepth)
	return []setting{
		{file: filepath.Join(dir, "cgroup.max.descendants"), value: descendants, none: descendants},
		{file: filepath.Join(dir, "cgroup.max.depth"), value: depth, none: depth},
	}
}

// LimitNesting implements runtime.Cgroups.
func (m *Manager) LimitNesting(id int) (reached bool) {
	for _, hierarchy := range []string{"systemd", "devices", "memory"} { // a host with cgroup v2 has none of them
		top := filepath.Join(m.tree.root, hierarchy, m.Path(id))
		var st unix.Stat_t
		isDelegated := !m.tree.v2 && unix.Stat(top, &st) == nil && st.Uid != 0
		if isDelegated && exceedsNestingLimits(top) {
			reached = true
			revoke(top)
		}
	}
	return reached
}

func exceedsNestingLimits(top string) bool {
	exceeded := errors.New("too many cgroups")
	count := -1
	var w walk
	w.enter = func(string) error {
		count++
		if count > runtime.MaxCgroups || w.depth > runtime.MaxCgroupDepth {
			return exceeded
		}
		return nil
	}
	return errors.Is(w.run(top), exceeded)
}

// revoke gives the directories of a tree to the host's root. The container can still move its processes between them.
func revoke(top string) {
	w := walk{enter: func(dir string) error {
		_ = errors.Join(os.Chown(dir, 0, 0), os.Chmod(dir, 0o755)) // the container may have removed it
		return nil
	}}
	_ = w.run(top) // it fails only if the host has no descriptor left
}
