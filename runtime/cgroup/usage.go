package cgroup

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
)

// Usage returns the container's current usage. RAM excludes inactive page cache. Usage is polled for every container,
// so it reads as few files as possible.
func (m *Manager) Usage(id int) (runtime.Usage, error) {
	path := m.Path(id)
	if !m.tree.Exists(path) {
		return runtime.Usage{}, fmt.Errorf("cgroup %s: %w", path, runtime.ErrNotFound)
	}
	u := m.usage(path)
	u.CPUUsec, _ = m.CPUTime(id) // 0 if the container has just exited
	return u, nil
}

// CPUTime implements runtime.Cgroups.
func (m *Manager) CPUTime(id int) (usec int64, err error) {
	text, err := m.times.read(id, m.cpuFile(m.Path(id)))
	if err != nil {
		return 0, err
	}
	return m.cpuTime(text)
}

// Pressure returns the host's total stall times (PSI), or nil if the kernel does not measure them.
func (m *Manager) Pressure() *runtime.Pressure { return pressure("/proc/pressure/", "") }

func (c v1) cpuFile(path string) string {
	return filepath.Join(c.root, "cpuacct", path, "cpuacct.usage")
}
func (c v2) cpuFile(path string) string { return filepath.Join(c.root, path, "cpu.stat") }

func (v1) cpuTime(text string) (int64, error) {
	n, err := numberIn(text)
	return n / 1000, err
}

func (v2) cpuTime(text string) (int64, error) { return keyIn(text, "usage_usec") }

// oomKillsBelow adds up the OOM kills of a v1 memory cgroup and its descendants. The kernel counts a kill only in the
// cgroup of the victim, and forgets it with that cgroup.
func oomKillsBelow(top string) (kills int64) {
	w := walk{enter: func(dir string) error {
		kills += keyOrZero(dir, "memory.oom_control", "oom_kill")
		return nil
	}}
	_ = w.run(top) // a part is better than none
	return kills
}

func (c v1) usage(path string) (u runtime.Usage) {
	mem := filepath.Join(c.root, "memory", path)
	u = memoryInUse(mem, "memory.usage_in_bytes", "total_inactive_file", "total_rss", "total_shmem")
	u.Limit = max(0, readCounter(mem, "memory.limit_in_bytes", 1, 0))
	u.OOMKills = oomKills(mem, oomKillsBelow(mem))
	u.PIDs = readCounter(filepath.Join(c.root, "pids", path), "pids.current", 1, 0)
	addDiskIO(&u, c.disks(path))
	// Only cgroup v2 reports pressure. Hybrid hosts mount a v2 hierarchy without controllers.
	u.Pressure = pressure(filepath.Join(c.root, "unified", path)+"/", ".pressure")
	return u
}

// memoryInUse returns the memory usage without inactive page cache, and the part of it that is not cache at all.
func memoryInUse(dir, all, unused, anon, shmem string) runtime.Usage {
	stat, _ := read(filepath.Join(dir, "memory.stat"))
	value := func(key string) int64 { n, _ := keyIn(stat, key); return n } // 0 if the container has just exited
	return runtime.Usage{
		RAM: max(readCounter(dir, all, 1, 0)-value(unused), 0), Own: value(anon) + value(shmem), Shmem: value(shmem),
	}
}

// classifyDevice returns the major number of a device such as "7:1", and whether it holds the disk of a container.
func classifyDevice(device string) (major int, own bool) {
	var minor int
	_, _ = fmt.Sscanf(device, "%d:%d", &major, &minor) // the kernel writes this form
	return major, major == runtime.LoopMajor || minor >= runtime.FirstFrontMinor
}

// addDiskIO sets the I/O counters of u. The kernel can charge a request on a container's own device to the cgroup a
// second time, on the disk below it. Each counter is therefore the sum over the own devices or over the other disks,
// whichever is larger. Logical volumes lie between the two, and do not count.
func addDiskIO(u *runtime.Usage, disks []runtime.DiskIO) {
	var loops, others runtime.DiskIO
	ownMajors := map[int]bool{}
	for _, d := range disks {
		if major, own := classifyDevice(d.Device); own {
			ownMajors[major] = true
		}
	}
	for _, d := range disks {
		sum := &others
		if major, own := classifyDevice(d.Device); own {
			sum = &loops
		} else if ownMajors[major] {
			continue
		}
		sum.Read = sum.Read + d.Read
		sum.Written = sum.Written + d.Written
		sum.Reads = sum.Reads + d.Reads
		sum.Writes = sum.Writes + d.Writes
	}
	u.Read = max(loops.Read, others.Read)
	u.Written = max(loops.Written, others.Written)
	u.Reads = max(loops.Reads, others.Reads)
	u.Writes = max(loops.Writes, others.Writes)
}

// disks returns the I/O counters per disk. It skips the second file if the first is empty, as it is for most
// containers.
func (c v1) disks(path string) (all []runtime.DiskIO) {
	for _, what := range []string{"service_bytes", "serviced"} {
		for _, f := range fieldsOf(filepath.Join(c.root, "blkio", path, "blkio.throttle.io_"+what+"_recursive")) {
			n, _ := strconv.ParseInt(f[len(f)-1], 10, 64)
			if len(f) != 3 || n == 0 { // the total line, or no I/O
				continue
			}
			i := slices.IndexFunc(all, func(d runtime.DiskIO) bool { return d.Device == f[0] })
			if i < 0 {
				i = len(all)
				all = append(all, runtime.DiskIO{Device: f[0]})
			}
			switch d := &all[i]; what + f[1] {
			case "service_bytesRead":
				d.Read = n
			case "service_bytesWrite":
				d.Written = n
			case "servicedRead":
				d.Reads = n
			case "servicedWrite":
				d.Writes = n
			}
		}
		if all == nil {
			break
		}
	}
	return all
}

func (c v2) usage(path string) (u runtime.Usage) {
	dir := filepath.Join(c.root, path)
	u = memoryInUse(dir, "memory.current", "inactive_file", "anon", "shmem")
	u.Limit = max(0, readCounter(dir, "memory.max", 1, 0))
	u.OOMKills = oomKills(dir, keyOrZero(dir, "memory.events", "oom_kill"))
	u.PIDs = readCounter(dir, "pids.current", 1, 0)
	addDiskIO(&u, c.disks(path))
	u.Pressure = pressure(dir+"/", ".pressure")
	return u
}

func (c v2) disks(path string) (all []runtime.DiskIO) {
	for _, f := range fieldsOf(filepath.Join(c.root, path, "io.stat")) {
		d := runtime.DiskIO{Device: f[0]}
		for _, pair := range f[1:] {
			key, value, _ := strings.Cut(pair, "=")
			n, _ := strconv.ParseInt(value, 10, 64)
			switch key {
			case "rbytes":
				d.Read = n
			case "wbytes":
				d.Written = n
			case "rios":
				d.Reads = n
			case "wios":
				d.Writes = n
			}
		}
		all = append(all, d)
	}
	return all
}

// pressure reads the "some" stall time of each resource. It returns nil if the kernel does not report them.
func pressure(before, after string) *runtime.Pressure {
	var p runtime.Pressure
	for name, to := range map[string]*int64{"cpu": &p.CPU, "memory": &p.RAM, "io": &p.IO} {
		lines := fieldsOf(before + name + after)
		if len(lines) == 0 || lines[0][0] != "some" {
			return nil
		}
		total, found := strings.CutPrefix(lines[0][len(lines[0])-1], "total=")
		n, err := strconv.ParseInt(total, 10, 64)
		if !found || err != nil {
			return nil
		}
		*to = n
	}
	return &p
}
