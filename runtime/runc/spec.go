package runc

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/profiles/seccomp"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
	"github.com/vzcluster/vzcluster/runtime/sys/hostpath"
)

// capabilities are those of a container's root in its own user namespace; none applies to the host. systemd needs
// SYS_ADMIN to mount, SYS_BOOT to reboot and SYS_PTRACE to inspect the processes of its services.
var capabilities = []string{
	"CAP_AUDIT_WRITE", "CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_DAC_READ_SEARCH", "CAP_FOWNER", "CAP_FSETID",
	"CAP_IPC_LOCK", "CAP_IPC_OWNER", "CAP_KILL", "CAP_LEASE", "CAP_MKNOD", "CAP_NET_ADMIN", "CAP_NET_BIND_SERVICE",
	"CAP_NET_BROADCAST", "CAP_NET_RAW", "CAP_SETFCAP", "CAP_SETGID", "CAP_SETPCAP", "CAP_SETUID", "CAP_SYS_ADMIN",
	"CAP_SYS_BOOT", "CAP_SYS_CHROOT", "CAP_SYS_NICE", "CAP_SYS_PTRACE", "CAP_SYS_TTY_CONFIG",
}

// maskedFiles are hidden behind /dev/null. For directories, see covers.
var maskedFiles = []string{"/proc/kcore", "/proc/keys", "/proc/latency_stats", "/proc/partitions", "/proc/timer_list"}

// spec builds the OCI specification of a container.
func (r *Runc) spec(s runtime.Spec, root, cgroup string) (*specs.Spec, error) {
	ids := []specs.LinuxIDMapping{{ContainerID: 0, HostID: s.UIDBase, Size: runtime.UIDs}}
	spec := &specs.Spec{
		Version:  specs.Version,
		Hostname: s.Hostname,
		Root:     &specs.Root{Path: root},
		Process: &specs.Process{
			Capabilities: &specs.LinuxCapabilities{
				Bounding: capabilities, Effective: capabilities, Permitted: capabilities,
			},
		},
		Mounts: slices.Concat(r.mounts(s, root, cgroup), r.procMounts(s), dirMounts(s, root)),
		Linux: &specs.Linux{
			CgroupsPath: cgroup,
			UIDMappings: ids,
			GIDMappings: slices.Clone(ids),
			Namespaces: []specs.LinuxNamespace{
				{Type: specs.PIDNamespace},
				{Type: specs.NetworkNamespace},
				{Type: specs.IPCNamespace},
				{Type: specs.UTSNamespace},
				{Type: specs.MountNamespace},
				{Type: specs.CgroupNamespace},
				{Type: specs.UserNamespace},
				{Type: specs.TimeNamespace},
			},
			TimeOffsets: bootOffsets(),
			MaskedPaths: masked(s),
		},
	}
	if !s.Nesting {
		spec.Linux.MaskedPaths = append(spec.Linux.MaskedPaths, procFSDir)
	}
	spec.Mounts = append(spec.Mounts, r.limitMounts(s, cgroup)...)
	setInit(spec, s, r.cfg.Unified)
	profile, err := seccomp.GetDefaultProfile(spec)
	if err != nil {
		return nil, fmt.Errorf("failed to create the seccomp profile of container %d: %w", s.ID, err)
	}
	for i := range profile.Syscalls {
		rule := &profile.Syscalls[i]
		rule.Names = slices.DeleteFunc(rule.Names,
			func(name string) bool { return slices.Contains(deniedSyscalls, name) })
	}
	profile.Syscalls = slices.DeleteFunc(profile.Syscalls,
		func(rule specs.LinuxSyscall) bool { return len(rule.Names) == 0 })
	if s.Nesting {
		profile.Syscalls = append(profile.Syscalls, specs.LinuxSyscall{Names: nestingSyscalls, Action: specs.ActAllow})
	}
	spec.Linux.Seccomp = profile
	for _, file := range s.Devices {
		d, err := hostpath.FindDevice(file)
		if err != nil {
			return nil, err
		}
		if spec.Linux.Resources == nil {
			spec.Linux.Resources = &specs.LinuxResources{}
		}
		spec.Linux.Resources.Devices = append(spec.Linux.Resources.Devices, allow(d))
	}
	return spec, nil
}

// bootOffsets makes the clocks of a container start within their first second, as on a machine that boots. uptime and
// ps count from there, also across migrations.
func bootOffsets() map[string]specs.LinuxTimeOffset {
	offsets := map[string]specs.LinuxTimeOffset{}
	for name, clock := range map[string]int32{"monotonic": unix.CLOCK_MONOTONIC, "boottime": unix.CLOCK_BOOTTIME} {
		var now unix.Timespec
		_ = unix.ClockGettime(clock, &now) // every kernel has both clocks
		offsets[name] = specs.LinuxTimeOffset{Secs: -now.Sec}
	}
	return offsets
}

// deniedSyscalls are allowed by the default profile with CAP_SYS_ADMIN or CAP_DAC_READ_SEARCH, but systemd does not
// need them. The kernel refuses most of their uses in a user namespace anyway. syslog would show the host's log unless
// that is restricted.
var deniedSyscalls = []string{
	"bpf", "fanotify_init", "lookup_dcookie", "open_by_handle_at", "perf_event_open", "quotactl", "quotactl_fd",
	"syslog",
}

// nestingSyscalls are needed by a nested container runtime and denied by Docker's default profile.
var nestingSyscalls = []string{"add_key", "keyctl", "pivot_root", "request_key"}

// allow returns the cgroup rule that grants access to a device.
func allow(d runtime.DeviceNode) specs.LinuxDeviceCgroup {
	kind := "c"
	if d.Block {
		kind = "b"
	}
	major := int64(d.Major)
	minor := int64(d.Minor)
	return specs.LinuxDeviceCgroup{Allow: true, Type: kind, Major: &major, Minor: &minor, Access: "rw"}
}

const initScript = `exec "$0" "$@" </dev/null >>/dev/kmsg 2>&1`

// initArgs returns the command line of PID 1. A shell opens its standard streams inside the container, because a
// checkpoint cannot include files of the host. The boot log /dev/kmsg is a regular file in the private layer, so it
// needs no logging process. On cgroup v1 hosts systemd must use its v1 hierarchy: on v2 it watches cgroup.events, and
// that watch cannot be restored there.
func initArgs(s runtime.Spec, unified bool) []string {
	args := append([]string{"/bin/sh", "-c", initScript}, s.Init...)
	if !s.Systemd {
		return args
	}
	// In a container, systemd would write to /dev/console while journald does not run.
	args = append(args, "systemd.log_target=journal-or-kmsg", "systemd.show_status=no")
	if !unified {
		args = append(args, "systemd.unified_cgroup_hierarchy=0", "systemd.legacy_systemd_cgroup_controller=1")
	}
	return args
}

// minRunSize is the smallest size of /run in bytes. systemd refuses to reload with less than 16 MiB free there.
const minRunSize = 64 << 20

// memoryMount returns a tmpfs of a size in bytes. Size 0 leaves the kernel's default, half of the host's memory.
func memoryMount(path string, size int64, options ...string) specs.Mount {
	options = append(options, "nosuid", "nodev")
	if size > 0 {
		options = append(options, fmt.Sprintf("size=%d", size))
	}
	return specs.Mount{Destination: path, Type: "tmpfs", Source: "tmpfs", Options: options}
}

// mounts returns the mounts that every container has. Each tmpfs has the size that systemd would give it. /run begins
// as a copy of the root's directory, which the host fills before a boot.
//
// On cgroup v1 hosts the container sees only its part of systemd's hierarchy, and with nesting of
// runtime.DevicesCgroup. systemd insists on a tmpfs above them, so all containers share a read-only one.
func (r *Runc) mounts(s runtime.Spec, root, cgroup string) []specs.Mount {
	safe := []string{"nosuid", "noexec", "nodev"}
	runSize := s.Limits.RAM / 5
	if runSize > 0 {
		runSize = max(runSize, minRunSize)
	}
	lockOptions := []string{"mode=1777", "noexec"}
	if s.Application != nil { // its image may have directories there
		lockOptions = append(lockOptions, "tmpcopyup")
	}
	ms := []specs.Mount{
		{Destination: "/proc", Type: "proc", Source: "proc", Options: safe},
		{Destination: "/dev", Type: "bind", Source: runtime.DevMountPoint(root), Options: []string{"bind", "nosuid"}},
		{
			Destination: runtime.TerminalsPath, Type: "bind", Source: r.terminalsDir(s.ID),
			Options: []string{"bind", "nosuid", "noexec"},
		},
		memoryMount("/dev/shm", s.Limits.RAM/2, "mode=1777"),
		{Destination: "/dev/mqueue", Type: "mqueue", Source: "mqueue", Options: safe},
		memoryMount("/run", runSize, "mode=755", "tmpcopyup"),
		memoryMount("/run/lock", 5<<20, lockOptions...),
		{Destination: "/sys", Type: "sysfs", Source: "sysfs", Options: append(slices.Clone(safe), "ro")},
	}
	top := nested.MountPoint(root)
	for _, d := range nested.Shown(top, root) { // also without nesting, so that their files stay where they were
		if !d.CoveredBy(s.Mounts) {
			ms = append(ms, specs.Mount{
				Destination: d.Path(), Type: "bind", Source: d.In(top), Options: []string{"bind", "nodev"},
			})
		}
	}
	ms = append(ms, r.coverMounts(s)...) // before /sys/fs/cgroup, which lies on one of them
	if r.cfg.Unified {
		return append(ms, specs.Mount{
			Destination: "/sys/fs/cgroup", Type: "cgroup", Source: "cgroup", Options: append(slices.Clone(safe), "rw"),
		})
	}
	cover := cgroupTop
	hierarchies := []string{"/sys/fs/cgroup/systemd"}
	if s.Nesting {
		cover = nestingCgroupTop
		hierarchies = append(hierarchies, runtime.DevicesCgroup)
	}
	ms = append(ms, readOnlyBind("/sys/fs/cgroup", r.cover(cover)))
	for _, h := range hierarchies {
		ms = append(ms, specs.Mount{
			Destination: h, Type: "bind", Source: h + cgroup, Options: append([]string{"bind"}, safe...),
		})
	}
	return ms
}

// procMounts returns the mounts of the procfs files that this host currently serves. A container with nesting gets
// none: the kernel lets a user namespace mount /proc only if no part of it is covered.
func (r *Runc) procMounts(s runtime.Spec) (ms []specs.Mount) {
	if s.Nesting {
		return nil
	}
	for _, f := range r.cfg.ProcFS.Files {
		if source := r.served(f); source != "" {
			ms = append(ms, readOnlyBind(f, source))
		}
	}
	return ms
}

// dirMounts binds the volumes and host directories, which are mounted next to the root with the container's ids.
func dirMounts(s runtime.Spec, root string) (ms []specs.Mount) {
	for _, f := range s.Mounts {
		options := []string{"bind", "nosuid", "nodev"}
		if f.ReadOnly {
			options = append(options, "ro")
		}
		ms = append(ms, specs.Mount{
			Destination: f.Path, Type: "bind", Source: runtime.MountPoint(root, f), Options: options,
		})
	}
	// A mount would hide an earlier one below it.
	slices.SortStableFunc(ms, func(a, b specs.Mount) int {
		return strings.Count(a.Destination, "/") - strings.Count(b.Destination, "/")
	})
	return ms
}

// procBinds describes procMounts for a checkpoint. If this host does not serve a file, a restored container sees the
// host's own, or a cover.
func (r *Runc) procBinds(s runtime.Spec) (bs []runtime.Bind) {
	if s.Nesting {
		return nil
	}
	for _, f := range r.cfg.ProcFS.Files {
		if source := r.served(f); source != "" || f != diskStats {
			bs = append(bs, runtime.Bind{Path: f, Source: cmp.Or(source, f)})
		}
	}
	return bs
}

// Volatile implements runtime.OCI. A tmpfs is mounted on each of these directories.
func (r *Runc) Volatile() []runtime.Dir {
	return []runtime.Dir{
		{Path: "run", Mode: 0o755}, {Path: "run/lock", Mode: 0o755}, {Path: "dev/shm", Mode: 0o777 | os.ModeSticky},
	}
}

func masked(s runtime.Spec) []string {
	if s.Nesting { // see procMounts
		return nil
	}
	return slices.DeleteFunc(slices.Clone(maskedFiles), func(p string) bool {
		_, err := os.Stat(p)
		return err != nil
	})
}

// Checkpoint implements runtime.OCI.
func (r *Runc) Checkpoint(s runtime.Spec, root, cgroup string) ([]runtime.Bind, []string) {
	binds := []runtime.Bind{{Path: procFSDir, Source: r.cover(emptyDir)}}
	for _, m := range slices.Concat(r.mounts(s, root, cgroup), r.limitMounts(s, cgroup)) {
		if m.Type == "bind" {
			binds = append(binds, runtime.Bind{Path: m.Destination, Source: m.Source})
		}
	}
	for _, d := range r.Volatile() { // in a container that an earlier version has booted
		binds = append(binds, runtime.Bind{Path: "/" + d.Path, Source: filepath.Join(root, d.Path)})
	}
	for _, f := range s.Mounts {
		binds = append(binds, runtime.Bind{Path: f.Path, Source: runtime.MountPoint(root, f)})
	}
	return append(binds, r.procBinds(s)...), masked(s)
}
