package runc

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/sys/mountinfo"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// Covers are read-only binds over the parts of /proc and /sys that list the host's block devices and file systems.
// Those show the CTID, disk size and writes of every container. All covers come from one tmpfs of the host, because a
// tmpfs of the container's own would be saved at each checkpoint. These are their paths in it.
const (
	emptyDir  = "empty"
	emptyFile = "empty-file"
	sysFS     = "fs"
	cgroupTop = "fs/cgroup" // /sys/fs/cgroup on cgroup v1 hosts

	nestingCgroupTop = "nesting-cgroup" // replaces cgroupTop in a container with nesting
)

// procFSDir cannot be covered at a boot, because runc allows binds over only a few files in /proc. runc masks it with a
// tmpfs instead. A checkpoint declares that mount as external, so it is not saved, and a restore puts a cover there.
const procFSDir = "/proc/fs"

// diskStats is covered unless package procview serves it.
const diskStats = "/proc/diskstats"

// covers returns the hidden paths and their covers. Every host has these paths, so a restore can cover them again. That
// does not hold for /sys/fs/xfs and its neighbours, so all of /sys/fs is covered.
func (r *Runc) covers() []runtime.Bind {
	covers := []runtime.Bind{{Path: "/sys/fs", Source: r.cover(sysFS)}}
	for _, dir := range []string{
		"/sys/block", "/sys/class/bdi", "/sys/class/block", "/sys/dev/block",
		"/sys/devices/virtual/bdi", "/sys/devices/virtual/block",
	} {
		covers = append(covers, runtime.Bind{Path: dir, Source: r.cover(emptyDir)})
	}
	if r.served(diskStats) == "" {
		covers = append(covers, runtime.Bind{Path: diskStats, Source: r.cover(emptyFile)})
	}
	return covers
}

// coverMounts returns the mounts of the covers. A container with nesting gets none; see procMounts.
func (r *Runc) coverMounts(s runtime.Spec) (ms []specs.Mount) {
	if s.Nesting {
		return nil
	}
	for _, c := range r.covers() {
		ms = append(ms, readOnlyBind(c.Path, c.Source))
	}
	return ms
}

func readOnlyBind(path, source string) specs.Mount {
	return specs.Mount{
		Destination: path, Type: "bind", Source: source, Options: []string{"bind", "ro", "nosuid", "nodev", "noexec"},
	}
}

// served returns the file that package procview serves for a path, or "".
func (r *Runc) served(path string) string {
	source := filepath.Join(r.cfg.ProcFS.Dir, path)
	if r.cfg.ProcFS.Dir == "" || !slices.Contains(r.cfg.ProcFS.Files, path) {
		return ""
	}
	if _, err := os.Stat(source); err != nil {
		return ""
	}
	return source
}

func (r *Runc) cover(name string) string { return filepath.Join(r.cfg.Bundles, ".covers", name) }

// mountCovers mounts and fills the tmpfs once per boot of the host.
func (r *Runc) mountCovers() error {
	r.mu.Lock() // the first containers may start concurrently
	defer r.mu.Unlock()
	dir := r.cover("")
	if mounted, err := mountinfo.Mounted(dir); err != nil || !mounted {
		if err = os.MkdirAll(dir, 0o755); err == nil {
			// No flags such as nosuid: runc's mask lacks them, and a restore in a user namespace cannot clear them.
			err = unix.Mount("tmpfs", dir, "tmpfs", 0, "mode=755,size=64k")
		}
		if err != nil {
			return fmt.Errorf("failed to mount a tmpfs on %s: %w", dir, err)
		}
	}
	if err := r.fillCovers(); err != nil {
		return fmt.Errorf("failed to fill %s: %w", dir, err)
	}
	if err := r.addLimitPaths(); err != nil {
		return fmt.Errorf("failed to create the mount points for cgroups in %s: %w", dir, err)
	}
	return nil
}

func (r *Runc) fillCovers() error {
	if _, err := os.Stat(r.cover(emptyFile)); !errors.Is(err, fs.ErrNotExist) { // it is written last
		return err
	}
	var err error
	for _, name := range []string{
		emptyDir, sysFS, cgroupTop, cgroupTop + "/systemd",
		nestingCgroupTop, nestingCgroupTop + "/systemd", nestingCgroupTop + "/devices",
	} {
		if err == nil {
			err = os.MkdirAll(r.cover(name), 0o755)
		}
		if err == nil {
			err = os.Chmod(r.cover(name), 0o755)
		}
	}
	if err == nil {
		err = atomicfile.WriteFileNoSync(r.cover(emptyFile), nil, 0o444)
	}
	return err
}
