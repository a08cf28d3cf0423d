package origin

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/disks/diskview"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
)

// Root is a read-only copy of a container's root, without its mounts and the data of nested containers.
type Root struct {
	Path  string
	Layer string       // the top of the private layer's file system
	Close func() error // unmounts and deletes the copy
	// Unflushed says that the container wrote too fast, so that the copy is what a power failure would have left.
	Unflushed bool
}

// OpenRoot copies the root of a container, which may run, as it is at one instant. With the name of a snapshot, it
// copies that one, and c must have the snapshot's template.
func (sv *Service) OpenRoot(ctx context.Context, c *cluster.Container, snapshot string) (Root, error) {
	template, err := sv.OpenTemplate(ctx, c)
	if err != nil {
		return Root{}, err
	}
	dir, remove, err := sv.WorkDir()
	if err != nil {
		return Root{}, err
	}
	// The longer name is unmounted first.
	root := Root{Path: filepath.Join(dir, "overlay"), Layer: filepath.Join(dir, diskview.LayerDir), Close: remove}
	if snapshot == "" {
		root.Unflushed, err = sv.mountCurrent(ctx, c, dir)
	} else {
		err = sv.mountSnapshot(ctx, worker.SnapshotDir(sv.Snapshots, c.ID, snapshot), dir)
	}
	if err == nil {
		err = root.mountOverlay(template)
	}
	if err != nil {
		return Root{}, errors.Join(err, remove())
	}
	return root, nil
}

// OpenTemplate returns the read-only root directory of a container's template.
func (sv *Service) OpenTemplate(ctx context.Context, c *cluster.Container) (string, error) {
	if err := sv.Templates.Ensure(ctx, c.Digest); err != nil {
		return "", err
	}
	return sv.TemplateRoot(c.Digest)
}

const inert = unix.MS_NODEV | unix.MS_NOSUID | unix.MS_NOEXEC

// mountCurrent mounts a writable copy of a container's layer in dir.
func (sv *Service) mountCurrent(ctx context.Context, c *cluster.Container, dir string) (unflushed bool, _ error) {
	spec, err := sv.Spec(c)
	if err != nil {
		return false, err
	}
	ctx, unlock, err := sv.Locks.Share(ctx, c, lock.Disks, "a copy of the private layer")
	if err != nil {
		return false, err
	}
	defer unlock()
	if err := sv.Guard.Prepare(ctx, c, ownership.Layer); err != nil {
		return false, err
	}
	capturer := &diskview.Capturer{Disks: sv.Disks, Images: sv.Images, Freezer: sv.Checkpointer}
	view, err := capturer.Take(ctx, diskview.Request{Spec: spec, Dir: dir, KeepTimes: true})
	if err != nil && ctx.Err() != nil {
		return false, api.Errorf(api.CodeConflict, "try again",
			"%s was started, stopped or migrated while its files were read", c.Ref())
	}
	if err != nil {
		return false, err
	}
	err = unix.Mount("", filepath.Join(dir, diskview.LayerDir), "", unix.MS_REMOUNT|unix.MS_BIND|inert, "")
	return !view.Flushed, os.NewSyscallError("remount", err)
}

// mountSnapshot mounts a writable copy of the layer of the snapshot in saved.
func (sv *Service) mountSnapshot(ctx context.Context, saved, dir string) error {
	image := entry.Layer(dir)
	if err := sv.Layers.CopyImage(ctx, entry.Layer(saved), image, runtime.LocalPool); err != nil {
		return err
	}
	at := filepath.Join(dir, diskview.LayerDir)
	if err := os.Mkdir(at, 0o700); err != nil {
		return err
	}
	return sv.Images.Mount(image, at, 0, runtime.Space{})
}

// mountOverlay mounts the layer as an upper one, because only that has an index. If a container changes a file of the
// template that has several names, the other names find the new contents through the index.
func (r Root) mountOverlay(template string) error {
	upper := filepath.Join(r.Layer, "upper")
	work := filepath.Join(r.Layer, "work")
	if err := errors.Join(os.Mkdir(r.Path, 0o700), os.MkdirAll(upper, 0o755), os.MkdirAll(work, 0o700)); err != nil {
		return err
	}
	escape := strings.NewReplacer(`\`, `\\`, `:`, `\:`, `,`, `\,`).Replace
	options := fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s,redirect_dir=on,metacopy=off,xino=on",
		escape(template), escape(upper), escape(work))
	err := unix.Mount("overlay", r.Path, "overlay", unix.MS_RDONLY|inert, options+",index=on,nfs_export=on")
	if errors.Is(err, unix.ESTALE) { // the template has other inode numbers now, so the next boot drops the index too
		err = unix.Mount("overlay", r.Path, "overlay", unix.MS_RDONLY|inert, options+",index=off,nfs_export=off")
	}
	if err != nil {
		return fmt.Errorf("failed to mount a copy of the root with overlayfs: %w", err)
	}
	return nil
}
