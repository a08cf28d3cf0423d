package engine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/engine/session"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// Preflight collects the facts that decide whether a container can migrate between two hosts.
type Preflight struct {
	dir        dataDir
	templates  runtime.Templates
	roots      runtime.Identities
	disks      Disks
	volumes    Volumes
	cgroups    runtime.CgroupStats
	guests     stall.Guests // may be nil
	network    runtime.NetworkTransfer
	criu       runtime.Checkpointer
	scanner    *scanner
	identities *identities
	machine    machine
}

// Requirements returns what a container needs on a target: space for its layer and the given volumes, and drivers for
// its device files. For a running container it adds memory, open devices and mounted file systems.
func (p *Preflight) Requirements(s runtime.Spec, volumes ...string) (n runtime.Requirements, err error) {
	id := s.ID
	if p.guests != nil { // opening a disk waits for a sync(2) of the container
		defer p.guests.LiftIO(id)()
	}
	devices, systems := drivers("/proc", modulesDir())
	uses := func(path, device string) {
		d := runtime.Device{Path: path, Are: driversOf(devices, device)}
		if len(d.Are) > 0 && !slices.ContainsFunc(n.Devices,
			func(o runtime.Device) bool { return slices.Equal(o.Are, d.Are) }) {
			n.Devices = append(n.Devices, d)
		}
	}
	layer, err := p.disks.DiskUsage(id)
	if err == nil {
		err = p.deviceFiles(id, func(path, device string) {
			// Nesting also works on a host without TUN.
			if optional := s.Nesting && path == runtime.TUNDevice && !slices.Contains(s.Devices, path); !optional {
				uses(path, device)
			}
		})
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // a container that never started has no layer
		return n, fmt.Errorf("failed to measure the private layer of container %d: %w", id, err)
	}
	if n.Saved, err = diskUsage(p.dir.saved(id)); err != nil {
		return n, fmt.Errorf("failed to measure the snapshots and saved memory of container %d: %w", id, err)
	}
	n.Disk = layer.Bytes + n.Saved
	n.Volumes = map[string]int64{}
	for _, v := range volumes {
		size, err := p.volumes.VolumeSize(v)
		if err != nil {
			return n, err
		}
		n.Disk += size
		n.Volumes[v] = size
	}
	scan, err := p.scanner.inventory(id)
	if errors.Is(err, runtime.ErrNotRunning) {
		images := filepath.Join(p.dir.saved(id), memory)
		if saved, err := checkpoint.CPUClass.Read(images); err == nil {
			n.SavedCPU = &saved
			n.KernelNeeds, _ = checkpoint.KernelNeeds.Read(images) // the restore reports damage
		}
		return n, nil
	}
	if err != nil {
		return n, err
	}
	scan.Processes = session.WithoutHelpers(scan.Processes)
	for _, p := range scan.Processes {
		for _, f := range p.Files {
			if f.Device != "" {
				uses(f.Target, f.Device)
			}
		}
	}
	for _, m := range scan.Mounts {
		if m.Type == runtime.ProcFSType {
			continue // a host without it binds the real /proc files
		}
		kind, _, _ := strings.Cut(m.Type, ".") // "fuse.sshfs" is fuse for the kernel
		if slices.Contains(systems, kind) && !slices.Contains(n.FileSystems, kind) {
			n.FileSystems = append(n.FileSystems, kind)
		}
	}
	n.KernelNeeds = scan.KernelNeeds
	identity, err := p.identities.read(s)
	if err != nil {
		return n, err
	}
	identity.Tmpfs = checkpoint.NeededMinors(scan.Processes, true)
	identity.Databases = runtime.VolumeDatabases(scan.Processes, s.Mounts)
	n.Identity = &identity
	if u, err := p.cgroups.Usage(id); err == nil { // otherwise it has just exited
		n.RAM = u.RAM
		n.Memory = scan.Memory
	}
	return n, nil
}

// deviceFiles calls visit for each device file in a container's private layer.
func (p *Preflight) deviceFiles(id int, visit func(path, device string)) error {
	top, err := p.disks.OpenLayer(id)
	if errors.Is(err, unix.EROFS) { // it must be able to leave a read-only storage pool, where it cannot be mounted
		return nil
	} else if err != nil {
		return err
	}
	defer top.Close()
	visitDevices(int(top.Fd()), "", visit)
	return nil
}

// maxDeviceDepth is the number of directories below which device files are not searched. A container cannot create
// device files, only move them.
const maxDeviceDepth = 64

// visitDevices calls visit for each device file below a directory. It skips what is deleted meanwhile.
func visitDevices(parent int, path string, visit func(path, device string)) {
	dir, err := proc.OpenAt(parent, filepath.Base(path), unix.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return
	}
	defer unix.Close(dir)

	for e := range proc.DirEntries(dir, make([]byte, 8<<10)) {
		if e.Kind == unix.DT_DIR && strings.Count(path, "/") < maxDeviceDepth {
			visitDevices(dir, path+"/"+e.Name, visit)
		}
		var st unix.Stat_t
		isDevice := e.Kind == unix.DT_CHR || e.Kind == unix.DT_BLK
		if isDevice && unix.Fstatat(dir, e.Name, &st, unix.AT_SYMLINK_NOFOLLOW) == nil && st.Rdev != 0 { // 0: whiteout
			visit(path+"/"+e.Name, deviceName(e.Kind == unix.DT_BLK, st.Rdev))
		}
	}
}

// CheckIdentity returns why this host could not provide an identity now. It checks the template only if that is here.
func (p *Preflight) CheckIdentity(id int, want runtime.Identity, digest string) error {
	template, err := p.templates.Path(digest)
	if err != nil && !errors.Is(err, runtime.ErrNoTemplate) {
		return err
	}
	return p.roots.CheckIdentity(id, want, template)
}

// diskUsage returns the bytes that a directory takes, or 0 if it does not exist.
func diskUsage(dir string) (n int64, err error) {
	err = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err == nil {
			err = unix.Lstat(path, &st)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		n += st.Blocks * 512
		return err
	})
	return n, err
}

// Facts returns the properties of this host that a migration compares.
func (p *Preflight) Facts() (runtime.Facts, error) {
	f := runtime.Facts{Kernel: kernel.BootID(), CPU: p.machine.cpu, KernelLacks: p.machine.kernelLacks}
	groups, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return f, fmt.Errorf("failed to read the cgroup hierarchies: %w", err)
	}
	f.Cgroups = hierarchies(string(groups))
	_, err = os.Stat("/proc/self/ns/time")
	f.Time = err == nil
	allowed, err := os.ReadFile("/proc/sys/vm/unprivileged_userfaultfd")
	f.Userfault = err == nil && strings.TrimSpace(string(allowed)) == "1"
	f.Devices, f.FileSystems = drivers("/proc", modulesDir())
	if f.CRIU, err = p.criu.Version(); err != nil {
		f.CRIU = 0
		f.Fault = err.Error()
	}
	return f, nil
}

// hierarchies parses /proc/PID/cgroup and names each hierarchy by its controllers.
func hierarchies(groups string) []string {
	var out []string
	for line := range strings.Lines(groups) {
		if f := strings.SplitN(line, ":", 3); len(f) == 3 {
			controllers := strings.Split(f[1], ",")
			slices.Sort(controllers)
			out = append(out, strings.Join(controllers, ","))
		}
	}
	slices.Sort(out)
	return out
}

// FreeCapacity returns the free disk space and memory of this host.
func (p *Preflight) FreeCapacity() (r runtime.Capacity, err error) {
	var st unix.Statfs_t
	if err := unix.Statfs(string(p.dir), &st); err != nil {
		return r, fmt.Errorf("failed to read the free disk space: %w", err)
	}
	r.Disk = int64(st.Bavail) * st.Bsize
	memory, err := p.cgroups.HostMemory()
	r.RAM = memory.Available
	return r, err
}

// Ready explains why this host's network cannot take the NICs, or returns "" if it can.
func (p *Preflight) Ready(ctx context.Context, nics []runtime.NIC) (string, error) {
	return p.network.Ready(ctx, nics)
}
