package cgroup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
)

// ownValue is the extended attribute in which a lowered limit file keeps its own value. It outlives the agent, and
// ends with the cgroup.
const ownValue = "trusted.vzcluster.own"

// lower sets a limit file to n, or to its own value if that is lower. unlower undoes it.
func lower(file string, n int64) error {
	own, lowered := readOwn(file)
	if !lowered {
		text, err := read(file)
		if err != nil {
			return err
		}
		own = strings.TrimSpace(text)
		if err := unix.Setxattr(file, ownValue, []byte(own), 0); err != nil {
			return &os.PathError{Op: "setxattr", Path: file, Err: err}
		}
	}
	if limit, err := numberIn(own); err == nil && limit >= 0 {
		n = min(n, limit)
	}
	return os.WriteFile(file, []byte(number(n)), 0)
}

func unlower(file string) error {
	own, lowered := readOwn(file)
	if !lowered {
		return nil
	}
	if err := os.WriteFile(file, []byte(own), 0); err != nil {
		return err
	}
	return os.NewSyscallError("removexattr", unix.Removexattr(file, ownValue))
}

func readOwn(file string) (value string, lowered bool) {
	var buf [32]byte
	n, err := unix.Getxattr(file, ownValue, buf[:])
	if err != nil {
		return "", false
	}
	return string(buf[:n]), true
}

// Confine limits the memory of all containers together, in bytes; 0 undoes that. A lower limit of SetHostLimit or of
// the administrator stays. The containers must use less, or cgroup v2 kills processes.
func (m *Manager) Confine(bytes int64) (err error) {
	file := m.memory.at(m.parent, m.memory.limit)
	if bytes == 0 {
		err = unlower(file)
	} else if err = m.createParent(); err == nil {
		err = lower(file, bytes)
	}
	if err != nil {
		return fmt.Errorf("cannot change the memory limit of cgroup /%s: %w", m.parent, err)
	}
	return nil
}

// throttles holds the throttles that are wanted. None is in force from a freeze to its thaw, because it would slow the
// freeze and the code that CRIU runs in the container, and CRIU would save it as the container's limit.
type throttles struct {
	mu     sync.Mutex
	wanted map[int]runtime.Throttle
	paused map[int]int // by CTID: a set of the reasons below
}

func (t *throttles) lock() {
	t.mu.Lock()
	if t.wanted == nil {
		t.wanted = map[int]runtime.Throttle{}
		t.paused = map[int]int{}
	}
}

// The reasons for which a throttle is not in force.
const (
	pausedByFreeze = 1 << iota
	pausedByUpdate
	pausedByKill
)

// Throttle slows the growth of a container's memory. The zero value ends any throttle, also one of an earlier process.
func (m *Manager) Throttle(id int, t runtime.Throttle) error {
	m.throttles.lock()
	defer m.throttles.mu.Unlock()
	m.throttles.wanted[id] = t
	if t == (runtime.Throttle{}) {
		delete(m.throttles.wanted, id)
	}
	return m.applyThrottle(id)
}

// pauseThrottle lifts the throttle of a container until resumeThrottle is called with the same reason.
func (m *Manager) pauseThrottle(id, reason int) {
	m.throttles.lock()
	defer m.throttles.mu.Unlock()
	m.throttles.paused[id] |= reason
	_ = m.applyThrottle(id) // the caller meets the same fault, such as a missing cgroup
}

func (m *Manager) resumeThrottle(id, reason int) {
	m.throttles.lock()
	defer m.throttles.mu.Unlock()
	m.throttles.paused[id] &^= reason
	if m.throttles.paused[id] == 0 {
		delete(m.throttles.paused, id)
	}
	_ = m.applyThrottle(id) // the next call of Throttle reports it
}

func (m *Manager) forgetThrottle(id int) {
	m.throttles.lock()
	defer m.throttles.mu.Unlock()
	delete(m.throttles.wanted, id)
	delete(m.throttles.paused, id)
}

// applyThrottle needs the lock of m.throttles.
func (m *Manager) applyThrottle(id int) (err error) {
	t, wanted := m.throttles.wanted[id]
	file := filepath.Join(m.tree.root, "cpu", m.Path(id), "cpu.cfs_quota_us")
	value := microQuota(runtime.Limits{MilliCPU: t.MilliCPU})
	if m.tree.v2 {
		file = m.memory.at(m.Path(id), "memory.high")
		value = t.Memory
	}
	if wanted && m.throttles.paused[id] == 0 {
		err = lower(file, value)
	} else {
		err = unlower(file)
	}
	if gone(err) {
		delete(m.throttles.wanted, id)
	} else if err != nil {
		return fmt.Errorf("cannot change the throttle of container %d: %w", id, err)
	}
	return nil
}

// reclaimTime bounds a reclaim. On cgroup v1 it would last as long as the container reads new files.
const reclaimTime = 200 * time.Millisecond

// Reclaim drops up to the given bytes of a container's caches. Cgroup v1 drops all that it can.
func (m *Manager) Reclaim(id int, bytes int64) error {
	file := m.memory.at(m.Path(id), "memory.force_empty")
	if m.tree.v2 {
		file = m.memory.at(m.Path(id), "memory.reclaim")
	}
	err := osthread.Run(func() error {
		thread := unix.Gettid()
		interrupt := time.AfterFunc(reclaimTime, func() { _ = unix.Tgkill(os.Getpid(), thread, unix.SIGURG) })
		defer interrupt.Stop()
		return requestReclaim(file, bytes)
	})
	partial := errors.Is(err, unix.EINTR) || errors.Is(err, unix.EAGAIN)
	if err != nil && !partial {
		return fmt.Errorf("cannot reclaim the memory of container %d: %w", id, notFound(err))
	}
	return nil
}

// requestReclaim writes a number of bytes to memory.reclaim or memory.force_empty. It returns EAGAIN if the kernel
// reclaimed less, and EINTR after a signal. Package os would take EAGAIN for a full buffer, and wait forever.
func requestReclaim(file string, bytes int64) error {
	fd, err := unix.Open(file, unix.O_WRONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	_, err = unix.Write(fd, []byte(number(bytes)))
	return err
}
