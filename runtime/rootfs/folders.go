package rootfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// mountFolders mounts folders of the host beside the root, with the container's ids, so that what its root writes is
// root's on the host's disk (idempotent). A file system that takes no idmapped mount, as NFS, is mounted as it is.
func (r *Roots) mountFolders(spec runtime.Spec) error {
	for i, f := range spec.Folders {
		to := runtime.FolderMount(r.path(spec.ID, "root"), i)
		if err := r.mountFolder(spec, f, to); err != nil {
			return fmt.Errorf("mount %s for container %d: %w", f.Source, spec.ID, err)
		}
	}
	return nil
}

func (r *Roots) mountFolder(spec runtime.Spec, f runtime.Folder, to string) error {
	if f.Moves() {
		return r.mountVolume(spec, f, to)
	}
	st, err := os.Stat(f.Source)
	if errors.Is(err, fs.ErrNotExist) {
		return runtime.Unable("this host has no folder " + f.Source)
	}
	if err != nil {
		return err
	}
	if !st.IsDir() {
		return runtime.Unable(f.Source + " is no folder")
	}
	if mounted, err := r.folderMounted(spec.ID, to); err != nil || mounted {
		return errors.Join(err, stillThat(to, f, st))
	}
	return r.bindFolder(spec, f, to)
}

// folderMounted creates the mount point of a folder and reports whether something is mounted on it.
func (r *Roots) folderMounted(id int, at string) (bool, error) {
	if err := makeDirs(r.path(id), dir{"folders", 0o711}, dir{filepath.Join("folders", filepath.Base(at)), 0o711}); err != nil {
		return false, err
	}
	return mountinfo.Mounted(at)
}

// bindFolder mounts the host directory f.Source with the container's ids.
func (r *Roots) bindFolder(spec runtime.Spec, f runtime.Folder, to string) error {
	ids, err := r.mapOf(spec)
	if err != nil {
		return err
	}
	attributes := uint64(unix.MOUNT_ATTR_NOSUID | unix.MOUNT_ATTR_NODEV)
	if f.ReadOnly {
		attributes |= unix.MOUNT_ATTR_RDONLY
	}
	err = bindMapped(f.Source, to, ids, attributes)
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EOPNOTSUPP) {
		r.log.Info("a folder's file system takes no idmapped mount: files keep the ids of the host", "container", spec.ID, "folder", f.Source)
		err = bindPlain(f.Source, to, attributes)
	}
	return err
}

// stillThat refuses a folder that is to take the place of another one when the container is started next: until then its memory
// relies on the other one, and must not go on, here or elsewhere, with this.
func stillThat(at string, f runtime.Folder, wanted fs.FileInfo) error {
	is, err := os.Stat(at)
	if err == nil && !os.SameFile(is, wanted) {
		return mountsChanged(f)
	}
	return err
}

func mountsChanged(f runtime.Folder) error {
	return runtime.Unable(fmt.Sprintf("its mounts were changed while it ran: %s takes the place of another folder at its next start; restart it first", f.Source))
}

// unmountFolders takes them away. What is still mounted must never be deleted with the container: an empty folder is all
// that is removed here.
func (r *Roots) unmountFolders(id int) error {
	top := r.path(id, "folders")
	entries, err := os.ReadDir(top)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, e := range entries {
		at := filepath.Join(top, e.Name())
		if err := errors.Join(r.storage.Unmount(at), unix.Rmdir(at)); err != nil {
			return fmt.Errorf("unmount a folder of the host from %s: %w", at, err)
		}
	}
	return unix.Rmdir(top)
}
