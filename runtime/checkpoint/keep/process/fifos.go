package process

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// The reader of a FIFO sees a hang-up only after a writer has come and gone. CRIU opens each FIFO for writing while it
// restores a reader, so a daemon that polls its command FIFO would spin or exit. Such readers are opened again.

// statDescriptor does not ask the file system.
func (t *task) statDescriptor(fd int) (st unix.Statx_t, err error) {
	const fields = unix.STATX_TYPE | unix.STATX_INO
	err = unix.Statx(unix.AT_FDCWD, t.path("fd/"+strconv.Itoa(fd)), unix.AT_STATX_DONT_SYNC, fields, &st)
	return st, err
}

// pollFIFO reports whether a descriptor only reads from a FIFO, and whether it sees a hang-up.
func (t *task) pollFIFO(n int) (isReader, hungUp bool, err error) {
	if !strings.HasPrefix(t.descriptor(n).Target, "/") {
		return false, false, nil
	}
	if st, err := t.statDescriptor(n); err != nil || st.Mode&unix.S_IFMT != unix.S_IFIFO {
		return false, false, nil // a FIFO causes no error
	}
	err = t.withFile(n, func(fd int) error {
		flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
		isReader = flags&(unix.O_ACCMODE|unix.O_PATH) == unix.O_RDONLY
		hungUp = isReader && pollNow(fd)&unix.POLLHUP != 0
		return err
	})
	return isReader, hungUp, err
}

// readQuietFIFOs returns the descriptors that read from a FIFO and see no hang-up.
func (t *task) readQuietFIFOs() (fds []int, err error) {
	for _, d := range t.descriptors {
		isReader, hungUp, err := t.pollFIFO(d.FD)
		if err != nil {
			return nil, err
		}
		if isReader && !hungUp {
			fds = append(fds, d.FD)
		}
	}
	return fds, nil
}

// restoreQuietFIFOs replaces the readers that the restore has given a hang-up.
func restoreQuietFIFOs(in *inventory, rs *remotes, s *state) error {
	var woken []holder
	for _, p := range s.Processes {
		for _, fd := range p.QuietFIFOs {
			t := rs.byInner[p.PID]
			_, hungUp, err := t.pollFIFO(fd)
			if err != nil {
				return fmt.Errorf("process %d: %w", p.PID, err)
			}
			if hungUp {
				woken = append(woken, holder{t, fd})
			}
		}
	}
	w := peerWriter{inventory: in, remotes: rs}
	for len(woken) > 0 {
		first := woken[0]
		same := []holder{first}
		var rest []holder
		for _, h := range woken[1:] {
			if h.sharesFileWith(first) {
				same = append(same, h)
			} else {
				rest = append(rest, h)
			}
		}
		woken = rest
		if err := first.with(func(old int) error { return w.reopenFIFO(same, old) }); err != nil {
			return fmt.Errorf("process %d: failed to open a FIFO again: %w", first.inner, err)
		}
	}
	return nil
}

// sharesFileWith reports whether two descriptors come from the same call of open.
func (h holder) sharesFileWith(o holder) bool {
	const kcmpFile = 0
	order, _, errno := unix.Syscall6(
		unix.SYS_KCMP, uintptr(h.pid), uintptr(o.pid), kcmpFile, uintptr(h.fd), uintptr(o.fd), 0)
	return errno == 0 && order == 0
}

// reopenFIFO replaces an open file, of which old is a copy, in its holders and their epoll sets.
func (w *peerWriter) reopenFIFO(holders []holder, old int) error {
	fresh, err := unix.Open("/proc/self/fd/"+strconv.Itoa(old), unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fresh)
	for _, commands := range [][2]int{{unix.F_GETFL, unix.F_SETFL}, {unix.F_GETSIG, unix.F_SETSIG}} {
		value, err := unix.FcntlInt(uintptr(old), commands[0], 0)
		if err != nil {
			return err
		}
		if _, err := unix.FcntlInt(uintptr(fresh), commands[1], value&^unix.O_ASYNC); err != nil { // see takeSignals
			return err
		}
	}
	var watches []watch
	for _, h := range holders {
		for _, d := range h.descriptors {
			if d.Target != epollLink {
				continue
			}
			all, err := h.watches(d.FD)
			if err != nil {
				return err
			}
			isOther := func(w watch) bool { return w.fd != h.fd || w.belongsToAnother() }
			watches = append(watches, slices.DeleteFunc(all, isOther)...)
		}
	}
	return w.install(holders, watches, old, fresh)
}
