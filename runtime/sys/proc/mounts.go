package proc

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/confined"
)

// Mount is a mount in the mount namespace of a process.
type Mount struct {
	*mountinfo.Info
	pid int
}

const (
	maxMountTable = 4 << 20 // bytes of one mountinfo file: about 20,000 usual mounts
	mountCost     = 224     // bytes of a Mount without its line
)

// Mounts is MountsWithin a budget of its own.
func Mounts(pid int) ([]Mount, error) { return MountsWithin(budget.New(), pid) }

// MountsWithin returns the mounts of a process, and charges them to b. Those of a process in a chroot are incomplete,
// and relative to the chroot.
func MountsWithin(b *budget.Budget, pid int) (mounts []Mount, err error) {
	infos, err := readMountTable(b, pid)
	if err != nil {
		b.Note(err)
		return nil, fmt.Errorf("failed to read the mounts of process %s: %w", Guest(pid), err)
	}
	for _, info := range infos {
		mounts = append(mounts, Mount{info, pid})
	}
	return mounts, nil
}

func readMountTable(b *budget.Budget, pid int) ([]*mountinfo.Info, error) {
	if err := b.Spend("the mounts", 0); err != nil {
		return nil, err
	}
	text, err := appendHead(nil, Path(pid, "mountinfo"), maxMountTable+1)
	if err != nil {
		return nil, err
	}
	if len(text) > maxMountTable {
		return nil, budget.Exceeded("the mounts of one mount namespace", maxMountTable)
	}
	if err := b.Spend("the mounts", len(text)+mountCost*bytes.Count(text, []byte("\n"))); err != nil {
		return nil, err
	}

	infos, err := mountinfo.GetMountsFromReader(bytes.NewReader(text), nil)
	if errors.Is(err, bufio.ErrTooLong) {
		return nil, budget.Exceeded("the paths of one mount", bufio.MaxScanTokenSize)
	}
	return infos, err
}

// Device returns the device number in the kernel's internal encoding, which fdinfo and CRIU's images use.
func (m Mount) Device() uint64 { return uint64(m.Major)<<20 | uint64(m.Minor) }

// Served is the mount points of FUSE file systems. A lookup in one waits for its server, which may be frozen.
type Served []string

// ServedAmong takes the mounts of one namespace.
func ServedAmong(all []Mount) (s Served) {
	for _, m := range all {
		if strings.HasPrefix(m.FSType, "fuse") {
			s = append(s, strings.TrimSuffix(m.Mountpoint, "/")+"/")
		}
	}
	return s
}

// Covers reports whether an absolute path is one of the mount points, or lies below one.
func (s Served) Covers(name string) bool {
	return slices.ContainsFunc(s, func(point string) bool { return strings.HasPrefix(name+"/", point) })
}

// Open returns an O_PATH descriptor of the directory that is mounted.
func (m Mount) Open() (fd int, err error) { return m.open(unix.O_PATH | unix.O_DIRECTORY) }

// OpenPoint returns an O_PATH descriptor of the file or directory that is visible at the mount point.
func (m Mount) OpenPoint() (fd int, err error) { return m.open(unix.O_PATH) }

// OpenNamespace returns a descriptor of the mount namespace.
func (m Mount) OpenNamespace() (fd int, err error) {
	return unix.Open(Path(m.pid, "ns/mnt"), unix.O_RDONLY|unix.O_CLOEXEC, 0)
}

func (m Mount) open(flags uint64) (fd int, err error) {
	root, err := unix.Open(Path(m.pid, "root"), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err == nil {
		defer unix.Close(root)
		fd, err = OpenAt(root, m.Mountpoint, flags, unix.RESOLVE_IN_ROOT)
	}
	if err != nil {
		return -1, fmt.Errorf("failed to open mount %s of process %s: %w", m.Mountpoint, Guest(m.pid), err)
	}
	return fd, nil
}

// OpenAt is openat2 for a directory that a container controls. It follows no symbolic link.
func OpenAt(dir int, name string, flags, resolve uint64) (int, error) {
	return confined.Open(dir, name, unix.OpenHow{Flags: flags, Resolve: resolve | unix.RESOLVE_NO_SYMLINKS})
}

// DirEntry is a directory entry with its inode number, which package os does not return.
type DirEntry struct {
	Inode uint64
	Kind  byte
	Name  string
}

// DirEntries yields the entries of an open directory except "." and "..".
func DirEntries(dir int, buffer []byte) iter.Seq[DirEntry] {
	const lengthAt, kindAt, nameAt = 16, 18, 19 // offsets in struct linux_dirent64
	return func(yield func(DirEntry) bool) {
		for {
			n, err := unix.Getdents(dir, buffer)
			if err != nil || n == 0 {
				return
			}
			for b := buffer[:n]; len(b) > 0; b = b[binary.NativeEndian.Uint16(b[lengthAt:]):] {
				name, _, _ := bytes.Cut(b[nameAt:], []byte{0})
				e := DirEntry{binary.NativeEndian.Uint64(b), b[kindAt], string(name)}
				if e.Name != "." && e.Name != ".." && !yield(e) {
					return
				}
			}
		}
	}
}
