package migrate

import (
	"errors"
	"fmt"
	"os"
)

// syncShared flushes the container's writes to shared storage. The target's copy must see them, and a late write-back
// must not overwrite what that copy writes.
func (m *outgoing) syncShared() error {
	for _, f := range m.spec.Mounts {
		if !f.Shared || f.ReadOnly {
			continue
		}
		if err := syncFS(m.Disk, f.Source); err != nil {
			return fmt.Errorf("failed to sync the shared directory %s: %w", f.Source, err)
		}
	}
	return nil
}

// syncFS syncs the file system that contains dir.
func syncFS(disk FileSystem, dir string) error {
	d, err := disk.Open(dir, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	return errors.Join(d.SyncAll(), d.Close())
}
