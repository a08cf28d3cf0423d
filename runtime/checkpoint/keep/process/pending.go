package process

import (
	"errors"
	"fmt"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/ptrace"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// pending is what the kernel has queued for a process, or attached to its descriptors, and what CRIU does not save.
type pending struct {
	AIO       []aioContext         `json:"aio,omitempty"`
	Terminals []terminal           `json:"terminals,omitempty"`
	Tunnels   []tunnel             `json:"tunnels,omitempty"`
	Timers    []taskinfo.LateTimer `json:"timers,omitempty"`
	Continued bool                 `json:"continued,omitempty"`
}

func (p pending) validate() error {
	const lineDisciplineSize = 4096
	for _, t := range p.Terminals {
		if max(len(t.Input.Ready), len(t.Output.Ready)) > lineDisciplineSize {
			return errors.New("a terminal has more queued data than fits")
		}
	}
	return nil
}

// readPending must finish before CRIU saves memory and descriptors, so that aioUnchanged can see a completion between
// the two.
func (r *reader) readPending() error {
	info, err := taskinfo.Open()
	if err != nil {
		return nil // checkThreads reports it
	}
	terminals := map[uint64]bool{}
	return r.eachProcess(func(t *task, p *process) (err error) {
		if p.AIO, err = readAIO(info, t); err != nil {
			return err
		}
		p.Continued = info.Continued(t.pid)
		if p.Timers, err = info.LateTimers(t.pid); err != nil {
			return err
		}
		for _, d := range t.descriptors {
			switch {
			case strings.HasSuffix(d.Target, "/ptmx"):
				err = r.readTerminal(info, t, d.FD, terminals, &p.pending)
			case d.Target == runtime.TUNDevice:
				err = t.withFile(d.FD, func(fd int) error {
					r.checker.datagrams += dropPackets(fd)
					return readTunnel(r.init(), d.FD, fd, &p.pending)
				})
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// checkQueued finds what readPending cannot save.
func (c *checker) checkQueued() error {
	if c.info == nil {
		return nil
	}
	for _, t := range c.tasks {
		c.checkVfork(t)
		c.checkWriteErrors(t)
		c.checkDirectoryWatches(t)
		if err := c.checkAIO(t); err != nil {
			return err
		}
		if err := c.checkTunnels(t); err != nil {
			return err
		}
	}
	return nil
}

// checkWriteErrors finds files whose next fsync would fail. After a restore it would succeed, and the program would
// take lost data for written.
func (c *checker) checkWriteErrors(t *task) {
	for _, fd := range c.info.WriteErrors(t.pid) {
		c.add(Obstacle{PID: t.pid, transient: true, Obstacle: runtime.Obstacle{
			What: "a write to " + t.descriptor(fd).Target +
				" has failed on the disk, and it has not seen that error yet",
			Remedy: offline,
		}})
	}
}

// checkDirectoryWatches finds watches of fcntl(F_NOTIFY), which CRIU drops. Nothing else gives a directory an owner for
// signals. Only the preflight looks for them, because it takes a call for each open file.
func (c *checker) checkDirectoryWatches(t *task) {
	if c.frozen {
		return
	}
	for _, d := range t.descriptors {
		if !strings.HasPrefix(d.Target, "/") {
			continue
		}
		st, err := t.statDescriptor(d.FD)
		if err != nil || st.Mode&unix.S_IFMT != unix.S_IFDIR {
			continue
		}

		_ = t.withFile(d.FD, func(fd int) error { // it may have closed the directory
			if owner, _ := unix.FcntlInt(uintptr(fd), unix.F_GETOWN, 0); owner > 0 {
				c.lasting(t, "it watches the directory "+d.Target+" with F_NOTIFY, and that watch would be lost",
					offline)
			}
			return nil
		})
	}
}

// isCharDevice reports whether a path, or dir itself if the path is empty, is the character device with these numbers.
// It does not ask the file system.
func isCharDevice(dir int, path string, major, minor uint32) bool {
	var st unix.Statx_t
	if unix.Statx(dir, path, unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE, &st) != nil {
		return false
	}
	return st.Mode&unix.S_IFMT == unix.S_IFCHR && st.Rdev_major == major && st.Rdev_minor == minor
}

// startLate starts a timer in the past, so that the kernel sends its signal and counts its overruns again.
func startLate(rs *remotes, t *task, timer taskinfo.LateTimer) error {
	r, err := rs.of(t)
	if err != nil {
		return err
	}
	var now unix.Timespec
	if _, err := r.Call(unix.SYS_CLOCK_GETTIME, uintptr(timer.Clock), r.Scratch()); err != nil {
		return err
	}
	if err := r.Read(ptrace.Bytes(&now)); err != nil {
		return err
	}
	setting := unix.ItimerSpec{
		Interval: unix.NsecToTimespec(int64(timer.Interval)),
		Value:    unix.NsecToTimespec(max(1, now.Nano()-int64(timer.Since))),
	}
	return r.callWith(ptrace.Bytes(&setting), unix.SYS_TIMER_SETTIME, uintptr(timer.ID), unix.TIMER_ABSTIME,
		r.Scratch())
}

func (p pending) apply(rs *remotes, t *task) error {
	for _, term := range p.Terminals {
		if err := t.withFile(term.FD, func(master int) error { return term.apply(rs, master) }); err != nil {
			return fmt.Errorf("failed to restore a terminal: %w", err)
		}
	}
	for _, timer := range p.Timers {
		if err := startLate(rs, t, timer); err != nil {
			return fmt.Errorf("failed to start the POSIX timer %d: %w", timer.ID, err)
		}
	}
	if err := attachTunnels(rs, t, p.Tunnels); err != nil {
		return err
	}
	return submitPolls(rs, t, p.AIO) // last, because they may wait for the descriptors above
}
