package storage

import (
	"errors"
	goruntime "runtime"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// The structures of io_submit(2) and io_getevents(2), on a little-endian machine.
type (
	iocb struct {
		data           uint64
		_, _           uint32
		_              uint16 // the opcode; 0 reads
		_              int16
		fd             uint32
		buffer, length uint64
		offset         int64
		_              uint64
		_, _           uint32
	}
	ioEvent struct {
		data, _   uint64
		result, _ int64
	}
)

// aioDepth is the most reads that are submitted at once.
const aioDepth = 256

// aioContexts holds the idle contexts. They are reused because io_destroy takes tens of milliseconds.
var aioContexts = make(chan uintptr, 16)

// ReadExtents implements runtime.ExtentReader. It submits the reads together, because waiting for each of the scattered
// blocks of a database costs several times the CPU time. What fails that way is read again, which reports the error.
func (d *disk) ReadExtents(to []byte, extents runtime.Extents) error {
	done := make([]bool, len(extents))
	if len(extents) > 1 && len(extents) <= aioDepth {
		readTogether(d.Fd(), to, extents, done)
	}
	for i, e := range extents {
		if !done[i] {
			if _, err := d.ReadAt(to[:e.End-e.Start], e.Start); err != nil {
				return err
			}
		}
		to = to[e.End-e.Start:]
	}
	return nil
}

// readTogether sets done for each extent that it has read. No read is pending when it returns.
func readTogether(fd uintptr, to []byte, extents runtime.Extents, done []bool) {
	var context uintptr
	select {
	case context = <-aioContexts:
	default:
		if _, _, errno := unix.Syscall(unix.SYS_IO_SETUP, aioDepth, uintptr(unsafe.Pointer(&context)), 0); errno != 0 {
			return
		}
	}
	var pinned goruntime.Pinner
	defer pinned.Unpin()
	pinned.Pin(&to[0])
	requests := make([]*iocb, len(extents))
	for i, e := range extents {
		length := e.End - e.Start
		requests[i] = &iocb{
			data: uint64(i), fd: uint32(fd), buffer: uint64(uintptr(unsafe.Pointer(&to[0]))), length: uint64(length),
			offset: e.Start,
		}
		to = to[length:]
	}
	pending, _, errno := unix.Syscall(unix.SYS_IO_SUBMIT, context, uintptr(len(requests)),
		uintptr(unsafe.Pointer(&requests[0])))
	for events := make([]ioEvent, len(extents)); errno == 0 && pending > 0; {
		var n uintptr
		n, _, errno = unix.Syscall6(unix.SYS_IO_GETEVENTS, context, pending, pending,
			uintptr(unsafe.Pointer(&events[0])), 0, 0)
		if errors.Is(errno, unix.EINTR) {
			errno = 0
		} else if errno == 0 {
			for _, e := range events[:n] {
				done[e.data] = e.result == int64(requests[e.data].length)
			}
			pending -= n
		}
	}
	if errno == 0 {
		select {
		case aioContexts <- context:
			return
		default:
		}
	}
	_, _, _ = unix.Syscall(unix.SYS_IO_DESTROY, context, 0, 0) // waits for pending reads
}
