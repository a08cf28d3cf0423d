package fault

import (
	"fmt"
	"os"
	"sync"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
)

// Mark is a file in a container's root that identifies the copy by host and generation. It is written before the copy
// runs, so that a test process inside can label its output with it.
const Mark = "run/copy"

// mark writes the marks of one host.
type mark struct {
	host string
	mu   sync.Mutex
	due  map[int]runtime.Spec // of copies that are going to be restored
}

// expect records the specification of a container that is about to be restored.
func (m *mark) expect(s runtime.Spec) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.due == nil {
		m.due = map[int]runtime.Spec{}
	}
	m.due[s.ID] = s
}

// restored marks a restored copy that is still frozen.
func (m *mark) restored(id, pid int) error {
	m.mu.Lock()
	s, ok := m.due[id]
	delete(m.due, id)
	m.mu.Unlock()
	if !ok {
		return fmt.Errorf("mark the copy of container %d: it was not prepared here", id)
	}
	return m.put(fmt.Sprintf("/proc/%d/root", pid), s)
}

// put replaces the mark in a root.
func (m *mark) put(path string, s runtime.Spec) error {
	return osthread.RunAsOwner(s.UIDBase, func() error { return m.write(path, s) })
}

// write follows no link out of the root.
func (m *mark) write(path string, s runtime.Spec) error {
	root, err := os.OpenRoot(path)
	if err != nil {
		return fmt.Errorf("failed to mark the copy of container %d: %w", s.ID, err)
	}
	defer root.Close()
	err = root.RemoveAll(Mark)
	if err == nil {
		err = root.WriteFile(Mark, fmt.Appendf(nil, "%s %d\n", m.host, s.Generation), 0o644)
	}
	if err == nil {
		err = root.Chmod(Mark, 0o644)
	}
	if err != nil {
		return fmt.Errorf("failed to mark the copy of container %d: %w", s.ID, err)
	}
	return nil
}
