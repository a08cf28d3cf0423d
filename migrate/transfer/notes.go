package transfer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// What fanotify tells of. Writing would not do instead of opening: writes to a mapped page, for one, are not told of.
const (
	opened    = unix.FAN_OPEN
	described = unix.FAN_ATTRIB // owner, mode, times, extended attributes, number of names
	truncated = unix.FAN_MODIFY // by its path, without being opened
	changes   = opened | described | truncated
)

// maxNoted bounds how many files are noted, and the memory for them.
const maxNoted = 1 << 18

// handle is what the kernel knows a file by on the file system that keeps it, whatever its names are.
type handle string

func newHandle(kind byte, id []byte) handle { return handle(append([]byte{kind}, id...)) }

// notes are the files of one mounted overlay that were opened or changed since note, by whomever and through whichever mount.
type notes struct {
	mounted string
	events  uint64
	fd      int
	group   *os.File // the same, for waiting
	ended   chan struct{}
	files   map[handle]bool // read's until ended is closed
	err     error           // why something may be missing; as files
}

// note begins with the overlay that is mounted there.
func note(mounted string, events uint64) (*notes, error) {
	// Only an overlay whose handles can be opened names a file that was copied from the template by its copy.
	if _, _, err := unix.NameToHandleAt(unix.AT_FDCWD, mounted, 0); err != nil {
		return nil, fmt.Errorf("name the files of %s: %w", mounted, err)
	}
	fd, err := unix.FanotifyInit(unix.FAN_CLASS_NOTIF|unix.FAN_REPORT_FID|unix.FAN_CLOEXEC|unix.FAN_NONBLOCK, unix.O_RDONLY)
	if err != nil {
		return nil, fmt.Errorf("watch the files of %s: %w", mounted, err)
	}
	n := &notes{mounted: mounted, events: events, fd: fd, group: os.NewFile(uintptr(fd), "fanotify"), ended: make(chan struct{}), files: map[handle]bool{}}
	err = unix.FanotifyMark(fd, unix.FAN_MARK_ADD|unix.FAN_MARK_FILESYSTEM, events, unix.AT_FDCWD, mounted)
	if err == nil {
		err = n.group.SetReadDeadline(time.Time{}) // fails if it cannot be waited for
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("watch the files of %s: %w", mounted, err), n.group.Close())
	}
	go func() {
		defer close(n.ended)
		n.read(n.group.Read)
	}()
	return n, nil
}

// read takes in what the kernel tells, until it cannot or something is missing.
func (n *notes) read(from func([]byte) (int, error)) {
	buf := make([]byte, 64<<10)
	for n.err == nil {
		got, err := from(buf)
		if err != nil || got <= 0 {
			if !errors.Is(err, os.ErrDeadlineExceeded) && !errors.Is(err, unix.EAGAIN) {
				n.err = fmt.Errorf("read what happens to the files of %s: %w", n.mounted, err)
			}
			return
		}
		n.err = n.take(buf[:got])
	}
}

// end stops it and returns what was noted up to now, or why that may not be all.
func (n *notes) end() (map[handle]bool, error) {
	defer func() { go n.group.Close() }() // that takes a grace period of the kernel, and the container stands still
	if err := n.group.SetReadDeadline(time.Unix(1, 0)); err != nil {
		return nil, err
	}
	<-n.ended
	// This fails when another overlay is mounted there by now.
	if err := unix.FanotifyMark(n.fd, unix.FAN_MARK_REMOVE|unix.FAN_MARK_FILESYSTEM, n.events, unix.AT_FDCWD, n.mounted); err != nil {
		return nil, fmt.Errorf("%s was mounted anew: %w", n.mounted, err)
	}
	n.read(func(b []byte) (int, error) { return unix.Read(n.fd, b) })
	return n.files, n.err
}

// Sizes in bytes of what comes before a handle: see fanotify(7), and struct ovl_fh of the kernel, which it keeps on disks too.
const (
	eventHeader   = 24
	infoHeader    = 4 + 8 // with the id of the file system
	handleHeader  = 4 + 4
	overlayHeader = 3 + 5 + 16
)

var errUnknownEvent = errors.New("the kernel tells of a change in a way that is not known")

// take notes the files that events are about.
func (n *notes) take(events []byte) error {
	for len(events) > 0 {
		if len(events) < eventHeader {
			return errUnknownEvent
		}
		size, header := int(binary.NativeEndian.Uint32(events)), int(binary.NativeEndian.Uint16(events[6:]))
		if binary.NativeEndian.Uint64(events[8:])&unix.FAN_Q_OVERFLOW != 0 {
			return errors.New("more happens to its files than the kernel can tell")
		}
		if header < eventHeader || size < header+infoHeader+handleHeader || size > len(events) {
			return errUnknownEvent
		}
		h, upper, err := shown(events[header+infoHeader : size])
		if err != nil {
			return err
		}
		if upper {
			n.files[h] = true
		}
		if len(n.files) > maxNoted {
			return errors.New("too many of its files are in use")
		}
		events = events[size:]
	}
	return nil
}

// shown takes the handle of the file that overlay shows out of overlay's own handle. Of a file that was copied from the
// template, or is still there, upper is false.
func shown(b []byte) (h handle, upper bool, err error) {
	const (
		kind, magic, isUpper = 0xf8, 0xfb, 1 << 2
	)
	size, b := int(binary.NativeEndian.Uint32(b)), b[4:]
	if binary.NativeEndian.Uint32(b) != kind || size <= overlayHeader || size > len(b)-4 {
		return "", false, errUnknownEvent
	}
	b = b[4 : 4+size]
	if version, length := b[3], int(b[5])+3; version != 0 || b[4] != magic || length <= overlayHeader || length > size {
		return "", false, errUnknownEvent
	} else {
		b = b[:length]
	}
	return newHandle(b[7], b[overlayHeader:]), b[6]&isUpper != 0, nil
}
