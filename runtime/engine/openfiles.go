package engine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/openfiles"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// openFilesImage is the file of a checkpoint that holds the versions of its open files in volumes and host directories.
var openFilesImage = checkpoint.File[map[string]openfiles.Version]{
	Name:     "vz-open-files.img",
	Limit:    1 << 30,
	Required: true,
	Encoding: checkpoint.JSON[map[string]openfiles.Version](),
}

func mountsOf(s runtime.Spec, root string) openfiles.Mounts {
	mounts := openfiles.Mounts{}
	for _, f := range s.Mounts {
		mounts[f.Path] = runtime.MountPoint(root, f)
	}
	return mounts
}

func (c *Checkpointer) writeOpenFiles(s runtime.Spec, root, images string) error {
	pids, err := c.cgroups.PIDs(s.ID)
	if err != nil {
		return err
	}
	versions, err := openfiles.Record(pids, mountsOf(s, root))
	if err != nil {
		return fmt.Errorf("failed to record the open files in volumes: %w", err)
	}
	return openFilesImage.Write(images, versions)
}

// allowHostWrites lets a checkpoint be restored although open files in host directories have changed. It is for one
// that is restored at once. Nothing can stop the writers of those files, and a running process sees such changes too.
func allowHostWrites(s runtime.Spec, images string) error {
	versions, err := openFilesImage.Read(images)
	if err != nil {
		return err
	}
	mounts := mountsOf(s, "")
	isOnHost := func(path string) bool {
		at := mounts.Above(path)
		i := slices.IndexFunc(s.Mounts, func(m runtime.DirMount) bool { return m.Path == at })
		return i >= 0 && !s.Mounts[i].IsLocalVolume()
	}
	recorded := len(versions)
	maps.DeleteFunc(versions, func(path string, _ openfiles.Version) bool { return isOnHost(path) })
	if len(versions) == recorded {
		return nil
	}
	if err := errors.Join(openFilesImage.Write(images, versions), openfiles.ForgetSizes(images, isOnHost)); err != nil {
		return err
	}
	return atomicfile.SyncFS(images)
}

// CheckOpenFiles returns a runtime.ChangedFilesError if the processes of a checkpoint have files open in volumes or
// host directories that have changed since. The result holds only while no process writes to them.
func (c *Checkpointer) CheckOpenFiles(ctx context.Context, s runtime.Spec, images string) error {
	versions, err := openFilesImage.Read(images)
	if err != nil {
		return fmt.Errorf("failed to read the open files of a checkpoint: %w", err)
	}
	if len(versions) == 0 {
		return nil
	}
	root, err := c.rootFS.mount(ctx, s)
	if err != nil {
		return err
	}
	changed, err := openfiles.Changed(versions, mountsOf(s, root))
	if len(changed) > 0 {
		return runtime.ChangedFilesError(changed)
	}
	return err
}
