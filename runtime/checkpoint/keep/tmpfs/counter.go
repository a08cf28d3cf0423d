package tmpfs

import (
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// counterMargin is how far a round leaves the builder's inode counter behind the container's. A recent file that has
// no name yet can then still get its number.
const counterMargin = 1000

// Renumbered returns the mount points of init where a restore gives new files other inode numbers.
func Renumbered(init int) (points []string) {
	all, _ := proc.Mounts(init) // it may have exited
	for _, m := range all {
		if !runtime.IsNumberedTmpfs(m.FSType, m.Mountpoint) {
			continue
		}
		fd, err := cloneMount(m)
		if err != nil {
			continue // another mount covers it
		}
		if readCounter(fd) > runtime.MaxTmpfsInode {
			points = append(points, m.Mountpoint)
		}
		unix.Close(fd)
	}
	return points
}

// readCounter returns the inode number of a new, unnamed file in a tmpfs, or 0 if that is full or read-only.
func readCounter(dir int) uint64 {
	var parent, st unix.Stat_t
	if unix.Fstat(dir, &parent) != nil {
		return 0
	}
	_ = osthread.RunAsOwner(parent.Uid, func() error {
		// With the mode O_ACCMODE, inotify reports no write.
		fd, err := unix.Openat(dir, ".", unix.O_TMPFILE|unix.O_ACCMODE|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		return unix.Fstat(fd, &st)
	})
	return st.Ino
}

// advanceCounter lets the builder use up the numbers of deleted files. Otherwise one file that is created after the
// last round would move that work into the downtime. Counter must have been read before the walk.
func (p *pass) advanceCounter(fs *fileSystem, counter uint64) {
	if counter <= fs.counter+counterMargin || counter > runtime.MaxTmpfsInode {
		return
	}
	fs.counter = counter - counterMargin
	p.out.add(opAdvance, "", nil, int64(fs.counter))
}
