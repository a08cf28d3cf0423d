package fstree

import (
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

// macOS runs only the client commands. It has neither O_PATH nor POSIX ACLs.

const dirFlags = unix.O_DIRECTORY

// openAt leaves a special file closed, because opening it has effects. Its entry has only a status.
func openAt(dir *os.File, path, name string) (*Entry, error) {
	e := &Entry{Name: name}
	if err := unix.Fstatat(fd(dir), path, &e.Stat_t, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return nil, pathError("stat", name, err)
	}
	if kind := e.Mode & unix.S_IFMT; kind != unix.S_IFREG && kind != unix.S_IFDIR && kind != unix.S_IFLNK {
		return e, nil
	}
	full := path // for readlink
	if dir != nil {
		full = filepath.Join(dir.Name(), path)
	}
	f, err := openFile(dir, path, full, unix.O_SYMLINK|unix.O_NONBLOCK)
	if err != nil {
		return nil, err
	}
	return newEntry(f, name)
}

func (e *Entry) reopen(int) (*os.File, error) {
	n, err := unix.FcntlInt(e.file.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, pathError("open", e.Name, err)
	}
	return os.NewFile(uintptr(n), e.file.Name()), nil
}

func (e *Entry) utimes(t []unix.Timespec) error {
	return unix.Futimes(fd(e.file), []unix.Timeval{unix.NsecToTimeval(t[0].Nano()), unix.NsecToTimeval(t[1].Nano())})
}

func (e *Entry) listxattr(b []byte) (int, error) {
	if e.file == nil {
		return 0, nil
	}
	return unix.Flistxattr(fd(e.file), b)
}

func (e *Entry) getxattr(x string, b []byte) (int, error) {
	if tarfile.IsACL(x) {
		return 0, unix.EOPNOTSUPP
	}
	return unix.Fgetxattr(fd(e.file), x, b)
}

func (e *Entry) readlink() (string, error)   { return os.Readlink(e.file.Name()) }
func (e *Entry) chown(uid, gid int) error    { return unix.Fchown(fd(e.file), uid, gid) }
func (e *Entry) chmod(mode uint32) error     { return unix.Fchmod(fd(e.file), mode) }
func (*Entry) setxattr(string, []byte) error { return unix.EOPNOTSUPP }
func (*Entry) removexattr(string) error      { return unix.EOPNOTSUPP }

func mknod(*os.File, string, uint32) error { return unix.EOPNOTSUPP }
