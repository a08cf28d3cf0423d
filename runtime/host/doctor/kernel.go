package doctor

import (
	"fmt"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
)

const newKernel = "apt-get install linux-image-$(dpkg --print-architecture), then reboot"

// minKernel returns the first kernel version whose overlayfs supports idmapped layers.
func minKernel() version { return version{5, 19, 0, 0} }

func privileges(f Facts) []Finding {
	if !f.Root {
		return []Finding{bad("root", "not running as root; checks that need root were skipped", "running the agent",
			"sudo vzcluster doctor")}
	}
	if f.Caps&(1<<capSysResource) == 0 {
		return []Finding{good("root", "yes"), warn("CAP_SYS_RESOURCE", "this process does not have it",
			"migrating processes whose resource limits are higher than the agent's",
			"give CAP_SYS_RESOURCE to the agent, and to the host if it is itself a container")}
	}
	return []Finding{good("root", "yes"), good("CAP_SYS_RESOURCE", "yes")}
}

// kernel checks the kernel version and features. It omits features that were not tested.
func kernel(f Facts) []Finding {
	v, ok := parseVersion(f.Release)
	all := []Finding{good("kernel", f.Release)}
	if !ok || v.less(minKernel()) {
		all[0] = bad("kernel", f.Release+", 5.19 or newer is needed",
			"containers: their root file systems are overlays of idmapped mounts", newKernel)
	}
	for _, w := range []struct {
		feature       Feature
		optional      bool
		costs, remedy string
	}{
		{
			UserNamespace, false, "containers: each has its own user namespace",
			"sysctl -w user.max_user_namespaces=100000",
		},
		{CgroupNamespace, false, "containers", newKernel},
		{TimeNamespace, false, "containers: each has its own boot and monotonic clocks", newKernel},
		{
			Overlay, false, "containers: their root file systems are overlays with index=on and nfs_export=on",
			"put data_dir on ext4, xfs or btrfs; if the module is missing: modprobe overlay",
		},
		{
			IDMap, false, "containers: templates and layers are mounted with the container's IDs",
			"put data_dir on ext4, xfs or btrfs",
		},
		{Bridge, false, "container networking", "modprobe bridge"},
		{Veth, false, "container networking", "modprobe veth"},
		{
			NFTables, false, "container networking: the anti-spoofing filter is a table of the bridge family",
			"modprobe nf_tables",
		},
		{NAT, false, "network.nat", "modprobe nft_masq"},
		{
			TrafficFilter, true, "containers with --ha on this host: their fence is a BPF filter on a clsact qdisc",
			"modprobe -a sch_ingress cls_bpf",
		},
		{FUSE, true, "per-container values in /proc: free, top and nproc show those of the host", "modprobe fuse"},
		{
			MovePages, true,
			"short downtime for large containers that migrate to this host: " +
				"all memory is restored while they are frozen", "boot Linux 6.8 or newer",
		},
		{PidFD, false, "live migration", newKernel},
		{Userfault, true, "post-copy migration to this host", newKernel},
	} {
		why, tried := f.Features[w.feature]
		switch {
		case !tried:
		case why == "":
			all = append(all, good(string(w.feature), "yes"))
		default:
			all = append(all, Finding{
				Name: string(w.feature), Found: why, Impact: w.costs, Remedy: w.remedy, Warning: w.optional,
			})
		}
	}
	return all
}

func cpuClass(c runtime.CPUClass) Finding {
	if c.Name() == "" {
		return bad("cpu class", "unknown", "containers", "mount /proc")
	}
	found := c.Name()
	if c.XSaveSize > 0 {
		found += "; XSAVE area of " + c.XSave()
	}
	if c.Tag != "" {
		found += "; cpu_tag " + c.Tag
	}
	return good("cpu class", found+"; "+strings.Join(c.Features, " "))
}

func cgroups(f Facts) Finding {
	const name = "cgroups"
	switch {
	case f.Cgroup.Mode == "":
		return bad(name, "none mounted below /sys/fs/cgroup", "containers", "mount -t cgroup2 cgroup2 /sys/fs/cgroup")
	case len(f.Cgroup.Missing) > 0:
		return bad(name, fmt.Sprintf("%s without %s", f.Cgroup.Mode, strings.Join(f.Cgroup.Missing, ", ")),
			"containers: resource limits, and freezing for migration",
			"boot with cgroup v2 (systemd.unified_cgroup_hierarchy=1), or mount the missing controllers")
	case f.Cgroup.NoSoft:
		return warn(name, f.Cgroup.Mode+", and this kernel ignores its soft limits",
			"--ram-soft has no effect, and memory guarantees affect only placement",
			"boot with cgroup v2 (systemd.unified_cgroup_hierarchy=1)")
	}
	return good(name, f.Cgroup.Mode)
}

func runDir(f Facts) Finding {
	if f.RunFS == "tmpfs" {
		return good("/run", f.RunFS)
	}
	return warn("/run", f.RunFS+", not tmpfs",
		"each migration takes 30 to 45 ms longer: CRIU probes the kernel again on every run",
		"before the agent starts: mount -t tmpfs -o mode=755,nosuid,nodev tmpfs /run")
}

// limit is a global sysctl that the package and `vzcluster setup` raise.
type limit struct {
	key    string
	min    int64 // 0 means that the value must be exactly 0
	impact string
}

// limits returns the same limits as sysctl.conf of the package; a test compares them.
func limits() []limit {
	const neighbors = "many containers or hosts: by default, a host and its containers share 1024 neighbor entries"
	return []limit{
		{
			"fs.inotify.max_user_instances", 8192,
			"containers with many services: the default allows each container 128 instances",
		},
		{"fs.inotify.max_user_watches", 1048576, "services that watch many files"},
		{"kernel.pty.max", 1048576, "terminals: 16 containers can use up the default of 4096"},
		{
			"kernel.pty.reserve", 1044480,
			"terminals: a container that mounts its own devpts can use all but the reserve",
		},
		{"kernel.keys.maxkeys", 20000, "many containers: each service has a session keyring"},
		{"kernel.keys.maxbytes", 2000000, "many containers: each service has a session keyring"},
		{"fs.aio-max-nr", 2147483647, "databases: one container can use up the default of 65536 AIO events"},
		{"fs.pipe-max-size", 4194304, "post-copy migration from this host"},
		{"fs.pipe-user-pages-soft", 0, "post-copy migration from this host"},
		{"net.ipv4.neigh.default.gc_thresh2", 65536, neighbors},
		{"net.ipv4.neigh.default.gc_thresh3", 131072, neighbors},
		{"net.ipv6.neigh.default.gc_thresh2", 65536, neighbors},
		{"net.ipv6.neigh.default.gc_thresh3", 131072, neighbors},
	}
}

// postCopy is the sysctl that `vzcluster setup` changes only with --post-copy.
const postCopy = "vm.unprivileged_userfaultfd"

func sysctls(f Facts) []Finding {
	var all []Finding
	if have, ok := f.Sysctls[postCopy]; ok && have == 1 {
		all = append(all, good(postCopy, "1"))
	} else if ok {
		all = append(all, warn(postCopy, fmt.Sprintf("%d, 1 is needed", have), "migrate --mode post-copy to this host",
			setup+" --post-copy"))
	}
	for _, l := range limits() {
		have, ok := f.Sysctls[l.key]
		switch {
		case !ok: // this kernel has no such limit
		case have >= l.min && l.min > 0, have == 0 && l.min == 0:
			all = append(all, good(l.key, fmt.Sprint(have)))
		case l.min == 0:
			all = append(all, warn(l.key, fmt.Sprintf("%d, 0 is needed", have), l.impact, setup))
		default:
			all = append(all, warn(l.key, fmt.Sprintf("%d, %d is needed", have, l.min), l.impact, setup))
		}
	}
	return all
}

func inspection(f Facts) Finding {
	const name = "process inspection"
	if f.InspectError != "" {
		return bad(name, f.InspectError, "live migration, suspend and memory snapshots",
			"use Linux 6.1 or later with CONFIG_DEBUG_INFO_BTF")
	}
	return good(name, "BPF task iterators show Landlock domains and SEM_UNDO")
}

func sysinfo(c Config) []Finding {
	if !c.SysinfoFailed {
		return nil
	}
	return []Finding{warn("sysinfo", "the kernel has refused the BPF program for sysinfo(2); the agent's log says why",
		"Java and .NET in containers may size their heaps by the host's memory",
		"boot without kernel lockdown, which Secure Boot turns on, or set -Xmx and DOTNET_GCHeapHardLimit")}
}
