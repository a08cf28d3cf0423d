package runc

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/vzcluster/vzcluster/runtime"
)

const (
	cgroupRoot = "/sys/fs/cgroup"
	// nestingLimits replaces cgroupRoot for the read-only hierarchies of a container with nesting. A nested runc fails
	// unless it can create a cgroup in each hierarchy that is mounted below cgroupRoot.
	nestingLimits = "/run/host/cgroup"
	// memoryHierarchy is the name of the hierarchy that has only the memory controller.
	memoryHierarchy = "memory"
)

// limitControllers are the controllers of cgroup v1 from which programs read their limits. Java needs all four.
var limitControllers = []string{"cpu", "cpuacct", "cpuset", "memory"}

// hierarchyOf returns the name of a controller's hierarchy, such as "cpu,cpuacct", or "" if the host has none.
func hierarchyOf(controller string) string {
	dir, err := filepath.EvalSymlinks(path.Join(cgroupRoot, controller))
	if err != nil {
		return ""
	}
	return path.Base(dir)
}

// limitMounts shows a container its own cgroups on a host with cgroup v1. Their files belong to the host's root, so a
// remount does not make them writable.
func (r *Runc) limitMounts(s runtime.Spec, cgroup string) (ms []specs.Mount) {
	if r.cfg.Unified {
		return nil
	}
	var mounted []string
	for _, controller := range limitControllers {
		name := hierarchyOf(controller)
		if name == "" || slices.Contains(mounted, name) {
			continue
		}
		mounted = append(mounted, name)
		m := readOnlyBind(path.Join(cgroupRoot, name), path.Join(cgroupRoot, name, cgroup))
		switch {
		case s.Nesting && name == memoryHierarchy:
			m.Options = slices.DeleteFunc(m.Options, func(option string) bool { return option == "ro" })
		case s.Nesting:
			m.Destination = path.Join(nestingLimits, name)
		}
		ms = append(ms, m)
	}
	return ms
}

// delegateMemory lets a container with nesting create memory cgroups on a host with cgroup v1. Docker expects that of
// a mounted controller. The container's limit covers them all. A checkpoint keeps the owner.
//
// Only the directory changes its owner. systemd ignores a hierarchy whose cgroup.procs it cannot write, so services
// stay in the cgroup that has the limit. The CPU controllers are not delegated, because the settings of a child would
// stop the host from lowering those of the container.
func (r *Runc) delegateMemory(s runtime.Spec, cgroup string) error {
	if r.cfg.Unified || !s.Nesting || hierarchyOf("memory") != memoryHierarchy {
		return nil
	}
	return os.Chown(path.Join(cgroupRoot, memoryHierarchy, cgroup), int(s.UIDBase), int(s.UIDBase))
}

// addLimitPaths creates the mount points of limitMounts in the covers, and links to them from the usual paths.
func (r *Runc) addLimitPaths() error {
	for _, controller := range limitControllers {
		name := hierarchyOf(controller)
		if r.cfg.Unified || name == "" {
			continue
		}
		var withNesting error
		if at := r.cover(path.Join(nestingCgroupTop, controller)); name == memoryHierarchy {
			withNesting = os.Mkdir(at, 0o755)
		} else {
			withNesting = os.Symlink(path.Join(nestingLimits, name), at)
		}
		for _, err := range []error{
			os.Mkdir(r.cover(path.Join(cgroupTop, name)), 0o755),
			os.Symlink(name, r.cover(path.Join(cgroupTop, controller))),
			withNesting,
		} {
			if err != nil && !errors.Is(err, fs.ErrExist) {
				return err
			}
		}
	}
	return nil
}
