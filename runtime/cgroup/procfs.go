package cgroup

import (
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Find returns the container that a host PID belongs to.
func (m *Manager) Find(pid int) (id int, err error) {
	text, err := read(fmt.Sprintf("/proc/%d/cgroup", pid))
	if err != nil {
		return 0, fmt.Errorf("failed to find the container of process %d: %w", pid, notFound(err))
	}
	for line := range strings.Lines(text) {
		_, path, _ := strings.Cut(line, ":/"+m.parent+"/")
		name, _, _ := strings.Cut(strings.TrimSpace(path), "/")
		if id, err := strconv.Atoi(name); err == nil {
			return id, nil
		}
	}
	return 0, fmt.Errorf("process %d does not belong to a container: %w", pid, runtime.ErrNotFound)
}

// MemoryLimits reads a container's limits of RAM and swap, and its use of RAM.
func (m *Manager) MemoryLimits(id int) (ram, swap runtime.Memory) { return m.memoryLimits(m.Path(id)) }

// MemoryStats reads the RAM, Swap and Parts that a container sees in /proc. Values that the kernel lacks are 0.
func (m *Manager) MemoryStats(id int) runtime.ProcStats { return m.memoryStats(m.Path(id)) }

// CPUStats reads the CPUs and CPUTimes that a container sees in /proc.
func (m *Manager) CPUStats(id int) runtime.ProcStats { return m.cpuStats(m.Path(id)) }

// DiskStats reads the Disks that a container sees in /proc.
func (m *Manager) DiskStats(id int) runtime.ProcStats {
	return runtime.ProcStats{Disks: m.disks(m.Path(id))}
}

// Tasks counts a container's threads by state. It reads every thread, because cgroups provide only the total.
func (m *Manager) Tasks(id int) (n runtime.Tasks, err error) {
	pids, err := m.PIDs(id)
	if err != nil {
		return n, err
	}
	for _, pid := range pids {
		threads, _ := proc.Threads(pid) // empty if the process has exited
		for _, tid := range threads {
			n.All++
			switch state(tid) {
			case 'R':
				n.Running++
			case 'D':
				n.Blocked++
			}
		}
	}
	return n, nil
}

// allowedCPUs returns the CPUs that a cgroup may use, as text and as numbers. Without the cpuset controller it returns
// all online CPUs.
func allowedCPUs(file string) (list string, cpus []int) {
	for _, name := range []string{file, "/sys/devices/system/cpu/online"} {
		text, _ := read(name)
		list = strings.TrimSpace(text)
		if cpus, err := parseList(list); err == nil {
			return list, cpus
		}
	}
	return list, nil
}

// meminfoFields translates the counters in the text of a memory.stat file to the field names of /proc/meminfo.
func meminfoFields(text, prefix string, names map[string]string) map[string]int64 {
	all := make(map[string]int64, len(names))
	for line := range strings.Lines(text) {
		line, hasPrefix := strings.CutPrefix(line, prefix)
		key, value, _ := strings.Cut(line, " ")
		if name, known := names[key]; known && hasPrefix {
			all[name], _ = strconv.ParseInt(strings.TrimSpace(value), 10, 64)
		}
	}
	return all
}

// memoryOf reads a memory limit and its usage.
func memoryOf(dir, size, used string) runtime.Memory {
	return runtime.Memory{Size: readCounter(dir, size, 1, -1), Used: readCounter(dir, used, 1, 0)}
}

// usedSwap is no field of /proc/meminfo. It saves a second read of memory.stat, the only file of cgroup v1 that has it.
const usedSwap = "swap"

// v1Memory and v2Memory map memory.stat keys to /proc/meminfo fields.
var (
	v1Memory = withCommon(map[string]string{
		"cache": "Cached", "rss": "AnonPages", "rss_huge": "AnonHugePages", "mapped_file": "Mapped", "dirty": "Dirty",
		"writeback": "Writeback", "swap": usedSwap,
	})
	v2Memory = withCommon(map[string]string{
		"file": "Cached", "anon": "AnonPages", "anon_thp": "AnonHugePages", "file_mapped": "Mapped",
		"file_dirty": "Dirty", "file_writeback": "Writeback",
		"swapcached": "SwapCached", "kernel_stack": "KernelStack", "pagetables": "PageTables", "percpu": "Percpu",
		"slab": "Slab", "slab_reclaimable": "SReclaimable", "slab_unreclaimable": "SUnreclaim",
	})
)

func withCommon(names map[string]string) map[string]string {
	for key, name := range map[string]string{
		"active_anon": "Active(anon)", "inactive_anon": "Inactive(anon)", "active_file": "Active(file)",
		"inactive_file": "Inactive(file)",
		"unevictable":   "Unevictable", "shmem": "Shmem",
	} {
		names[key] = name
	}
	return names
}

func (c v1) memoryLimits(path string) (ram, swap runtime.Memory) {
	mem := filepath.Join(c.root, "memory", path)
	ram = memoryOf(mem, "memory.limit_in_bytes", "memory.usage_in_bytes")
	swap.Size = -1
	if both := readCounter(mem, "memory.memsw.limit_in_bytes", 1, -1); both >= 0 && ram.Size >= 0 {
		swap.Size = both - ram.Size
	}
	return ram, swap
}

func (c v1) memoryStats(path string) (f runtime.ProcStats) {
	f.RAM, f.Swap = c.memoryLimits(path)
	stat, _ := read(filepath.Join(c.root, "memory", path, "memory.stat"))
	f.Parts = meminfoFields(stat, "total_", v1Memory)
	f.Swap.Used = f.Parts[usedSwap]
	delete(f.Parts, usedSwap)
	return f
}

func (c v1) cpuStats(path string) (f runtime.ProcStats) {
	var cpus []int
	f.CPUs, cpus = allowedCPUs(filepath.Join(c.root, "cpuset", path, "cpuset.effective_cpus"))
	used := map[string][]string{}
	// cpu user system, nanoseconds
	for _, line := range fieldsOf(filepath.Join(c.root, "cpuacct", path, "cpuacct.usage_all")) {
		used[line[0]] = line[1:]
	}
	for _, cpu := range cpus {
		t := runtime.CPUTime{CPU: cpu}
		if ns := used[strconv.Itoa(cpu)]; len(ns) == 2 {
			user, _ := strconv.ParseInt(ns[0], 10, 64)
			system, _ := strconv.ParseInt(ns[1], 10, 64)
			t.User = user / 1000
			t.System = system / 1000
		}
		f.CPUTimes = append(f.CPUTimes, t)
	}
	return f
}

func (c v2) memoryLimits(path string) (ram, swap runtime.Memory) {
	dir := filepath.Join(c.root, path)
	swap.Size = readCounter(dir, "memory.swap.max", 1, -1)
	return memoryOf(dir, "memory.max", "memory.current"), swap
}

func (c v2) memoryStats(path string) (f runtime.ProcStats) {
	dir := filepath.Join(c.root, path)
	f.RAM, f.Swap = c.memoryLimits(path)
	f.Swap.Used = readCounter(dir, "memory.swap.current", 1, 0)
	stat, _ := read(filepath.Join(dir, "memory.stat"))
	f.Parts = meminfoFields(stat, "", v2Memory)
	return f
}

func (c v2) cpuStats(path string) (f runtime.ProcStats) {
	dir := filepath.Join(c.root, path)
	var cpus []int
	f.CPUs, cpus = allowedCPUs(filepath.Join(dir, "cpuset.cpus.effective"))
	n := int64(max(len(cpus), 1)) // v2 has no per-CPU times, so spread the total evenly
	for _, cpu := range cpus {
		f.CPUTimes = append(f.CPUTimes,
			runtime.CPUTime{
				CPU: cpu, User: keyOrZero(dir, "cpu.stat", "user_usec") / n,
				System: keyOrZero(dir, "cpu.stat", "system_usec") / n,
			})
	}
	return f
}
