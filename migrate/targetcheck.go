package migrate

import (
	"fmt"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate/preflight"
	"github.com/vzcluster/vzcluster/runtime"
)

// Blocker describes something that blocks a migration, and its remedy.
type Blocker = cluster.Blocker

// SourceInfo describes the source host and the container that it wants to send.
type SourceInfo struct {
	// Disks divides Need.Disk, apart from saved memory. The key is the source of a volume, or "" for the layer.
	Disks map[string]DiskNeed `json:"disks,omitempty"`

	Level    cluster.Level        `json:"level"`
	Host     string               `json:"host"`
	Live     bool                 `json:"live"`
	PostCopy bool                 `json:"post_copy,omitempty"`
	Facts    runtime.Facts        `json:"facts"`
	Need     runtime.Requirements `json:"need"`
	Storage  string               `json:"storage,omitempty"` // as in cluster.Migration; only the leader sets it
}

// TargetInfo describes the target host with respect to one container.
type TargetInfo struct {
	Pools map[string]*PoolInfo // by name; the other sizes are about the data directory

	Host            string
	Facts           runtime.Facts
	Free            runtime.Capacity
	Reserved        int64  // bytes that the layer and the volumes reserve, regardless of their contents
	SharesBlocks    bool   // snapshots can share their equal blocks
	SeparateDisk    bool   // containers and checkpoints are on different disks
	CheckpointSpace int64  // free bytes for checkpoints, if SeparateDisk is set
	Network         string // a network problem that blocks the migration, or ""
	Identity        string // why files cannot keep their device and inode numbers, or ""
	Template        string // why the template is unavailable, or ""
}

// oldestCRIU is CRIU 4.2, the first release that works on current kernels.
const oldestCRIU = 40200

// CheckTarget returns everything that blocks the migration to a target, with remedies. It runs before anything is
// copied or frozen.
func CheckTarget(o SourceInfo, p TargetInfo) []Blocker {
	var out []Blocker
	add := func(remedy, format string, args ...any) {
		out = append(out, cluster.Blocker{What: fmt.Sprintf(format, args...), Remedy: remedy})
	}
	if !cluster.CurrentLevel.WorksWith(o.Level) {
		add("upgrade the older host", "%s has feature level %d and %s has level %d, which are too far apart", o.Host,
			o.Level, p.Host, cluster.CurrentLevel)
	}
	if p.Template != "" {
		add("start a host that has it, or build it again", "%s cannot fetch the template: %s", p.Host, p.Template)
	}
	if p.Network != "" {
		add("run 'vzcluster doctor' there, or choose another host", "on %s, %s", p.Host, p.Network)
	}
	local, full := checkPools(o, p)
	o.Need = local
	out = append(out, full...)
	o.Need.Disk = max(o.Need.Disk, p.Reserved+o.Need.Saved)
	if p.SharesBlocks {
		o.Need.Disk -= o.Need.Shared
	}
	if p.Free.Disk < o.Need.Disk {
		add("free disk space there, or choose another host", "the container needs %s of disk space and %s has %s free",
			cluster.Bytes(o.Need.Disk), p.Host, cluster.Bytes(p.Free.Disk))
	}
	for _, lacks := range kernelLacks(o.Need, p.Facts) {
		add("load its module there (modprobe), or choose another host",
			"the container has %s, for which the kernel of %s has no driver", lacks, p.Host)
	}
	out = append(out, checkCPU(o, p)...)
	out = append(out, checkKernel(o, p)...)
	if !o.Live {
		return out
	}
	if p.Identity != "" {
		add("choose another host, or migrate the container with --offline", "%s", p.Identity)
	}
	checkpoint := o.Need.RAM + o.Need.Memory.Shared // it holds a shared page once for each process
	if p.SeparateDisk && p.CheckpointSpace < checkpoint {
		add("free disk space there, or choose another host",
			"the checkpoint needs %s and %s has %s free in its data directory", cluster.Bytes(checkpoint), p.Host,
			cluster.Bytes(p.CheckpointSpace))
	}
	if need := o.Need.Disk + checkpoint; !p.SeparateDisk && p.Free.Disk >= o.Need.Disk && p.Free.Disk < need {
		add("free disk space there, or choose another host",
			"the container and its checkpoint need %s of disk space and %s has %s free", cluster.Bytes(need), p.Host,
			cluster.Bytes(p.Free.Disk))
	}
	if ram := o.Need.RAM + o.Need.Memory.Restored(o.PostCopy) - o.Need.Memory.Used; p.Free.RAM < ram {
		add("free memory there, or choose another host", "the container needs %s of memory and %s has %s free",
			cluster.Bytes(ram), p.Host, cluster.Bytes(p.Free.RAM))
	}
	if o.PostCopy && len(preflight.CheckMemory(o.Need.Memory, false)) == 0 { // otherwise the preflight reports it
		out = append(out, preflight.CheckMemory(o.Need.Memory, true)...)
	}
	if o.PostCopy && !p.Facts.Userfault {
		add("run 'vzcluster setup --post-copy' there, or leave out --mode post-copy",
			"on %s the processes of a container may not use userfaultfd (vm.unprivileged_userfaultfd is 0)", p.Host)
	}
	return append(out, checkCompatible(o, p)...)
}

// kernelLacks returns the container's devices and file systems that a kernel does not support, even with loadable
// modules.
func kernelLacks(need runtime.Requirements, kernel runtime.Facts) []string {
	var out []string
	for _, d := range need.Devices {
		if len(kernel.Devices) > 0 && len(without(d.Are, kernel.Devices)) == len(d.Are) {
			out = append(out, "the device "+d.Path+" ("+strings.Join(d.Are, ", ")+")")
		}
	}
	if len(kernel.FileSystems) > 0 {
		for _, kind := range without(need.FileSystems, kernel.FileSystems) {
			out = append(out, "a file system of type "+kind)
		}
	}
	return out
}

// checkCPU refuses a target on which the container's processes, running or suspended, are not known to continue.
func checkCPU(o SourceInfo, p TargetInfo) []Blocker {
	class := o.Facts.CPU
	whose := o.Host + " has"
	remedy := "migrate the container with --offline, which restarts it"
	if o.Need.SavedCPU != nil {
		class = *o.Need.SavedCPU
		whose = "its memory was saved on"
		remedy = "discard the memory with 'vzcluster stop --force'"
	} else if !o.Live {
		return nil
	}
	what := class.Differences(p.Facts.CPU)
	if what == "" {
		return nil
	}
	return []Blocker{{
		What: fmt.Sprintf("%s CPU class %s, and %s has %s (%s)", whose, class.Name(), p.Host,
			p.Facts.CPU.Name(), what),
		Remedy: "choose a host of the same class ('vzcluster host ls'), or " + remedy,
	}}
}

// checkKernel refuses a target whose kernel lacks a feature that the container's processes use, running or suspended.
func checkKernel(o SourceInfo, p TargetInfo) []Blocker {
	remedy := "migrate the container with --offline, which restarts it"
	if o.Need.SavedCPU != nil {
		remedy = "discard the memory with 'vzcluster stop --force'"
	} else if !o.Live {
		return nil
	}
	available := without(o.Need.KernelNeeds, p.Facts.KernelLacks)
	missing := without(o.Need.KernelNeeds, available)
	if len(missing) == 0 {
		return nil
	}
	return []Blocker{{
		What:   fmt.Sprintf("its processes use %s, which the kernel of %s lacks", strings.Join(missing, ", "), p.Host),
		Remedy: "choose a host with a newer kernel, or " + remedy,
	}}
}

// checkCompatible checks what two hosts must have in common for a live migration.
func checkCompatible(o SourceInfo, p TargetInfo) []Blocker {
	var out []Blocker
	add := func(remedy, format string, args ...any) {
		out = append(out, cluster.Blocker{
			What: fmt.Sprintf(format, args...), Remedy: remedy + ", or migrate the container with --offline",
		})
	}
	for _, h := range []struct {
		name  string
		facts runtime.Facts
	}{{o.Host, o.Facts}, {p.Host, p.Facts}} {
		switch {
		case h.facts.CRIU == 0:
			add("install the current vzcluster package there", "CRIU cannot be used on %s: %s", h.name, h.facts.Fault)
		case h.facts.CRIU < oldestCRIU:
			add("install the current vzcluster package there", "%s has CRIU %s, %s is needed", h.name,
				criuVersion(h.facts.CRIU), criuVersion(oldestCRIU))
		}
	}
	if p.Facts.CRIU >= oldestCRIU && p.Facts.CRIU/100 < o.Facts.CRIU/100 {
		add("install the current vzcluster package there", "%s has CRIU %s, older than %s of %s", p.Host,
			criuVersion(p.Facts.CRIU), criuVersion(o.Facts.CRIU), o.Host)
	}
	if missing := without(o.Facts.Cgroups, p.Facts.Cgroups); len(missing) > 0 {
		add("boot both hosts with the same cgroup hierarchies", "%s lacks cgroup hierarchies of %s: %s", p.Host, o.Host,
			strings.Join(hierarchyNames(missing), ", "))
	}
	if o.Facts.Time && !p.Facts.Time {
		add("run a kernel with time namespaces there", "the kernel of %s has no time namespaces", p.Host)
	}
	return out
}

// criuVersion formats a version number such as 40201 as "4.2.1".
func criuVersion(v int) string {
	if v%100 == 0 {
		return fmt.Sprintf("%d.%d", v/10000, v/100%100)
	}
	return fmt.Sprintf("%d.%d.%d", v/10000, v/100%100, v%100)
}

// without returns the elements of want that are not in have.
func without(want, have []string) []string {
	return slices.DeleteFunc(slices.Clone(want), func(w string) bool { return slices.Contains(have, w) })
}

// hierarchyNames returns display names for cgroup hierarchies.
func hierarchyNames(hierarchies []string) []string {
	out := slices.Clone(hierarchies)
	for i, h := range out {
		if h == "" {
			out[i] = "version 2"
		}
	}
	return out
}
