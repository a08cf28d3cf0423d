package atomicfile

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// SyncFS syncs the file system that contains dir. That is faster than a Sync of each of many small files.
func SyncFS(dir string) error {
	d, err := os.Open(dir)
	if err == nil {
		defer d.Close()
		err = unix.Syncfs(int(d.Fd()))
	}
	if err != nil {
		return fmt.Errorf("failed to sync a file system: %w", err)
	}
	return nil
}
