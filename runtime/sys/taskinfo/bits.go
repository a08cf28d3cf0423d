package taskinfo

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"math/bits"
	"os"
	"slices"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/ptrace"
)

// flagBits holds flags of the kernel. They are macros, so BTF does not have them, and some have moved between versions.
// An experiment finds each one: it makes a change, which must set exactly one bit. A flag is zero only if the kernel
// has refused the change as unknown.
type flagBits struct {
	settings               []uint64 // in the order of the variable settings
	sealed, droppable, key uint64   // of a mapping; key is the lowest bit of its protection key
	continued              uint64   // SIGNAL_STOP_CONTINUED
	writable               uint64   // FMODE_WRITE
	exclusive, otherClosed uint64   // TTY_EXCLUSIVE and TTY_OTHER_CLOSED
}

// experiment returns the bits that a change has set. It may make any change to the process.
type experiment func(child *ptrace.Thread, pid int) (uint64, error)

// findBit repeats an experiment that fails, because the scheduler sets bits in the same words.
func findBit(name string, try experiment) (bit uint64, err error) {
	for range 5 {
		err = ptrace.WithChild(func(child *ptrace.Thread, pid int) (err error) {
			bit, err = try(child, pid)
			return err
		})
		if err == errUnknown {
			return 0, nil
		}
		if err == nil && bits.OnesCount64(bit) == 1 {
			return bit, nil
		}
	}
	err = cmp.Or(err, fmt.Errorf("it sets the bits %#x", bit))
	return 0, fmt.Errorf("cannot find the kernel's flag for %s: %w", name, err)
}

var errUnknown = errors.New("the kernel or the CPU does not have this feature")

// optional translates the errors with which a system call refuses a feature that this host does not have.
func optional(result uintptr, err error) (uintptr, error) {
	if slices.Contains([]error{unix.EINVAL, unix.ENOSYS, unix.ENODEV, unix.ENOSPC, unix.EOPNOTSUPP}, err) {
		return 0, errUnknown
	}
	return result, err
}

func (r *Reader) findBits(k *kernel) error {
	b := &r.bits
	b.settings = make([]uint64, len(settings))
	for i := range settings {
		var err error
		if b.settings[i], err = r.findSetting(i); err != nil {
			return err
		}
	}

	all, err := k.mappingsProgram(math.MaxUint64)
	if err != nil {
		return err
	}
	defer all.Close()
	for _, flag := range []struct {
		name string
		bit  *uint64
		try  experiment
	}{
		{"mseal", &b.sealed, onMapping(all, seal)},
		{"MAP_DROPPABLE", &b.droppable, onMapping(all, makeDroppable)},
		{"protection keys", &b.key, onMapping(all, r.setKey)},
		{"a continued process", &b.continued, r.stopAndContinue},
		{"a writable file", &b.writable, r.openForWriting},
		{"TIOCEXCL", &b.exclusive, r.onTerminal(makeExclusive, "tty_struct.link", "tty_struct.flags")},
		{"a closed terminal", &b.otherClosed, r.onTerminal((*os.File).Close, "tty_struct.flags")},
	} {
		if *flag.bit, err = findBit(flag.name, flag.try); err != nil {
			return err
		}
	}
	return nil
}

func (r *Reader) findSetting(index int) (uint64, error) {
	s := settings[index]
	if s.Call == nil {
		return math.MaxUint64, nil
	}
	return findBit(s.Name, func(child *ptrace.Thread, pid int) (uint64, error) {
		before := r.wordOf(pid, s.word)
		if s.refines {
			before |= r.bits.settings[index-1]
		}
		_, err := optional(child.Call(s.Call[0], s.Call[1:]...))
		return r.wordOf(pid, s.word) &^ before, err
	})
}

// wordOf returns zero after an error, so that the experiment finds no bit.
func (r *Reader) wordOf(pid, index int) uint64 {
	records, _ := iterate[threadRecord](r.threads, target{tid: uint32(pid)})
	if len(records) == 0 {
		return 0
	}
	return records[0].Words[index]
}

// onMapping returns an experiment that changes a page. The page has the flags that MAP_DROPPABLE implies.
func onMapping(all *ebpf.Program, change func(child *ptrace.Thread, pid int, page uintptr) error) experiment {
	return func(child *ptrace.Thread, pid int) (uint64, error) {
		page, err := mapPage(child, 0, unix.MAP_PRIVATE|unix.MAP_NORESERVE)
		if err != nil {
			return 0, err
		}
		for _, advice := range []uintptr{unix.MADV_WIPEONFORK, unix.MADV_DONTDUMP} {
			if _, err := child.Call(unix.SYS_MADVISE, page, 1, advice); err != nil {
				return 0, err
			}
		}
		flags := func() uint64 {
			records, _ := iterate[mappingRecord](all, target{tid: uint32(pid)}) // the experiment then finds no bit
			if i := slices.IndexFunc(records, func(m mappingRecord) bool { return m.End > uint64(page) }); i >= 0 {
				return records[i].Flags
			}
			return 0
		}
		before := flags()
		err = change(child, pid, page)
		return highest(flags() &^ before), err
	}
}

// highest returns the highest bit. With vm.overcommit_memory=2, only MAP_DROPPABLE sets the low flag VM_NORESERVE.
func highest(set uint64) uint64 { return 1 << 63 >> bits.LeadingZeros64(set) }

func mapPage(child *ptrace.Thread, address, flags uintptr) (uintptr, error) {
	return child.Call(unix.SYS_MMAP, address, 1, unix.PROT_NONE, flags|unix.MAP_ANONYMOUS, ^uintptr(0))
}

func seal(child *ptrace.Thread, _ int, page uintptr) error {
	_, err := optional(child.Call(unix.SYS_MSEAL, page, 1))
	return err
}

func makeDroppable(child *ptrace.Thread, _ int, page uintptr) error {
	_, err := optional(mapPage(child, page, unix.MAP_DROPPABLE|unix.MAP_FIXED))
	return err
}

// setKey gives the page key 1, which is the first that a process gets. It also tests the list of allocated keys.
func (r *Reader) setKey(child *ptrace.Thread, pid int, page uintptr) error {
	key, err := optional(child.Call(unix.SYS_PKEY_ALLOC))
	if err != nil {
		return err
	}
	if allocated := r.wordOf(pid, wordKeys); key != 1 || allocated != 0b11 {
		return fmt.Errorf("the first key is %d, and the allocated keys are %#b", key, allocated)
	}
	_, err = child.Call(unix.SYS_PKEY_MPROTECT, page, 1, unix.PROT_NONE, key)
	return err
}

// stopAndContinue collects the event, which clears its flag. SIGCONT also sets a flag that notifies the parent.
func (r *Reader) stopAndContinue(child *ptrace.Thread, pid int) (uint64, error) {
	if err := errors.Join(child.Suspend(), unix.Kill(pid, unix.SIGCONT)); err != nil {
		return 0, err
	}
	continued := r.signalFlags(pid)
	_, err := unix.Wait4(pid, nil, unix.WCONTINUED|unix.WNOHANG, nil)
	return continued &^ r.signalFlags(pid), err
}

// openForWriting compares the ends of a pipe. Of the flags that only the second has, FMODE_WRITE is the lowest.
func (r *Reader) openForWriting(*ptrace.Thread, int) (uint64, error) {
	var ends [2]int
	if err := unix.Pipe2(ends[:], unix.O_CLOEXEC); err != nil {
		return 0, err
	}
	defer unix.Close(ends[0])
	defer unix.Close(ends[1])
	v := r.View()
	set := v.Follow(v.openFile(ends[1]), "file.f_mode") &^ v.Follow(v.openFile(ends[0]), "file.f_mode")
	return set & -set, v.Err
}

func makeExclusive(slave *os.File) error { return unix.IoctlSetInt(int(slave.Fd()), unix.TIOCEXCL, 0) }

// onTerminal returns an experiment that changes the slave of a pseudo-terminal. The path begins at the master.
func (r *Reader) onTerminal(change func(slave *os.File) error, path ...string) experiment {
	return func(*ptrace.Thread, int) (uint64, error) {
		const flags = unix.O_RDWR | unix.O_NOCTTY | unix.O_CLOEXEC
		master, err := unix.Open("/dev/ptmx", flags, 0)
		if err != nil {
			return 0, err
		}
		defer unix.Close(master)
		if err := unix.IoctlSetPointerInt(master, unix.TIOCSPTLCK, 0); err != nil {
			return 0, err
		}
		fd, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(master), unix.TIOCGPTPEER, flags)
		if errno != 0 {
			return 0, errno
		}
		slave := os.NewFile(fd, "pseudo-terminal")
		defer slave.Close()

		v := r.View()
		terminal := v.Follow(v.file(master), "tty_file_private.tty")
		before := v.Follow(terminal, path...)
		v.Fail(change(slave))
		return v.Follow(terminal, path...) &^ before, v.Err
	}
}
