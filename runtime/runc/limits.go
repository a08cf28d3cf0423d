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
	top := cgroupRoot
	if s.Nesting {
		top = nestingLimits
	}
	var mounted []string
	for _, controller := range limitControllers {
		if name := hierarchyOf(controller); name != "" && !slices.Contains(mounted, name) {
			mounted = append(mounted, name)
			ms = append(ms, readOnlyBind(path.Join(top, name), path.Join(cgroupRoot, name, cgroup)))
		}
	}
	return ms
}

// runsDocker reports whether a container must boot without limitMounts. Docker takes a mounted controller for one that
// it can use. It would fail to start its containers that have limits, instead of warning that it ignores them.
func runsDocker(s runtime.Spec, root string) bool {
	if !s.Nesting {
		return false
	}
	dir, err := os.OpenRoot(root)
	if err != nil {
		return false
	}
	defer dir.Close()
	return slices.ContainsFunc([]string{"usr/bin", "usr/sbin", "usr/local/bin"}, func(bin string) bool {
		_, err := dir.Lstat(path.Join(bin, "dockerd"))
		return err == nil
	})
}

// addLimitPaths creates the mount points of limitMounts in the covers, and links to them from the usual paths.
func (r *Runc) addLimitPaths() error {
	for _, controller := range limitControllers {
		name := hierarchyOf(controller)
		if r.cfg.Unified || name == "" {
			continue
		}
		for _, err := range []error{
			os.Mkdir(r.cover(path.Join(cgroupTop, name)), 0o755),
			os.Symlink(name, r.cover(path.Join(cgroupTop, controller))),
			os.Symlink(path.Join(nestingLimits, name), r.cover(path.Join(nestingCgroupTop, controller))),
		} {
			if err != nil && !errors.Is(err, fs.ErrExist) {
				return err
			}
		}
	}
	return nil
}
