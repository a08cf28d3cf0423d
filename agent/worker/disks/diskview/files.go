package diskview

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/files/fstree"
)

// File is the version of a regular file. Two versions with equal fields have the same contents.
type File struct {
	Path              string // relative to the view, such as "layer/upper/etc/hosts"
	Inode             uint64
	Size              int64
	Modified, Changed time.Time // mtime and ctime
}

// Files is a set of versions. It stores hashes, to save memory.
type Files map[[16]byte]struct{}

// maxFiles bounds the memory of a set. Further files only take time, because they are copied.
const maxFiles = 200_000

// Add adds a version, unless the set is full. It fills the second half of the set only with large files.
func (s Files) Add(f File) {
	const large = 1 << 20
	worthwhile := f.Size >= large || len(s) < maxFiles/2
	if worthwhile && len(s) < maxFiles {
		s[f.hash()] = struct{}{}
	}
}

func (s Files) has(name string, st *unix.Stat_t) bool {
	if fstree.MostlyHoles(st) { // a backup moves its contents within the copy
		return false
	}
	_, found := s[File{name, st.Ino, st.Size, time.Unix(st.Mtim.Unix()), time.Unix(st.Ctim.Unix())}.hash()]
	return found
}

func (f File) hash() [16]byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 256), f.Inode)
	for _, n := range []int64{
		f.Size, f.Modified.Unix(), int64(f.Modified.Nanosecond()), f.Changed.Unix(), int64(f.Changed.Nanosecond()),
	} {
		b = binary.BigEndian.AppendUint64(b, uint64(n))
	}
	sum := sha256.Sum256(append(b, f.Path...))
	return [16]byte(sum[:])
}

// file is a regular file during a walk.
type file struct {
	dir        *os.File
	name, path string
	stat       unix.Stat_t
}

func (f *file) open() (*os.File, error) { return openAt(f.dir, f.name, 0) }

func (f *file) changedSince(t time.Time) bool { return !time.Unix(f.stat.Ctim.Unix()).Before(t) }

// renewCtime sets the ctime to now, by setting the other times to the values that they have.
func (f *file) renewCtime() error {
	err := unix.UtimesNanoAt(int(f.dir.Fd()), f.name, []unix.Timespec{f.stat.Atim, f.stat.Mtim},
		unix.AT_SYMLINK_NOFOLLOW)
	if err == nil {
		err = unix.Fstatat(int(f.dir.Fd()), f.name, &f.stat, unix.AT_SYMLINK_NOFOLLOW)
	}
	if err != nil {
		return &os.PathError{Op: "utimensat", Path: f.path, Err: err}
	}
	return nil
}

// openAt follows no link and does not block, because a container may replace the entry at any time.
func openAt(dir *os.File, name string, flags int) (*os.File, error) {
	fd, err := unix.Openat(int(dir.Fd()), name, flags|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_NOATIME|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(fd), name), nil
}

// maxPath is PATH_MAX. No program that takes paths can read a deeper file, and the limit bounds the recursion.
const maxPath = 4096

// walk calls visit for the regular files below the directory name of parent, whose path is at. With live set, it
// ignores errors, because the files may change.
func walk(parent *os.File, name, at string, live bool, visit func(file) error) error {
	at = path.Join(at, name)
	if len(at) > maxPath {
		return &os.PathError{Op: "open", Path: at[:200] + "...", Err: unix.ENAMETOOLONG}
	}
	dir, err := openAt(parent, name, unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer dir.Close()
	for {
		names, err := dir.Readdirnames(16) // each level of a deep tree keeps them
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		for _, name := range names {
			f := file{dir: dir, name: name, path: at + "/" + name}
			err := unix.Fstatat(int(dir.Fd()), name, &f.stat, unix.AT_SYMLINK_NOFOLLOW)
			switch kind := f.stat.Mode & unix.S_IFMT; {
			case err != nil:
				err = &os.PathError{Op: "stat", Path: f.path, Err: err}
			case kind == unix.S_IFDIR:
				err = walk(dir, name, at, live, visit)
			case kind == unix.S_IFREG:
				err = visit(f)
			}
			if err != nil && !live {
				return err
			}
		}
	}
}
