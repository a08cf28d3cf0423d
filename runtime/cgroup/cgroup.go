// Package cgroup owns the cgroups of a host's containers: limits, freezer and usage. It supports v1, hybrid and v2
// hierarchies, and every operation has the same meaning on all of them. It starts no processes and does not depend on a
// container runtime.
//
// The one rule for callers: paths are relative to the mounted hierarchies ("/vz/101" below
// /sys/fs/cgroup/<controller>), never taken from /proc/self/cgroup. A container therefore has the same path on every
// host, even if the host itself runs in a cgroup namespace.
package cgroup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync"

	"github.com/vzcluster/vzcluster/runtime"
)

// Config says where the cgroups of containers are created.
type Config struct {
	Parent string // name of the cgroup above all containers; empty: "vz"
	Root   string // where the hierarchies are mounted; empty: /sys/fs/cgroup
	Disk   string // directory of the private layers, whose disk gets the I/O limits; empty: I/O cannot be limited
	// Mounts returns the mount points of a container's own disks, on loop devices or logical volumes. May be nil.
	Mounts func(id int) []string
	// Created is called when the cgroup of a container exists, before it has processes. May be nil.
	Created func()
}

// Manager implements runtime.Cgroups. Its methods may be called concurrently for different containers.
type Manager struct {
	tree      Tree
	parent    string
	disk      string
	mounts    func(id int) []string
	created   func()
	times     fdCache // open CPU time files
	memory    memoryFiles
	killLog   killLog
	throttles throttles
	control

	lifts    sync.Map // CTID to its *lifts
	expected sync.Map // CTID to the context.CancelFunc of its Expect
}

var _ runtime.Cgroups = (*Manager)(nil)

// control is implemented once for cgroup v1 and once for v2. Paths are cgroup paths.
type control interface {
	// prepare makes the limit files of a cgroup available.
	prepare(path string) error
	// settings translates limits into file writes, in the order in which they must be done.
	settings(path string, l runtime.Limits, on hardware) ([]setting, error)
	// afterUpdate is called after the limits of a cgroup have changed.
	afterUpdate(path string) error
	usage(path string) runtime.Usage
	memoryLimits(path string) (ram, swap runtime.Memory)
	memoryStats(path string) runtime.ProcStats
	cpuStats(path string) runtime.ProcStats
	disks(path string) []runtime.DiskIO
	// cpuFile returns the file with a cgroup's CPU time; cpuTime parses its contents.
	cpuFile(path string) string
	cpuTime(text string) (usec int64, err error)
	beans(path string) []runtime.Bean
	// setFrozen requests a freeze or a thaw without waiting for it.
	setFrozen(path string, on bool) error
	// frozen reports whether a freeze was requested and whether it has completed.
	frozen(path string) (requested, still bool, err error)
}

// New returns a Manager for the mounted hierarchies.
func New(c Config) (*Manager, error) {
	if c.Parent == "" {
		c.Parent = "vz"
	}
	tree, err := OpenTree(c.Root)
	if err != nil {
		return nil, err
	}
	m := &Manager{tree: tree, parent: c.Parent, disk: c.Disk, mounts: c.Mounts, created: c.Created}
	m.memory = memoryFilesOf(tree)
	if tree.v2 {
		m.control, err = newV2(tree.root)
	} else {
		m.control, err = newV1(tree.root)
	}
	if err != nil {
		return nil, err
	}
	return m, nil
}

// Path returns the cgroup path of a container.
func (m *Manager) Path(id int) string { return "/" + m.parent + "/" + strconv.Itoa(id) }

// Create creates the cgroup in every hierarchy, sets its limits and delegates it to uid:uid. If the cgroup exists,
// Create updates it. On error, a newly created cgroup is removed. On cgroup v1, only Update limits the socket buffers,
// because a restore can need more for the same queues than their source did.
func (m *Manager) Create(id int, l runtime.Limits, uid uint32) (err error) {
	path := m.Path(id)
	isNew := !m.tree.Exists(path)
	defer func() {
		if err != nil && isNew {
			_ = m.tree.Remove(context.Background(), path)
		}
	}()
	if err := m.tree.Create(path); err != nil {
		return err
	}
	if err := m.setLimits(id, l); err != nil {
		return fmt.Errorf("cannot set the limits of cgroup %s: %w", path, err)
	}
	if err := m.limitSockets(path, 0); err != nil {
		return err
	}
	if m.created != nil {
		m.created()
	}
	return m.Delegate(id, uid)
}

// Update changes the limits. On error, no limit is changed.
func (m *Manager) Update(id int, l runtime.Limits) error {
	m.cancelExpect(id)
	path := m.Path(id)
	if !m.tree.Exists(path) {
		return fmt.Errorf("cgroup %s: %w", path, runtime.ErrNotFound)
	}
	if err := m.setLimits(id, l); err != nil {
		return fmt.Errorf("cannot change the limits of cgroup %s: %w", path, err)
	}
	return m.limitSockets(path, l.RAM/socketShare)
}

func (m *Manager) setLimits(id int, l runtime.Limits) error {
	path := m.Path(id)
	if err := validate(l); err != nil {
		return err
	}
	m.pauseThrottle(id, pausedByUpdate)
	defer m.resumeThrottle(id, pausedByUpdate)
	defer m.withOwnLimits(id)()
	on, err := m.hardware(id, l)
	if err != nil {
		return err
	}
	if err := m.prepare(path); err != nil {
		return err
	}
	ss, err := m.settings(path, clamp(l), on)
	if err != nil {
		return err
	}
	if err := applySettings(ss); err != nil {
		return err
	}
	return m.afterUpdate(path)
}

// validate rejects negative limits, which the kernel would misinterpret.
func validate(l runtime.Limits) error {
	for _, n := range []int64{
		l.RAM, l.Swap, l.Guarantee, l.SoftRAM, l.MilliCPU, l.CPUUnits, l.CPUCount, l.PIDs,
		l.IOWeight, l.ReadRate, l.WriteRate, l.ReadIOPS, l.WriteIOPS,
	} {
		if n < 0 {
			return fmt.Errorf("a limit is negative: %+v", l)
		}
	}
	return nil
}

// maxPIDs is the kernel's upper bound for the number of processes.
const maxPIDs = 1 << 22

// clamp lowers limits to the kernel's range. The kernel rejects a pids.max above maxPIDs.
func clamp(l runtime.Limits) runtime.Limits {
	l.PIDs = min(l.PIDs, maxPIDs)
	return l
}

// delegated returns the cgroup files that the container may write. They include no limit files.
func delegated() []string {
	return []string{"cgroup.procs", "tasks", "cgroup.threads", "cgroup.subtree_control"}
}

// Delegate lets uid:uid create child cgroups and move processes between them. Existing child cgroups keep their owners,
// which a restore has set.
func (m *Manager) Delegate(id int, uid uint32) error {
	for _, dir := range m.tree.delegable() {
		top := filepath.Join(dir, m.Path(id))
		if err := os.Chown(top, int(uid), int(uid)); err != nil {
			return fmt.Errorf("cannot delegate cgroup %s: %w", top, err)
		}
		for _, f := range delegated() {
			if err := os.Chown(filepath.Join(top, f), int(uid),
				int(uid)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("cannot delegate cgroup %s: %w", top, err)
			}
		}
	}
	return nil
}

// Add moves a process into the container's cgroup in every hierarchy.
func (m *Manager) Add(id, pid int) error { return m.tree.Add(m.Path(id), pid) }

// PIDs lists the processes of the container. The list is empty if it has no cgroup.
func (m *Manager) PIDs(id int) ([]int, error) { return m.tree.Procs(m.Path(id)) }

// Remove deletes the cgroup, and those below it, in every hierarchy.
func (m *Manager) Remove(id int) error {
	m.cancelExpect(id)
	defer m.times.remove(id)
	defer m.forgetThrottle(id)
	return m.tree.Remove(context.Background(), m.Path(id))
}
