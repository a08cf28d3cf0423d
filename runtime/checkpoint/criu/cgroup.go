package criu

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/checkpoint-restore/go-criu/v8/rpc"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
)

// cgroupRoots tells CRIU the container's cgroup path, which is the same in every hierarchy. CRIU itself stays outside
// of that cgroup, or it would be frozen with the restored processes.
func cgroupRoots(path string) ([]*rpc.CgroupRoot, error) {
	names, err := controllers()
	var roots []*rpc.CgroupRoot
	for _, name := range names {
		roots = append(roots, &rpc.CgroupRoot{Ctrl: new(name), Path: new(path)})
	}
	return roots, err
}

// controllers returns the names of the cgroup hierarchies: "memory", "cpu,cpuacct", "name=systemd", or "" for cgroup
// v2.
func controllers() ([]string, error) {
	b, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil, fmt.Errorf("failed to list the cgroup hierarchies: %w", err)
	}
	var names []string
	for line := range strings.Lines(string(b)) {
		if f := strings.SplitN(strings.TrimSpace(line), ":", 3); len(f) == 3 {
			names = append(names, f[1])
		}
	}
	return names, nil
}

// mountedHierarchies returns the directory of a host's cgroup v1 hierarchies, or nil unless all have the names that
// CRIU expects. Without it, a dump mounts every hierarchy again for each group of processes, which adds to the
// downtime.
func mountedHierarchies(ct runtime.Checkpoint) (*string, error) {
	dir := filepath.Dir(ct.Hierarchy())
	names, err := controllers()
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if _, err := os.Stat(filepath.Join(dir, cmp.Or(strings.TrimPrefix(name, "name="), "unified"))); err != nil {
			return nil, nil
		}
	}
	return &dir, nil
}

// bindCgroups bind-mounts the cgroup v2 hierarchy into a cgroup yard for CRIU and returns the yard. Otherwise CRIU
// mounts the hierarchy again without options, which turns off nsdelegate and memory_recursiveprot for the whole host.
// It returns "" on cgroup v1, whose hierarchies keep their options.
func bindCgroups(ct runtime.Checkpoint, images string) (string, error) {
	if !checkpoint.Unified(ct) {
		return "", nil
	}
	top := ct.Hierarchy()
	at := cgroupsOf(images)
	if err := os.MkdirAll(at, 0o700); err != nil {
		return "", fmt.Errorf("failed to create the cgroup mount point: %w", err)
	}
	if err := unix.Mount(top, at, "", unix.MS_BIND, ""); err != nil {
		return "", fmt.Errorf("failed to bind-mount the cgroups: %w", err)
	}
	return yardOf(images), nil
}

// yardOf returns CRIU's cgroup yard, a directory with one subdirectory per hierarchy.
func yardOf(images string) string { return images + ".cgroups" }

func cgroupsOf(images string) string { return filepath.Join(yardOf(images), "unified") }
