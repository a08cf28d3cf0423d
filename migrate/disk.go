package migrate

import (
	"io"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
)

// FileSystem holds journals and checkpoints. Data survives a power loss only after a Sync of its
// file, and a new name only after a Sync of its directory.
type FileSystem interface {
	// Boot returns the kernel's boot ID, or "" if it is unknown.
	Boot() string
	// Open opens a file or directory like os.OpenFile.
	Open(name string, flag int, perm fs.FileMode) (File, error)
	Rename(from, to string) error
	MkdirAll(name string, perm fs.FileMode) error
	RemoveAll(name string) error
}

// File is an open file or directory.
type File interface {
	fs.ReadDirFile
	io.Writer
	Sync() error
	// SyncAll syncs the whole file system that contains the file.
	SyncAll() error
}

// LocalDisk implements FileSystem with this host's file system.
type LocalDisk struct{}

// Boot implements FileSystem.
func (LocalDisk) Boot() string {
	return kernel.BootID()
}

// Open implements FileSystem.
func (LocalDisk) Open(name string, flag int, perm fs.FileMode) (File, error) {
	f, err := os.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return localFile{f}, nil
}

// Rename implements FileSystem.
func (LocalDisk) Rename(from, to string) error { return os.Rename(from, to) }

// MkdirAll implements FileSystem.
func (LocalDisk) MkdirAll(name string, perm fs.FileMode) error { return os.MkdirAll(name, perm) }

// RemoveAll implements FileSystem.
func (LocalDisk) RemoveAll(name string) error { return os.RemoveAll(name) }

type localFile struct{ *os.File }

func (f localFile) SyncAll() error { return os.NewSyscallError("syncfs", unix.Syncfs(int(f.Fd()))) }

// readFile reads a whole small file.
func readFile(d FileSystem, name string) ([]byte, error) {
	f, err := d.Open(name, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(f)
}
