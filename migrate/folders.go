package migrate

import (
	"errors"
	"fmt"
	"os"
)

// writeShared has all that the container wrote to storage of both hosts on that storage. The copy on the target must see it, and
// nothing of it may be written later, over what that copy has written.
func (m *move) writeShared() error {
	for _, f := range m.spec.Folders {
		if !f.Shared || f.ReadOnly {
			continue
		}
		if err := writeOut(m.Disk, f.Source); err != nil {
			return fmt.Errorf("write out the shared folder %s: %w", f.Source, err)
		}
	}
	return nil
}

// writeOut puts everything on disk that was written to the file system of a folder.
func writeOut(disk Disk, folder string) error {
	d, err := disk.Open(folder, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	return errors.Join(d.SyncAll(), d.Close())
}
