// Package atomicfile replaces files atomically: a reader sees the old content or the new content, never a part.
//
// The one rule for callers: use Write or WriteFile if the file must survive a power failure, and the NoSync functions
// where an fsync is too slow, such as during a migration's downtime or a container's start.
package atomicfile

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/google/renameio/v2"
)

// Write replaces path with a file of mode perm that write fills. It syncs the file and its directory.
// A crash can leave a temporary file in that directory; see IsTemp.
func Write(path string, perm os.FileMode, write func(io.Writer) error) error {
	dir := filepath.Dir(path)
	f, err := renameio.NewPendingFile(path, renameio.WithTempDir(dir), renameio.WithStaticPermissions(perm))
	if err != nil {
		return err
	}
	defer f.Cleanup()
	if err := write(f); err != nil {
		return err
	}
	if err := f.CloseAtomicallyReplace(); err != nil {
		return err
	}
	return Sync(dir) // renameio does not sync the directory
}

// Sync makes files, or the entries of directories, durable. It goes in order and stops at the first error.
func Sync(paths ...string) error {
	for _, path := range paths {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			return err
		}
	}
	return nil
}

// WriteFile is Write for content that is already in memory.
func WriteFile(path string, data []byte, perm os.FileMode) error {
	return Write(path, perm, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}

// IsTemp reports whether name is a temporary file that Write created for the file named target. Both are base names.
func IsTemp(name, target string) bool {
	digits, ok := strings.CutPrefix(name, "."+target)
	return ok && digits != "" && strings.Trim(digits, "0123456789") == ""
}

// WriteFileNoSync replaces path without an fsync, which renameio cannot do. The result survives a crash of the process
// but not of the host. The temporary file is path + ".new", so writes to one path must not run concurrently.
func WriteFileNoSync(path string, data []byte, perm os.FileMode) error {
	return WriteNoSync(path, perm, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}

// WriteNoSync is WriteFileNoSync for a file that write fills.
func WriteNoSync(path string, perm os.FileMode, write func(io.Writer) error) error {
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, perm)
	if err != nil {
		return err
	}
	if err := errors.Join(write(f), f.Close()); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// WriteInRootNoSync is WriteFileNoSync for a file in a container's root, which is untrusted. It writes through no
// existing file or link, and sets the owner and the exact mode before the file appears.
func WriteInRootNoSync(root *os.Root, name string, data []byte, mode os.FileMode, uid, gid int) error {
	temp := name + ".vzcluster-new"
	if err := root.RemoveAll(temp); err != nil {
		return err
	}
	f, err := root.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err == nil {
		err = f.Chown(uid, gid)
	}
	if err == nil {
		err = f.Chmod(mode)
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return errors.Join(err, root.Remove(temp))
	}
	return root.Rename(temp, name)
}
