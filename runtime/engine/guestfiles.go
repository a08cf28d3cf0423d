package engine

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/engine/journal"
	"github.com/vzcluster/vzcluster/runtime/rootfs/guest"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// guestFiles is an fs.FS for a directory that a container may change at any time.
type guestFiles struct {
	dir         *os.File
	followLinks bool // within dir
}

// openGuestFiles opens the root of a running container, and the private layer of any other.
func openGuestFiles(oci runtime.OCI, disks Disks, id int) (guestFiles, error) {
	st, err := oci.Status(id)
	if err != nil {
		return guestFiles{}, err
	}
	if !st.Running {
		layer, err := disks.OpenLayer(id)
		return guestFiles{dir: layer}, err
	}

	root, err := os.OpenFile(fmt.Sprintf("/proc/%d/root", st.PID), unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return guestFiles{}, err
	}
	if now, err := oci.Status(id); err != nil || now.PID != st.PID { // the pid may have been reused
		return guestFiles{}, errors.Join(runtime.ErrNotRunning, err, root.Close())
	}
	return guestFiles{dir: root}, nil
}

// Open implements fs.FS. It opens only directories and regular files that are not empty. That excludes the files of
// /proc, which the host could read with more rights than the container.
func (g guestFiles) Open(name string) (fs.File, error) {
	how := unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS}
	if g.followLinks {
		how.Resolve = unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS
	}
	fd, err := unix.Openat2(int(g.dir.Fd()), name, &how)
	for tries := 0; err == unix.EAGAIN && tries < 100; tries++ { // any rename on the host disturbs a lookup of ".."
		fd, err = unix.Openat2(int(g.dir.Fd()), name, &how)
	}
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return nil, err
	}
	hasData := st.Mode&unix.S_IFMT == unix.S_IFREG && st.Blocks > 0
	if !hasData && st.Mode&unix.S_IFMT != unix.S_IFDIR {
		return nil, fs.ErrInvalid
	}
	// A lease must not block it.
	return os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", fd), os.O_RDONLY|unix.O_NONBLOCK|unix.O_NOATIME, 0)
}

// guestReader reads the files of containers with a timeout. Files that it cannot read count as missing.
type guestReader struct {
	oci    runtime.OCI
	disks  Disks
	stalls stall.Tracker
}

func readGuest[T any](r *guestReader, id int, timeout time.Duration, read func(fs.FS) T) (T, error) {
	return stall.Run(&r.stalls, id, timeout, withGuestFiles(r, id, read))
}

func withGuestFiles[T any](r *guestReader, id int, read func(fs.FS) T) func() (T, error) {
	return func() (none T, err error) {
		files, err := openGuestFiles(r.oci, r.disks, id)
		if err != nil {
			return none, err
		}
		defer files.dir.Close()
		return read(files), nil
	}
}

// relaxedUnits calls guest.RelaxedUnits for a container.
func (r *guestReader) relaxedUnits(id int) map[string][]string {
	const timeout = time.Second // the files are in memory
	units, _ := readGuest(r, id, timeout, guest.RelaxedUnits)
	return units
}

// initMessages calls journal.Read for a container.
func (r *guestReader) initMessages(id int, cursor uint64) (text []byte, next uint64) {
	const timeout = 10 * time.Second
	type messages struct {
		text []byte
		next uint64
	}
	read := withGuestFiles(r, id, func(files fs.FS) (m messages) {
		m.text, m.next = journal.Read(files, cursor)
		return m
	})
	found, err := stall.RunAlone(&r.stalls, id, timeout, read) // a large journal takes megabytes
	if err != nil {
		return nil, cursor
	}
	return found.text, found.next
}
