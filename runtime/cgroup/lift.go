package cgroup

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// A process that waits for throttled I/O can be neither frozen nor killed, and a sync of its disk waits with it. The
// limits of a container, and those that it has set in its own cgroups, are therefore lifted for such a wait.

// liftedValue is the extended attribute in which a lifted limit file keeps its contents. With a suffix, it marks the
// cgroup of a container that may have such files. It outlives the agent, and ends with the cgroup.
const liftedValue = "trusted.vzcluster.lifted"

// limitKind is a set of limit files in one hierarchy.
type limitKind struct {
	hierarchy string // empty on cgroup v2
	files     []string
	perDevice bool   // each line begins with a device
	none      string // the value for no limit
}

func (m *Manager) ioLimits() limitKind {
	if m.tree.v2 {
		return limitKind{files: []string{"io.max"}, perDevice: true, none: "rbps=max wbps=max riops=max wiops=max"}
	}
	return limitKind{hierarchy: "blkio", perDevice: true, none: "0", files: []string{
		"blkio.throttle.read_bps_device", "blkio.throttle.write_bps_device",
		"blkio.throttle.read_iops_device", "blkio.throttle.write_iops_device",
	}}
}

func (m *Manager) cpuLimits() limitKind {
	if m.tree.v2 {
		return limitKind{files: []string{"cpu.max"}, none: "max"}
	}
	return limitKind{hierarchy: "cpu", files: []string{"cpu.cfs_quota_us"}, none: "-1"}
}

// limitsIn returns the contents of a limit file, or "" if it limits nothing.
func (k limitKind) limitsIn(file string) string {
	text, _ := read(file) // the controller may be disabled
	if strings.HasPrefix(text, k.none) {
		return ""
	}
	return text
}

// lift removes the limits of a file. A limit that cannot be saved stays.
func (k limitKind) lift(file string) {
	if k.limitsIn(file) == "" {
		return
	}
	k.restore(file) // the container may have added a limit since the last lift
	limits := k.limitsIn(file)
	if unix.Setxattr(file, liftedValue, []byte(limits), 0) != nil {
		return
	}
	for line := range strings.Lines(limits) {
		none := k.none
		if k.perDevice {
			device, _, _ := strings.Cut(line, " ")
			none = device + " " + none
		}
		_ = os.WriteFile(file, []byte(none), 0) // the cgroup or the device may be gone
	}
}

// restore undoes lift. A limit that the container has set in the meantime is written last, so it stays.
func (k limitKind) restore(file string) {
	size, err := unix.Getxattr(file, liftedValue, nil)
	if err != nil {
		return
	}
	saved := make([]byte, size)
	if _, err := unix.Getxattr(file, liftedValue, saved); err != nil {
		return
	}
	for line := range strings.Lines(string(saved) + k.limitsIn(file)) {
		_ = os.WriteFile(file, []byte(line), 0) // the cgroup or the device may be gone
	}
	_ = unix.Removexattr(file, liftedValue)
}

// each calls do for every file of the kind in a cgroup and below it.
func (k limitKind) each(top string, do func(file string)) {
	w := walk{enter: func(dir string) error {
		for _, name := range k.files {
			do(filepath.Join(dir, name))
		}
		return nil
	}}
	_ = w.run(top) // it fails only if the host has no descriptor left
}

// lifts counts the waits for which the limits of one container are lifted.
type lifts struct {
	sync.Mutex
	io, cpu int
}

// lockLifts returns the locked lifts of a container.
func (m *Manager) lockLifts(id int) *lifts {
	known, _ := m.lifts.LoadOrStore(id, new(lifts))
	l := known.(*lifts)
	l.Lock()
	return l
}

// setLifted lifts or restores one kind of limits. It needs the lock of the container's lifts.
func (m *Manager) setLifted(id int, k limitKind, lifted bool) {
	top := filepath.Join(m.tree.root, k.hierarchy, m.Path(id))
	mark := liftedValue + "." + k.files[0]
	if lifted {
		if unix.Setxattr(top, mark, []byte("1"), 0) == nil {
			k.each(top, k.lift)
		}
		return
	}
	if _, err := unix.Getxattr(top, mark, nil); err == nil {
		k.each(top, k.restore)
		_ = unix.Removexattr(top, mark)
	}
}

// applyLifts lifts the limits that a wait needs lifted, and restores the others.
func (m *Manager) applyLifts(id int, l *lifts) {
	m.setLifted(id, m.ioLimits(), l.io > 0)
	m.setLifted(id, m.cpuLimits(), l.cpu > 0)
}

// RestoreLimits implements runtime.Cgroups.
func (m *Manager) RestoreLimits(id int) { m.changeLifts(id, 0, 0) }

func (m *Manager) changeLifts(id, io, cpu int) {
	l := m.lockLifts(id)
	defer l.Unlock()
	l.io += io
	l.cpu += cpu
	m.applyLifts(id, l)
}

// withOwnLimits restores the limits of a container until done is called, so that the caller can change them.
func (m *Manager) withOwnLimits(id int) (done func()) {
	l := m.lockLifts(id)
	m.applyLifts(id, &lifts{})
	return func() {
		defer l.Unlock()
		m.applyLifts(id, l)
	}
}

const (
	liftDelay  = 10 * time.Millisecond // most waits end sooner, and so cost no walk through the cgroups
	liftRepeat = time.Second           // a container that runs can set its limits again
)

// LiftIO implements stall.Guests.
func (m *Manager) LiftIO(id int) (restore func()) { return m.liftSoon(id, 0) }

// liftAll is like LiftIO, and also lifts the limits on CPU time. No throttle may be in force. A checkpoint must not be
// written meanwhile, because it saves those limits.
func (m *Manager) liftAll(id int) (restore func()) { return m.liftSoon(id, 1) }

func (m *Manager) liftSoon(id, cpu int) (restore func()) {
	stop := make(chan struct{})
	sleep := func(d time.Duration) bool {
		select {
		case <-stop:
			return false
		case <-time.After(d):
			return true
		}
	}
	var lifter sync.WaitGroup
	lifter.Go(func() {
		if !sleep(liftDelay) {
			return
		}
		m.changeLifts(id, 1, cpu)
		defer m.changeLifts(id, -1, -cpu)
		for sleep(liftRepeat) {
			m.changeLifts(id, 0, 0)
		}
	})
	return func() {
		close(stop)
		lifter.Wait()
	}
}

// liftForUnmount lifts the I/O limits of a container without processes, so that they do not delay its last writes. The
// next change of its limits restores them.
func (m *Manager) liftForUnmount(id int) {
	defer m.lockLifts(id).Unlock()
	m.setLifted(id, m.ioLimits(), true)
}
