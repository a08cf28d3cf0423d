package memory

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Ioctls and events of a userfaultfd.
const (
	uffdWake    = 0x8010aa02
	uffdCopy    = 0xc028aa03
	uffdZero    = 0xc020aa04
	uffdProtect = 0xc018aa06

	eventFault  = 0x12
	eventFork   = 0x13
	eventRemap  = 0x14
	eventRemove = 0x15
	eventUnmap  = 0x16

	eventSize = 32
)

// uffd is the userfaultfd of a process. Once its last descriptor is closed, missing pages read as zeros.
type uffd struct {
	file *os.File
	conn interface {
		Read(f func(fd uintptr) bool) error
	}
	fd     int
	closed atomic.Bool // lets events tell a close from a read error
}

// close closes the descriptor, which makes events return.
func (u *uffd) close() error {
	u.closed.Store(true)
	return u.file.Close()
}

func newUffd(fd int) (*uffd, error) {
	if err := unix.SetNonblock(fd, true); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	u := &uffd{file: os.NewFile(uintptr(fd), "userfaultfd"), fd: fd}
	var err error
	if u.conn, err = u.file.SyscallConn(); err != nil {
		return nil, errors.Join(err, u.file.Close())
	}
	return u, nil
}

// errBusy means that the mappings are changing. The next event describes the change.
var errBusy = unix.EAGAIN

// copy installs missing pages and wakes the threads that wait for them. It returns how many it installed, or
// unix.EEXIST if the first page is already present.
func (u *uffd) copy(addr uint64, data []byte) (pages int, err error) {
	arg := struct {
		dst, src, size, mode uint64
		copied               int64
	}{dst: addr, src: uint64(uintptr(unsafe.Pointer(&data[0]))), size: uint64(len(data))}
	err = u.do(uffdCopy, unsafe.Pointer(&arg))
	runtime.KeepAlive(data)
	if err == nil || arg.copied > 0 {
		return int(arg.copied / PageSize), nil
	}
	return 0, err
}

// zero is copy for size bytes of zeros. It allocates no memory for them, but maps the kernel's zero page.
func (u *uffd) zero(addr uint64, size int) (pages int, err error) {
	arg := struct {
		start, size, mode uint64
		zeroed            int64
	}{start: addr, size: uint64(size)}
	err = u.do(uffdZero, unsafe.Pointer(&arg))
	if err == nil || arg.zeroed > 0 {
		return int(arg.zeroed / PageSize), nil
	}
	return 0, err
}

// fill is zero for the zero pages at the start of data, or copy for the pages before the first of them.
func (u *uffd) fill(addr uint64, data []byte) (pages int, err error) {
	isZero := startsWithZeroPage(data)
	size := PageSize
	for size < len(data) && startsWithZeroPage(data[size:]) == isZero {
		size += PageSize
	}
	if isZero {
		return u.zero(addr, size)
	}
	return u.copy(addr, data[:size])
}

// wake wakes the threads that wait for a page that is present.
func (u *uffd) wake(addr uint64) error {
	arg := struct{ start, size uint64 }{addr, PageSize}
	return u.do(uffdWake, unsafe.Pointer(&arg))
}

func (u *uffd) do(request uintptr, arg unsafe.Pointer) error {
	if _, _, e := unix.Syscall(unix.SYS_IOCTL, uintptr(u.fd), request, uintptr(arg)); e != 0 {
		return e
	}
	return nil
}

// event is a page fault, a fork or a change of the mappings.
type event struct {
	kind             byte
	address          uint64 // of a fault
	child            int    // userfaultfd of a forked child
	from, to, length uint64 // of an mremap
	start, end       uint64 // of a removed range
}

func parseEvent(b []byte) (event, error) {
	at := func(i int) uint64 { return binary.NativeEndian.Uint64(b[8+8*i:]) }
	e := event{kind: b[0]}
	switch e.kind {
	case eventFault:
		e.address = at(1)
	case eventFork:
		e.child = int(binary.NativeEndian.Uint32(b[8:]))
	case eventRemap:
		e.from = at(0)
		e.to = at(1)
		e.length = at(2)
	case eventRemove, eventUnmap:
		e.start = at(0)
		e.end = at(1)
	default:
		return e, fmt.Errorf("unknown userfaultfd event %#x", e.kind)
	}
	return e, nil
}

// events calls handle for each event until the descriptor is closed. It takes lock before it reads an event, because a
// process that forks or changes its mappings continues as soon as the event is read.
func (u *uffd) events(lock func() func(), handle func(event) error) error {
	var failed error
	buf := make([]byte, eventSize)
	for failed == nil {
		err := u.conn.Read(func(uintptr) bool {
			defer lock()()
			n, err := unix.Read(u.fd, buf)
			switch {
			case errors.Is(err, unix.EAGAIN), errors.Is(err, unix.EINTR):
				return errors.Is(err, unix.EINTR)
			case err != nil:
				failed = err
			case n != eventSize:
				failed = fmt.Errorf("short read of %d bytes from a userfaultfd", n)
			default:
				var e event
				if e, failed = parseEvent(buf); failed == nil {
					failed = handle(e)
				}
			}
			return true
		})
		if u.closed.Load() {
			return nil
		}
		failed = errors.Join(failed, err)
	}
	return failed
}
