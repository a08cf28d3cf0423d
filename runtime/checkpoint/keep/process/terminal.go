package process

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// terminal is the state of a pseudo-terminal that CRIU does not keep.
type terminal struct {
	FD int `json:"fd"` // of the master
	taskinfo.Terminal
	// Detached lists the processes in its session that have no controlling terminal. A restore gives them one.
	Detached []int `json:"detached,omitempty"`
}

// isMaster reports whether fd is the master of a pseudo-terminal.
func isMaster(fd int) bool {
	if !isCharDevice(fd, "", 5, 2) {
		return false
	}
	_, err := unix.IoctlGetUint32(fd, unix.TIOCGPTN) // fails for O_PATH
	return err == nil
}

// readTerminal adds the terminal at descriptor n of a process, unless it was seen or has nothing to keep.
func (r *reader) readTerminal(info *taskinfo.Reader, t *task, n int, seen map[uint64]bool, to *pending) error {
	return t.withFile(n, func(master int) error {
		if !isMaster(master) {
			return nil
		}
		queues, id, err := settledTerminal(info, master)
		if err != nil || seen[id] {
			return err
		}
		seen[id] = true
		term := terminal{FD: n, Terminal: queues}
		if session, err := unix.IoctlGetUint32(master, unix.TIOCGSID); err == nil {
			for _, member := range r.tasks {
				if sid, _ := unix.Getsid(member.pid); sid == int(session) && !member.hasTerminal() {
					term.Detached = append(term.Detached, member.inner)
				}
			}
		}
		if !reflect.DeepEqual(term, terminal{FD: n}) {
			to.Terminals = append(to.Terminals, term)
		}
		return nil
	})
}

// settledTerminal reads a terminal until the result repeats. A worker of the kernel moves the last bytes that were
// written into the line discipline, and echoes them.
func settledTerminal(info *taskinfo.Reader, master int) (taskinfo.Terminal, uint64, error) {
	last, _, _ := info.Terminal(master)
	for range 1000 {
		if len(last.Input.Waiting)+len(last.Output.Waiting) > 0 {
			time.Sleep(time.Millisecond)
		}
		now, id, err := info.Terminal(master)
		if reflect.DeepEqual(now, last) {
			return now, id, err
		}
		last = now
	}
	return last, 0, errors.New("a process outside of the container keeps using its terminal")
}

func (t *task) hasTerminal() bool {
	stat, _ := proc.ReadStat(t.pid) // it may have exited
	return stat.HasTerminal
}

// apply also restores Closed, by opening the slave and closing it again.
func (term terminal) apply(rs *remotes, master int) error {
	if !isMaster(master) {
		return errors.New("it is not a pseudo-terminal")
	}
	if locked, _ := unix.IoctlGetUint32(master, unix.TIOCGPTLCK); locked != 0 {
		_ = unix.IoctlSetPointerInt(master, unix.TIOCSPTLCK, 0) // neither can fail on a master
		defer func() { _ = unix.IoctlSetPointerInt(master, unix.TIOCSPTLCK, 1) }()
	}
	const flags = unix.O_RDWR | unix.O_NOCTTY | unix.O_NONBLOCK | unix.O_CLOEXEC
	fd, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(master), unix.TIOCGPTPEER, flags)
	if errno != 0 {
		return fmt.Errorf("failed to open its slave: %w", errno)
	}
	slave := int(fd)
	defer unix.Close(slave)
	if err := term.refill(master, slave); err != nil {
		return err
	}
	if term.Exclusive {
		if err := unix.IoctlSetInt(slave, unix.TIOCEXCL, 0); err != nil {
			return err
		}
	}
	for _, pid := range term.Detached {
		if err := detach(rs, rs.byInner[pid], slave); err != nil {
			return fmt.Errorf("failed to detach process %s from it: %w", proc.Guest(pid), err)
		}
	}
	return nil
}

func detach(rs *remotes, t *task, slave int) error {
	if t == nil {
		return unix.ESRCH
	}
	r, err := rs.of(t)
	if err != nil {
		return err
	}
	n, err := r.give(slave)
	if err != nil {
		return err
	}
	if _, err := r.Call(unix.SYS_IOCTL, n, unix.TIOCNOTTY); err != nil && err != unix.ENOTTY {
		return err
	}
	return r.close(n)
}

// Control characters of the settings under which a queue is refilled.
const (
	quoteKey = 0x16 // Ctrl-V
	pushKey  = 0x04 // Ctrl-D
	stopKey  = 0x13 // Ctrl-S
)

// refill puts the queued data back. The terminal has echoed and translated that data already, so both are off
// meanwhile.
func (term terminal) refill(master, slave int) error {
	settings, err := unix.IoctlGetTermios(slave, unix.TCGETS)
	if err != nil {
		return err
	}
	plain := unix.Termios{Cflag: settings.Cflag, Line: settings.Line}
	plain.Lflag = settings.Lflag & (unix.ICANON | unix.EXTPROC)
	keys := term.Input.Ready
	if plain.Lflag == unix.ICANON {
		plain.Lflag = unix.ICANON | unix.IEXTEN
		plain.Cc[unix.VLNEXT] = quoteKey
		plain.Cc[unix.VEOF] = pushKey
		keys = keystrokes(term.Input)
	}
	set := func(t unix.Termios) func() error {
		return func() error { return unix.IoctlSetTermios(slave, unix.TCSETS, &t) }
	}
	steps := []func() error{
		// A CRIU without our extension restores some of the data itself.
		func() error { return unix.IoctlSetInt(slave, unix.TCFLSH, unix.TCIFLUSH) },
		func() error { return unix.IoctlSetInt(master, unix.TCFLSH, unix.TCIFLUSH) },
		set(plain),
		func() error { return insert(slave, keys) },
		func() error { return insert(master, term.Output.Ready) },
		func() error { return enqueue(slave, term.Output.Waiting) },
	}
	if term.Suspended {
		steps = append(steps, func() error { return unix.IoctlSetInt(slave, unix.TCXONC, unix.TCOOFF) })
	} else if term.Stopped {
		plain.Iflag = unix.IXON
		plain.Cc[unix.VSTOP] = stopKey
		steps = append(steps, set(plain), func() error { return insert(slave, []byte{stopKey}) })
	}
	for _, step := range append(steps, set(*settings), func() error { return enqueue(master, term.Input.Waiting) }) {
		if err := step(); err != nil {
			return fmt.Errorf("failed to put its queued data back: %w", err)
		}
	}
	return nil
}

// keystrokes returns the input that leaves a terminal in canonical mode with the lines of q.
func keystrokes(q taskinfo.TerminalQueue) (keys []byte) {
	for i, b := range q.Ready {
		_, ends := slices.BinarySearch(q.Ends, i)
		switch {
		case !ends:
			keys = append(keys, quoteKey, b)
		case b == '\n':
			keys = append(keys, b)
		case b == 0:
			keys = append(keys, pushKey)
		default:
			keys = append(keys, quoteKey, b, pushKey)
		}
	}
	return keys
}

// insert hands bytes to the line discipline of fd. Unlike a write to the other end, it is done when it returns.
func insert(fd int, data []byte) error {
	for _, b := range data {
		if err := unix.IoctlSetPointerInt(fd, unix.TIOCSTI, int(b)); err != nil {
			return err
		}
	}
	return nil
}

// enqueue writes data that nobody reads yet. The kernel allocates buffers of the size of each write until it has passed
// a limit, so small writes and a large last one fit the most.
func enqueue(fd int, data []byte) error {
	const small, large = 256, 3584
	if len(data) == 0 {
		return nil
	}
	flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
	if err == nil {
		_, err = unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags|unix.O_NONBLOCK)
	}
	if err != nil {
		return err
	}
	for len(data) > 0 && err == nil {
		n := len(data)
		if n > large {
			n = min(small, n-large)
		}
		if n, err = unix.Write(fd, data[:n]); err == nil {
			data = data[n:]
		}
	}
	_, reset := unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags)
	return errors.Join(err, reset)
}
