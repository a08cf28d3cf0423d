package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/sys/mountinfo"

	"github.com/vzcluster/vzcluster/runtime/disk/loop"
)

// workDirs holds one directory for each operation, below Repositories.Dir.
const workDirs = "work"

// removeLeftovers removes the directories of an earlier agent. Only its first call does anything.
func (rs *Repositories) removeLeftovers() (err error) {
	rs.cleanOnce.Do(func() { err = rs.removeWorkDir(filepath.Join(rs.Dir, workDirs)) })
	return err
}

// WorkDir creates a temporary directory that the next agent deletes. Its function unmounts and deletes it earlier.
func (rs *Repositories) WorkDir() (dir string, remove func() error, err error) {
	dir, err = rs.newWorkDir()
	return dir, func() error { return rs.removeWorkDir(dir) }, err
}

// newWorkDir creates a directory that only root can enter. Its path has no symbolic links.
func (rs *Repositories) newWorkDir() (dir string, err error) {
	parent := filepath.Join(rs.Dir, workDirs)
	err = rs.removeLeftovers()
	if err == nil {
		err = os.MkdirAll(parent, 0o700)
	}
	if err == nil {
		parent, err = filepath.EvalSymlinks(parent)
	}
	if err == nil {
		dir, err = os.MkdirTemp(parent, "")
	}
	if err != nil {
		return "", fmt.Errorf("failed to create a temporary directory: %w", err)
	}
	return dir, nil
}

// removeWorkDir unmounts everything below a directory and deletes it (idempotent).
func (rs *Repositories) removeWorkDir(dir string) error {
	if err := unmountBelow(dir); err != nil {
		return err
	}
	if err := rs.Runtime.Disks.RemoveImages(dir); err != nil {
		return fmt.Errorf("failed to delete a temporary directory: %w", err)
	}
	return nil
}

func unmountBelow(dir string) error {
	dir, err := filepath.EvalSymlinks(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(dir))
	slices.SortFunc(mounts, func(a, b *mountinfo.Info) int { return len(b.Mountpoint) - len(a.Mountpoint) })
	for _, m := range mounts {
		err = errors.Join(err, loop.Unmount(m.Mountpoint))
	}
	return err
}
