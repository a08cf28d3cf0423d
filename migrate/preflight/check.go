package preflight

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// sandboxSettings has, for each kind of namespace that cannot be nested in a checkpoint, the change to a systemd
// service that makes it share the container's.
var sandboxSettings = map[string]string{
	"time": "",
	"user": "switch PrivateUsers off",
}

// orOffline is the remedy for most blockers.
const orOffline = "stop it, or migrate the container with --offline"

// dumpable lists the descriptors that CRIU can dump, as prefixes of their link targets in /proc/PID/fd.
var dumpable = []string{
	"socket:", "pipe:", "/", "anon_inode:[eventfd]", "anon_inode:[eventpoll]", "anon_inode:inotify",
	"anon_inode:[fanotify]",
	"anon_inode:[signalfd]", "anon_inode:[timerfd]", "anon_inode:[pidfd]", "pidfd:",
	"ipc:[", "net:[", "pid:[", "time:[", "user:[", "uts:[", "mnt:[", "cgroup:[",
}

// undumpable has display names for descriptors that CRIU cannot dump.
var undumpable = map[string]string{
	"anon_inode:[io_uring]":         "an io_uring",
	"anon_inode:bpf-map":            "a BPF map", // needs a CRIU built with libbpf, and Debian's is not
	"anon_inode:bpf-prog":           "a BPF program",
	"anon_inode:bpf_link":           "a BPF link",
	"anon_inode:[userfaultfd]":      "a userfaultfd",
	"anon_inode:[perf_event]":       "a perf event",
	"anon_inode:kvm-vm":             "a virtual machine",
	"anon_inode:kvm-vcpu":           "a virtual machine",
	"anon_inode:seccomp notify":     "a seccomp listener",
	"anon_inode:[landlock-ruleset]": "a landlock rule set",
	"anon_inode:landlock-ruleset":   "a landlock rule set",
}

// protocols lists the socket protocols that CRIU can dump, by their kernel names.
var protocols = []string{
	"TCP", "TCPv6", "UDP", "UDPv6", "UDP-Lite", "UDPLITEv6", "RAW", "RAWv6", "PING", "PINGv6", "UNIX", "UNIX-STREAM",
	"NETLINK", "PACKET", "",
}

// OnSameHost returns mounts as Check must see them for a checkpoint that stays on its host: the restore finds every
// host directory there, as if it were shared.
func OnSameHost(dirs []runtime.DirMount) []runtime.DirMount {
	dirs = slices.Clone(dirs)
	for i, dir := range dirs {
		dirs[i].Shared = !dir.IsLocalVolume()
	}
	return dirs
}

// Check returns everything in scan that would make a live migration fail. A refusal shows only the first blocker, so
// causes come before their effects, and lasting blockers before those that pass or that --force removes. Dirs are the
// host directories that are mounted in the container.
func Check(scan runtime.Scan, dirs ...runtime.DirMount) []cluster.Blocker {
	var out []cluster.Blocker
	for _, f := range dirs {
		if !f.Shared && !f.IsLocalVolume() {
			out = append(out, cluster.Blocker{
				What: fmt.Sprintf("the host directory %s is mounted on %s", f.Source, f.Path),
				Remedy: "put it on storage that all hosts share and create the container with --bind " + f.Source +
					":" + f.Path + ":shared",
			})
		}
	}
	own := map[string]string{}
	for _, p := range scan.Processes {
		if p.PID == scan.Init {
			own = p.Namespaces
		}
	}
	var passing []cluster.Blocker
	for _, p := range scan.Processes {
		if p.Foreign {
			passing = append(passing, ForeignProcess(p))
			continue
		}
		for what, remedy := range processBlockers(p, own) {
			if strings.HasPrefix(remedy, tryAgain) {
				passing = append(passing, blockerOf(p, what, remedy))
			} else {
				out = append(out, blockerOf(p, what, remedy))
			}
		}
	}
	out = append(out, CheckMemory(scan.Memory, false)...)
	for _, what := range scan.Network {
		out = append(out, cluster.Blocker{
			What:   "its network has " + what + ", which would be lost",
			Remedy: "undo that before the migration, or migrate the container with --offline",
		})
	}
	for _, name := range scan.Queues {
		out = append(out, cluster.Blocker{
			What:   "it has the POSIX message queue " + name,
			Remedy: "stop its users and remove /dev/mqueue" + name + ", or migrate the container with --offline",
		})
	}
	isHostDir := func(m runtime.Mount) bool {
		return slices.ContainsFunc(dirs, func(f runtime.DirMount) bool { return f.Path == m.Path })
	}
	return slices.Concat(out, mountBlockers(slices.DeleteFunc(slices.Clone(scan.Mounts), isHostDir)), passing)
}

// tryAgain begins the remedy of a blocker that usually passes.
const tryAgain = "try again"

func blockerOf(p runtime.Process, what, remedy string) cluster.Blocker {
	b := cluster.Blocker{Process: p.Label(), Unit: p.Unit, What: what, Remedy: remedy}
	if p.Nested != "" {
		b.Unit = "nested container " + p.Nested
	}
	return b
}

// namespaceRemedy returns the remedy for a process that has a namespace of its own.
func namespaceRemedy(p runtime.Process, kind string) string {
	if setting := sandboxSettings[kind]; setting != "" && strings.HasSuffix(p.Unit, ".service") {
		advice := "if its unit asks for that, " + setting + " there"
		if kind == "user" {
			advice += " (in a user unit, sandbox options such as PrivateTmp imply PrivateUsers, so remove those)"
		}
		return advice + "; otherwise " + orOffline
	}
	if kind == "user" {
		return "run Docker or Podman as root and without user namespaces; otherwise " + orOffline
	}
	return orOffline
}

// CheckMemory returns a blocker if the restored processes would exceed the memory limit.
func CheckMemory(f runtime.Footprint, postCopy bool) []cluster.Blocker {
	what, remedy := f.Problem(postCopy)
	if what == "" || f.Restored(postCopy) == f.Used { // without extra copies, what fits now still fits
		return nil
	}
	if live, _ := f.Problem(false); live == "" {
		return []cluster.Blocker{{What: what, Remedy: remedy + ", or use --mode live, which keeps more pages shared"}}
	}
	return []cluster.Blocker{{What: what, Remedy: remedy + ", or migrate the container with --offline"}}
}

// ForeignProcess returns the blocker for a process that was started from outside. A checkpoint would silently lose it.
func ForeignProcess(p runtime.Process) cluster.Blocker {
	return cluster.Blocker{
		Process: p.Label(), Unit: p.Unit, Session: true,
		What:   "it was started from outside, not by vzcluster, and would be lost",
		Remedy: "end it first, or migrate with --force, which ends it",
	}
}

// processBlockers yields the blockers of one process with their remedies.
func processBlockers(p runtime.Process, own map[string]string) func(yield func(what, remedy string) bool) {
	return func(yield func(what, remedy string) bool) {
		for _, kind := range slices.Sorted(maps.Keys(sandboxSettings)) {
			id := p.Namespaces[kind]
			unshared := id != "" && own[kind] != "" && id != own[kind]
			if unshared && !yield("it has a "+kind+" namespace of its own", namespaceRemedy(p, kind)) {
				return
			}
		}
		for _, f := range p.TmpfsFiles {
			if problem := f.Problem(); problem != "" && !yield(problem, orOffline) {
				return
			}
		}
		for _, d := range p.Databases {
			remedy := orOffline
			if d.InOverlay {
				remedy = "keep it in a volume of the nested container, or migrate the container with --offline"
			}
			if !yield(d.Problem(), remedy) {
				return
			}
		}
		seen := map[string]bool{}
		for _, f := range p.Files {
			if what, remedy := fileBlocker(f); what != "" && !seen[what] {
				seen[what] = true
				if !yield(what, remedy) {
					return
				}
			}
		}
		for _, from := range p.Mapped {
			name, _ := strings.CutPrefix(from, "anon_inode:")
			// Otherwise its descriptor is reported.
			if what := "it has memory of " + name + " mapped"; undumpable[from] == "" && !yield(what, orOffline) {
				return
			}
		}
		for _, s := range []struct {
			is           bool
			what, remedy string
		}{
			{p.Traced, "a debugger is attached to it", "detach the debugger (gdb, strace)"},
			{p.Held, "another operation of vzcluster is still attached to it", "try again when that has ended"},
			{
				p.Stopped, "some of its threads are stopped and others are not",
				"resume it (kill -CONT), or stop all of its threads",
			},
			{p.Headless, "its main thread has exited while other threads still run", orOffline},
			{
				p.AtLimit, "it is at its limit of open files, as sshd is while a client authenticates",
				"try again, or raise its limit with prlimit --nofile",
			},
			{p.Stuck, "it is in an uninterruptible wait in the kernel", "try again when its I/O has finished"},
		} {
			if s.is && !yield(s.what, s.remedy) {
				return
			}
		}
		for _, o := range p.Obstacles {
			if !yield(o.What, o.Remedy) {
				return
			}
		}
	}
}

// fileBlocker returns why a descriptor cannot be dumped, and the remedy. Both are empty if it can be dumped.
func fileBlocker(f runtime.File) (what, remedy string) {
	switch {
	case strings.HasPrefix(f.Target, "/dev/fuse"):
		return "it serves a FUSE file system", orOffline
	case f.Device != "" && !dumpableDevice(f):
		return fmt.Sprintf("it has the device %s (%s) open", f.Target, f.Device), orOffline
	case !slices.Contains(protocols, f.Protocol):
		return protocolBlocker(f.Protocol)
	case f.Unread && f.Protocol != "NETLINK":
		return "it has unread messages on a unix socket",
			"restart it (systemctl restart), or migrate the container with --offline"
	case f.Unread:
		return "it has unread messages on a netlink socket", "restart it, or migrate the container with --offline"
	case f.Events:
		return "it does not read its inotify or fanotify events, which would be lost",
			"restart it, or migrate the container with --offline"
	case f.Packets:
		return "it has a pipe in packet mode (O_DIRECT) open", orOffline
	case f.Thread:
		return "it has " + f.Target + " open, which belongs to a single thread", orOffline
	case f.Counting:
		return "it has an eventfd in semaphore mode, which a checkpoint keeps only on a newer kernel", orOffline
	case f.OnlyPath:
		return "it has " + f.Target + " open with O_PATH", orOffline
	case f.Outside:
		return "it has a pidfd for a single thread or for a process outside the container", orOffline
	case f.Detached:
		return "it has " + f.Target +
			" open, whose file system is not mounted in the container", "make it close that file, or stop it"
	}
	if slices.ContainsFunc(dumpable, func(prefix string) bool { return strings.HasPrefix(f.Target, prefix) }) {
		return "", ""
	}
	if name := undumpable[f.Target]; name != "" {
		return "it has " + name + " open", orOffline
	}
	name := strings.TrimPrefix(f.Target, "anon_inode:")
	return "it has a file descriptor that cannot be checkpointed: " + name, orOffline
}

func protocolBlocker(protocol string) (what, remedy string) {
	if strings.HasPrefix(protocol, "MPTCP") {
		return "it has an MPTCP socket", "start it with GODEBUG=multipathtcp=0, or with sysctl net.mptcp.enabled=0"
	}
	return "it has a socket of protocol " + protocol, orOffline
}

// dumpableDevice reports whether CRIU can dump an open device. It supports memory devices, terminals, TUN and autofs.
func dumpableDevice(f runtime.File) bool {
	var major, minor int
	if n, err := fmt.Sscanf(f.Device, "char %d:%d", &major, &minor); n != 2 || err != nil {
		return false
	}
	const mem, tty, aux, misc, ptyFirst, ptyLast, tun, autofs = 1, 4, 5, 10, 128, 143, 200, 235
	switch {
	case major == mem, major == tty && minor < 64, major == aux && minor <= 2, major >= ptyFirst && major <= ptyLast:
		return true
	case major == misc && minor == autofs:
		return true
	case major == misc && minor == tun:
		return f.Target == runtime.TUNDevice
	}
	return false
}

// undumpableFS lists file systems that CRIU cannot dump. Types that start with "fuse." count too.
var undumpableFS = []string{"fuse", "fuseblk", "nfs", "nfs4", "cifs", "smb3", "9p", "ceph", "hugetlbfs", "bpf"}

// isProcFS reports whether m is one of the files that show a container its own limits. The target mounts them again.
func isProcFS(m runtime.Mount) bool {
	if m.Type != runtime.ProcFSType {
		return false
	}
	return strings.HasPrefix(m.Path, "/proc/") || strings.HasPrefix(m.Path, "/sys/devices/system/cpu/")
}

func mountBlockers(mounts []runtime.Mount) []cluster.Blocker {
	var out []cluster.Blocker
	for _, m := range mounts {
		if isProcFS(m) {
			continue
		}
		if slices.Contains(undumpableFS, m.Type) || strings.HasPrefix(m.Type, "fuse.") {
			out = append(out, cluster.Blocker{
				What:   fmt.Sprintf("a %s file system is mounted on %s", m.Type, m.Path),
				Remedy: "unmount it, or migrate the container with --offline",
			})
		}
	}
	return out
}
