package engine

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/openfiles"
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

// ChangedFiles returns the paths of the files in volumes and host directories that the processes of a checkpoint had
// open and that have changed since. The container must be frozen or not running.
func (c *Checkpointer) ChangedFiles(ctx context.Context, s runtime.Spec, images string) ([]string, error) {
	var versions map[string]openfiles.Version
	b, err := os.ReadFile(filepath.Join(images, openFilesImage))
	if err == nil {
		err = json.Unmarshal(b, &versions)
	}
	if err != nil {
		return nil, fmt.Errorf("failed to read the open files of a checkpoint: %w", err)
	}
	if len(versions) == 0 {
		return nil, nil
	}
	root, err := c.rootFS.mount(ctx, s)
	if err != nil {
		return nil, err
	}
	return openfiles.Changed(versions, mountsOf(s, root))
}
