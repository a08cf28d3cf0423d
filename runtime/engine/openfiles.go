package engine

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/openfiles"
)

// openFilesImage is the file of a checkpoint that holds the versions of its open files in volumes and host directories.
const openFilesImage = "vz-open-files.img"

func mountsOf(s runtime.Spec, root string) openfiles.Mounts {
	mounts := openfiles.Mounts{}
	for i, f := range s.Mounts {
		mounts[f.Path] = runtime.MountPoint(root, i)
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
	b, err := json.Marshal(versions)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(images, openFilesImage), b, 0o600)
}

// CheckOpenFiles returns a runtime.ChangedFilesError if the processes of a checkpoint have files open in volumes or
// host directories that have changed since. The result holds only while no process writes to them.
func (c *Checkpointer) CheckOpenFiles(ctx context.Context, s runtime.Spec, images string) error {
	var versions map[string]openfiles.Version
	b, err := os.ReadFile(filepath.Join(images, openFilesImage))
	if err == nil {
		err = json.Unmarshal(b, &versions)
	}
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
