package diskview

import (
	"encoding/binary"
	"errors"
	"os"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// guard makes reads of files fail whose contents a view lacks. They would otherwise return zeros. It uses the
// permission events of fanotify(7).
type guard struct {
	events  *os.File
	fd      int
	done    chan struct{}
	refused atomic.Bool
}

// inode identifies a file among the mounted copies.
type inode struct{ device, number uint64 }

// newGuard fails if the kernel has no permission events.
func newGuard() (*guard, error) {
	const flags = unix.FAN_CLASS_CONTENT | unix.FAN_CLOEXEC | unix.FAN_NONBLOCK | unix.FAN_UNLIMITED_QUEUE
	fd, err := unix.FanotifyInit(flags, unix.O_RDONLY|unix.O_LARGEFILE|unix.O_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("fanotify_init", err)
	}
	g := &guard{events: os.NewFile(uintptr(fd), "fanotify"), fd: fd}
	// This mark only tests the kernel. A mark of a directory without FAN_ONDIR gets no events.
	if err := unix.FanotifyMark(fd, unix.FAN_MARK_ADD, unix.FAN_ACCESS_PERM, unix.AT_FDCWD, "/"); err != nil {
		return nil, errors.Join(os.NewSyscallError("fanotify_mark", err), g.close())
	}
	return g, nil
}

// watch guards the file systems that are mounted on dirs. It may be called once.
func (g *guard) watch(dirs []string, absent map[inode]bool) error {
	g.done = make(chan struct{})
	go g.serve(absent)
	for _, dir := range dirs {
		if err := unix.FanotifyMark(g.fd, unix.FAN_MARK_ADD|unix.FAN_MARK_FILESYSTEM, unix.FAN_ACCESS_PERM,
			unix.AT_FDCWD, dir); err != nil {
			return os.NewSyscallError("fanotify_mark", err)
		}
	}
	return nil
}

func (g *guard) serve(absent map[inode]bool) {
	defer close(g.done)
	var events [16]unix.FanotifyEventMetadata
	buffer := unsafe.Slice((*byte)(unsafe.Pointer(&events)), unsafe.Sizeof(events))
	for {
		n, err := g.events.Read(buffer)
		if errors.Is(err, os.ErrClosed) { // after any other error, the kernel has denied that read
			return
		}
		for _, e := range events[:n/unix.FAN_EVENT_METADATA_LEN] {
			var st unix.Stat_t
			answer := uint32(unix.FAN_ALLOW)
			if unix.Fstat(int(e.Fd), &st) != nil || absent[inode{st.Dev, st.Ino}] {
				answer = unix.FAN_DENY
				g.refused.Store(true)
			}
			// This fails only after close.
			_, _ = g.events.Write(binary.NativeEndian.AppendUint32(binary.NativeEndian.AppendUint32(nil, uint32(e.Fd)),
				answer))
			unix.Close(int(e.Fd))
		}
	}
}

// close accepts a nil guard.
func (g *guard) close() error {
	if g == nil {
		return nil
	}
	err := g.events.Close()
	if g.done != nil {
		<-g.done
	}
	return err
}
