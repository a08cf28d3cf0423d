package tmpfs

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Only files of at least minWatched bytes are watched. The watches count against a limit of the host's root user.
const (
	minWatched = 64 << 10
	maxWatches = 4096
)

// writeWatcher tells which files need not be read again. A write through a mapping changes no time of a tmpfs file and
// causes no event. But a mapping keeps its file open. So a file is unchanged if nothing has it open for writing now,
// and nothing has modified or closed it since it was read. The zero value is ready to use.
type writeWatcher struct {
	inotify *os.File
	fd      int
	quiet   map[int]bool // by watch
}

// watch starts a period without events for an open file. It returns 0 if the file cannot be watched.
func (w *writeWatcher) watch(file, previous int) int {
	if w.inotify == nil {
		fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
		if err != nil {
			return 0
		}
		*w = writeWatcher{inotify: os.NewFile(uintptr(fd), "inotify"), fd: fd, quiet: map[int]bool{}}
	}
	if !w.isQuiet(previous) && len(w.quiet) >= maxWatches {
		return 0
	}
	watch, err := unix.InotifyAddWatch(w.fd, pathOf(file), unix.IN_MODIFY|unix.IN_CLOSE_WRITE|unix.IN_ONESHOT)
	if err != nil {
		return 0
	}
	w.quiet[watch] = true
	return watch
}

// isQuiet reports whether a watch has had no event.
func (w *writeWatcher) isQuiet(watch int) bool {
	var buffer [64 * unix.SizeofInotifyEvent]byte // events of a watch on a file have no name
	for w.quiet[watch] {
		n, err := unix.Read(w.fd, buffer[:])
		if err != nil {
			return errors.Is(err, unix.EAGAIN)
		}
		for event := range slices.Chunk(buffer[:n], unix.SizeofInotifyEvent) {
			from := int(int32(binary.NativeEndian.Uint32(event)))
			delete(w.quiet, from)
			if from < 0 { // the queue has overflowed
				clear(w.quiet)
			}
		}
	}
	return false
}

func (w *writeWatcher) close() {
	if w.inotify != nil {
		w.inotify.Close()
	}
}

// hasWriter reports whether anything may have a file open for writing: the kernel then refuses a read lease. The
// container must be frozen, because the lease would make its open with O_NONBLOCK fail.
func hasWriter(fd int) bool {
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_RDLCK); err != nil {
		return true
	}
	_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_UNLCK) // closing the file releases it too
	return false
}

// fileID identifies a file. The device is encoded as by proc.Mount.Device.
type fileID struct{ device, inode uint64 }

func deviceOf(major, minor uint32) uint64 { return uint64(major)<<20 | uint64(minor) }

// findWritten stands in for hasWriter while the container runs. It returns the files that processes have open for
// writing or have mapped as shared. A file that it misses is only sent later.
func findWritten(pids []int) map[fileID]bool {
	written := map[fileID]bool{}
	layouts := proc.ReadLayoutsWithin(budget.New(), pids)
	for _, pid := range pids {
		fds, _ := proc.Descriptors(pid) // the process may have exited
		for _, d := range fds {
			if strings.HasPrefix(d.Target, "/") && isWritable(pid, d.FD) {
				written[identify(pid, "fd/"+strconv.Itoa(d.FD))] = true
			}
		}
		for _, m := range layouts[pid] {
			if m.Shared() {
				written[identify(pid, fmt.Sprintf("map_files/%x-%x", m.Start, m.End))] = true
			}
		}
	}
	return written
}

// identify returns the file behind a link of a process, or the zero value if the link is gone.
func identify(pid int, link string) fileID {
	var st unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, proc.Path(pid, link), unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &st)
	if err != nil {
		return fileID{}
	}
	return fileID{deviceOf(st.Dev_major, st.Dev_minor), st.Ino}
}

func isWritable(pid, fd int) bool {
	return proc.FDInfoHead(pid, fd).Flags()&unix.O_ACCMODE != unix.O_RDONLY
}
