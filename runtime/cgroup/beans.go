package cgroup

import (
	"fmt"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime"
)

// pageSize is the unit in which OpenVZ user beancounters count memory.
const pageSize = 4096

// Beans implements runtime.Cgroups. It omits counters that the kernel does not provide.
func (m *Manager) Beans(id int) ([]runtime.Bean, error) {
	path := m.Path(id)
	if !m.tree.Exists(path) {
		return nil, fmt.Errorf("cgroup %s: %w", path, runtime.ErrNotFound)
	}
	var out []runtime.Bean
	for _, b := range m.beans(path) {
		if b.Held >= 0 {
			out = append(out, b)
		}
	}
	return out, nil
}

// readCounter reads a number and divides it by unit. It returns absent if the file cannot be read, and -1 for
// unlimited.
func readCounter(dir, file string, unit, absent int64) int64 {
	n, err := readNumber(filepath.Join(dir, file))
	switch {
	case err != nil:
		return absent
	case n >= unlimited-pageSize:
		return -1
	}
	return n / unit
}

func keyOrZero(dir, file, key string) int64 {
	n, err := readKey(filepath.Join(dir, file), key)
	if err != nil {
		return 0
	}
	return n
}

// bean builds a beancounter from the named cgroup files. The barrier equals the limit.
func bean(name, dir, held, most, limit string, unit, failures int64) runtime.Bean {
	b := runtime.Bean{
		Name: name, Held: readCounter(dir, held, unit, -1), Limit: readCounter(dir, limit, unit, -1),
		Failures: failures,
	}
	b.MaxHeld = max(readCounter(dir, most, unit, b.Held), b.Held)
	b.Barrier = b.Limit
	return b
}

func processes(dir string) runtime.Bean {
	return bean("numproc", dir, "pids.current", "pids.peak", "pids.max", 1, keyOrZero(dir, "pids.events", "max"))
}

// throttled counts the periods in which the cgroup was runnable and, as failures, those in which it hit its CPU limit.
func throttled(dir string) runtime.Bean {
	n := keyOrZero(dir, "cpu.stat", "nr_periods")
	return runtime.Bean{
		Name: runtime.BeanCPU, Held: n, MaxHeld: n, Barrier: -1, Limit: -1,
		Failures: keyOrZero(dir, "cpu.stat", "nr_throttled"),
	}
}

// guaranteed returns the memory counter with the guarantee as its barrier and OOM kills as its failures.
func guaranteed(memory runtime.Bean, barrier, kills int64) runtime.Bean {
	memory.Name = runtime.BeanOOM
	memory.Barrier = barrier
	memory.Limit = -1
	memory.Failures = kills
	return memory
}

func (c v1) beans(path string) []runtime.Bean {
	mem := filepath.Join(c.root, "memory", path)
	count := func(file string) int64 { return readCounter(mem, file, 1, 0) }
	phys := bean("physpages", mem, "memory.usage_in_bytes", "memory.max_usage_in_bytes", "memory.limit_in_bytes",
		pageSize, count("memory.failcnt"))
	return []runtime.Bean{
		bean("kmemsize", mem, "memory.kmem.usage_in_bytes", "memory.kmem.max_usage_in_bytes",
			"memory.kmem.limit_in_bytes", 1, count("memory.kmem.failcnt")),
		bean("privvmpages", mem, "memory.memsw.usage_in_bytes", "memory.memsw.max_usage_in_bytes",
			"memory.memsw.limit_in_bytes", pageSize, count("memory.memsw.failcnt")),
		phys,
		guaranteed(phys, readCounter(mem, "memory.soft_limit_in_bytes", pageSize, -1),
			oomKills(mem, oomKillsBelow(mem))),
		processes(filepath.Join(c.root, "pids", path)),
		throttled(filepath.Join(c.root, "cpu", path)),
	}
}

func (c v2) beans(path string) []runtime.Bean {
	dir := filepath.Join(c.root, path)
	phys := bean("physpages", dir, "memory.current", "memory.peak", "memory.max", pageSize,
		keyOrZero(dir, "memory.events", "max"))
	kernel := keyOrZero(dir, "memory.stat", "kernel")
	soft := bean(runtime.BeanSoft, dir, "memory.current", "memory.peak", "memory.high", pageSize,
		keyOrZero(dir, "memory.events", "high"))
	if soft.Limit < 0 {
		soft.Held = -1 // no soft limit is set
	}
	return []runtime.Bean{
		soft,
		{Name: "kmemsize", Held: kernel, MaxHeld: kernel, Barrier: -1, Limit: -1},
		bean("swappages", dir, "memory.swap.current", "memory.swap.peak", "memory.swap.max", pageSize,
			keyOrZero(dir, "memory.swap.events", "fail")),
		phys,
		guaranteed(phys, readCounter(dir, "memory.min", pageSize, -1),
			oomKills(dir, keyOrZero(dir, "memory.events", "oom_kill"))),
		processes(dir),
		throttled(dir),
	}
}
