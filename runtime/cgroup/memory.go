package cgroup

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// memoryFiles names what differs between the memory controllers of cgroup v1 and v2.
type memoryFiles struct {
	top          string // where the hierarchy is mounted
	usage, limit string
	refaults     string   // key of memory.stat
	caches       []string // keys of memory.stat
}

func memoryFilesOf(t Tree) memoryFiles {
	if t.v2 {
		return memoryFiles{
			top: t.root, usage: "memory.current", limit: "memory.max", refaults: "workingset_refault_file",
			caches: []string{"active_file", "inactive_file", "slab_reclaimable"},
		}
	}
	return memoryFiles{
		top: filepath.Join(t.root, "memory"), usage: "memory.usage_in_bytes", limit: "memory.limit_in_bytes",
		refaults: "total_workingset_refault_file",
		caches:   []string{"total_active_file", "total_inactive_file"}, // v1 does not tell which slabs are reclaimable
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

	for _, key := range f.caches {
		bytes, _ := keyIn(stat, key) // a kernel without the key has no such cache
		u.Cache += bytes
	}
	u.Used = max(min(before, after)-u.Cache, 0)
	return u, nil
}

// Memory returns the memory of a container, or runtime.ErrNotFound if it has no cgroup.
func (m *Manager) Memory(id int) (runtime.MemoryUse, error) {
	use, err := m.memory.use(m.Path(id))
	if err != nil {
		return use, fmt.Errorf("cannot read the memory of container %d: %w", id, notFound(err))
	}
	return use, nil
}

// HostMemory implements runtime.Cgroups. Its cost does not depend on the number of idle containers.
func (m *Manager) HostMemory() (h runtime.HostMemory, err error) {
	if h.Available, err = proc.Meminfo("MemAvailable"); err != nil {
		return h, fmt.Errorf("cannot read the available memory: %w", err)
	}
	h.MemoryUse, err = m.memory.use(m.parent)
	if errors.Is(err, fs.ErrNotExist) { // no container has run yet
		return h, nil
	}
	if err != nil {
		return h, fmt.Errorf("cannot read the memory of the containers: %w", err)
	}

	if limit, err := readNumber(m.memory.at(m.parent, m.memory.limit)); err == nil {
		h.Available = min(h.Available, max(limit-h.Used, 0))
	}
	h.Refaults = keyOrZero(m.memory.at(m.parent, ""), "memory.stat", m.memory.refaults)
	if m.tree.v2 {
		h.OOMs = keyOrZero(m.memory.at(m.parent, ""), "memory.events.local", "oom")
	} else {
		h.OOMs = m.ooms.count(m.memory.at(m.parent, ""))
	}
	return h, nil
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

// oomEvents counts how often a v1 cgroup ran out of memory. No file has that number, but the kernel signals an eventfd.
type oomEvents struct {
	mu    sync.Mutex
	fd    int // 0: not registered
	total int64
}

// count returns the number of events since its first call.
func (e *oomEvents) count(dir string) int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.fd == 0 && e.register(dir) != nil {
		return 0
	}

	var events [8]byte
	if _, err := unix.Read(e.fd, events[:]); err == nil {
		e.total += int64(binary.NativeEndian.Uint64(events[:]))
	}
	return e.total
}

func (e *oomEvents) register(dir string) error {
	control, err := os.Open(filepath.Join(dir, "memory.oom_control"))
	if err != nil {
		return err
	}
	defer control.Close()
	fd, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err != nil {
		return err
	}

	request := fmt.Appendf(nil, "%d %d", fd, control.Fd())
	if err := os.WriteFile(filepath.Join(dir, "cgroup.event_control"), request, 0); err != nil {
		return errors.Join(err, unix.Close(fd))
	}
	e.fd = fd
	return nil
}
