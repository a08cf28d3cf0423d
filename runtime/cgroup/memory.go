package cgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// memoryFiles names what differs between the memory controllers of cgroup v1 and v2.
type memoryFiles struct {
	top          string // where the hierarchy is mounted
	usage, limit string
	kills        string   // has the key oom_kill
	total        string   // prefix of the keys of memory.stat that include inner cgroups
	caches       []string // keys of memory.stat
}

func memoryFilesOf(t Tree) memoryFiles {
	if t.v2 {
		return memoryFiles{
			top: t.root, usage: "memory.current", limit: "memory.max", kills: "memory.events",
			caches: []string{"active_file", "inactive_file", "slab_reclaimable"},
		}
	}
	return memoryFiles{
		top: filepath.Join(t.root, "memory"), usage: "memory.usage_in_bytes", limit: "memory.limit_in_bytes",
		kills: "memory.oom_control", total: "total_",
		caches: []string{"total_active_file", "total_inactive_file"}, // v1 does not tell which slabs are reclaimable
	}
}

func (f memoryFiles) at(path, file string) string { return filepath.Join(f.top, path, file) }

// use reads the usage twice and takes the lower value, so that cache that comes or goes meanwhile does not count.
func (f memoryFiles) use(path string) (u runtime.MemoryUse, err error) {
	before, err := readNumber(f.at(path, f.usage))
	if err != nil {
		return u, err
	}
	stat, err := read(f.at(path, "memory.stat"))
	if err != nil {
		return u, err
	}
	after, err := readNumber(f.at(path, f.usage))
	if err != nil {
		return u, err
	}

	value := func(key string) int64 { n, _ := keyIn(stat, key); return n } // a kernel may lack a key
	for _, key := range f.caches {
		u.Cache += value(key)
	}
	u.Used = max(min(before, after)-u.Cache, 0)
	u.Refaulted = value(f.total+"workingset_refault_file") * int64(os.Getpagesize())
	u.Reactivated = value("workingset_activate_file") * int64(os.Getpagesize())
	return u, nil
}

// guarantee returns the bytes that the kernel does not reclaim from a cgroup. Only cgroup v2 has any.
func (f memoryFiles) guarantee(path string) int64 {
	return readCounter(f.at(path, ""), "memory.min", 1, 0)
}

// protected returns the part of the cache that a guarantee protects.
func protected(u runtime.MemoryUse, guarantee int64) int64 {
	return min(u.Cache, max(guarantee-u.Used, 0))
}

// withProtected counts protected cache as used.
func withProtected(u runtime.MemoryUse, cache int64) runtime.MemoryUse {
	cache = min(cache, u.Cache)
	u.Used += cache
	u.Cache -= cache
	return u
}

// Memory returns the memory of a container, or runtime.ErrNotFound if it has no cgroup.
func (m *Manager) Memory(id int) (runtime.MemoryUse, error) {
	path := m.Path(id)
	use, err := m.memory.use(path)
	if err != nil {
		return use, fmt.Errorf("cannot read the memory of container %d: %w", id, notFound(err))
	}
	if use.Refaulted > 0 { // nothing else needs the hits
		use.LimitHits = m.limitHits(m.memory.at(path, ""))
	}
	if use.Refaulted > 0 && !m.tree.v2 {
		use.Reactivated = keyOrZero("/proc", "vmstat", "workingset_activate_file") * int64(os.Getpagesize())
	}
	return withProtected(use, protected(use, m.memory.guarantee(path))), nil
}

func (m *Manager) limitHits(top string) (hits int64) {
	if m.tree.v2 {
		return keyOrZero(top, "memory.events", "max") + keyOrZero(top, "memory.events", "high")
	}
	w := walk{enter: func(dir string) error {
		hits += readCounter(dir, "memory.failcnt", 1, 0) + readCounter(dir, "memory.memsw.failcnt", 1, 0)
		return nil
	}}
	_ = w.run(top) // a part is better than none
	return hits
}

// HostMemory implements runtime.Cgroups. It reads single containers only if some have guarantees on cgroup v2.
func (m *Manager) HostMemory() (h runtime.HostMemory, err error) {
	if h.OnMachine, err = proc.Meminfo("MemAvailable"); err != nil {
		return h, fmt.Errorf("cannot read the available memory: %w", err)
	}
	h.MemoryUse, err = m.memory.use(m.parent)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // it exists once a container has run
		return h, fmt.Errorf("cannot read the memory of the containers: %w", err)
	}

	cache := m.protectedCache()
	h.MemoryUse = withProtected(h.MemoryUse, cache)
	h.OnMachine = max(h.OnMachine-cache, 0)
	h.Available = h.OnMachine
	if limit, err := readNumber(m.memory.at(m.parent, m.memory.limit)); err == nil {
		h.Available = min(h.Available, max(limit-h.Used, 0))
	}
	return h, nil
}

// protectedCache returns the cache that the guarantees of all containers protect.
func (m *Manager) protectedCache() (bytes int64) {
	if m.memory.guarantee(m.parent) == 0 {
		return 0
	}
	entries, _ := os.ReadDir(m.memory.at(m.parent, ""))
	for _, e := range entries {
		path := filepath.Join(m.parent, e.Name())
		if guarantee := m.memory.guarantee(path); guarantee > 0 {
			use, _ := m.memory.use(path) // it may have been removed
			bytes += protected(use, guarantee)
		}
	}
	return bytes
}

// SetHostLimit limits the memory of all containers together, in bytes, until the next boot.
func (m *Manager) SetHostLimit(bytes int64) error {
	if err := m.createParent(); err != nil {
		return err
	}
	if err := os.WriteFile(m.memory.at(m.parent, m.memory.limit), []byte(number(bytes)), 0); err != nil {
		return fmt.Errorf("cannot limit the memory of cgroup /%s: %w", m.parent, err)
	}
	return nil
}

// createParent creates the cgroup above the containers, with its memory controller.
func (m *Manager) createParent() error {
	if err := m.tree.Create(m.parent); err != nil || !m.tree.v2 {
		return err
	}
	return m.prepare("/" + m.parent)
}
