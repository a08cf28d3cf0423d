package openfiles

import (
	"path"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// view translates the paths of one mount namespace. A bind mount, as from systemd's BindPaths, gives the files of a
// mounted directory further paths.
type view struct {
	all       []proc.Mount
	originals []proc.Mount // of the mounted directories, as init has them
}

// views reads each mount namespace once.
type views struct {
	originals   []proc.Mount
	byNamespace map[string]view
	bound       *budget.Budget
}

func newViews(pids []int, mounts Mounts) views {
	v := views{byNamespace: map[string]view{}, bound: budget.Of(budget.Memory, 0)}
	if i := slices.IndexFunc(pids, func(pid int) bool { return proc.Status(pid).OuterPID() == 1 }); i >= 0 {
		all, _ := proc.Mounts(pids[i]) // without init, the dump fails
		v.originals = slices.DeleteFunc(all, func(m proc.Mount) bool { return mounts[m.Mountpoint] == "" })
	}
	return v
}

func (v views) of(pid int) view {
	namespace := proc.Link(pid, "ns/mnt")
	_, known := v.byNamespace[namespace]
	if !known && proc.Link(pid, "root") == "/" { // a chroot hides mounts
		all, _ := proc.MountsWithin(v.bound, pid) // it may have exited
		v.byNamespace[namespace] = view{all, v.originals}
	}
	return v.byNamespace[namespace]
}

// original returns the path of a file below its mounted directory, or name if it is in none.
func (v view) original(name string) string {
	var nearest proc.Mount
	var inFileSystem string
	for _, m := range v.all {
		rest, below := cutDir(name, m.Mountpoint)
		isNearer := nearest.Info == nil || len(m.Mountpoint) >= len(nearest.Mountpoint)
		if below && isNearer {
			nearest = m
			inFileSystem = path.Join(m.Root, rest)
		}
	}
	if nearest.Info == nil {
		return name
	}
	for _, m := range v.originals {
		if rest, below := cutDir(inFileSystem, m.Root); below && m.Device() == nearest.Device() {
			return path.Join(m.Mountpoint, rest)
		}
	}
	return name
}

// cutDir returns name without the leading directory dir, and reports whether name is dir or lies below it.
func cutDir(name, dir string) (string, bool) {
	rest, found := strings.CutPrefix(name, strings.TrimSuffix(dir, "/"))
	atSeparator := rest == "" || rest[0] == '/'
	return rest, found && atSeparator
}
