package runc

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// The host mounts the devpts instance of each container, for two reasons. The container's root cannot change the
// options of a file system that belongs to the host's user namespace. And only instances that were mounted in the
// initial mount namespace may use kernel.pty.reserve, so an instance that a container mounts cannot exhaust them.

// maxTerminals is the number of pseudo-terminals that a container can have in its /dev/pts.
const maxTerminals = 256

// ttyGroup is the gid of the group tty in a container.
const ttyGroup = 5

// terminalsDir returns the host's mount point of a container's /dev/pts.
func (r *Runc) terminalsDir(id int) string {
	return filepath.Join(r.cfg.State+"-pts", strconv.Itoa(id))
}

// mountTerminals mounts a new devpts instance on terminalsDir.
func (r *Runc) mountTerminals(s runtime.Spec) error {
	if err := r.unmountTerminals(s.ID); err != nil {
		return err
	}
	return r.MountTerminals(s, r.terminalsDir(s.ID))
}

// MountTerminals implements runtime.OCI.
func (*Runc) MountTerminals(s runtime.Spec, dir string) error {
	owner := int(s.UIDBase)
	options := fmt.Sprintf("newinstance,ptmxmode=0666,mode=0620,gid=%d,max=%d", owner+ttyGroup, maxTerminals)
	err := os.MkdirAll(dir, 0o711)
	if err == nil {
		err = unix.Mount("devpts", dir, "devpts", unix.MS_NOSUID|unix.MS_NOEXEC, options)
	}
	if err == nil {
		err = unix.Mount("", dir, "", unix.MS_PRIVATE, "")
	}
	if err == nil {
		err = os.Chown(dir, owner, owner)
	}
	if err == nil {
		err = os.Chown(dir+"/ptmx", owner, owner)
	}
	if err != nil {
		return fmt.Errorf("failed to mount /dev/pts of container %d: %w", s.ID, err)
	}
	return nil
}

// unmountTerminals removes terminalsDir (idempotent). A running container keeps its own mount of the instance.
func (r *Runc) unmountTerminals(id int) error {
	dir := r.terminalsDir(id)
	_ = unix.Unmount(dir, unix.MNT_DETACH) // if it stays mounted, Remove fails
	if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("failed to unmount /dev/pts of container %d: %w", id, err)
	}
	return nil
}
