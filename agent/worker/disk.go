package worker

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"

	"github.com/vzcluster/vzcluster/runtime"
)

// SnapshotMemory is the subdirectory of a snapshot that holds its memory.
const SnapshotMemory = "memory"

// SnapshotDir returns the directory of a container's snapshot.
func SnapshotDir(s Snapshots, id int, name string) string {
	return filepath.Join(s.SavedDir(id), runtime.SnapshotsDir, name)
}

// DiskUsage returns the disk space that a directory tree occupies, in bytes.
func DiskUsage(dir string) (n int64, err error) {
	err = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err == nil {
			n += info.Sys().(*syscall.Stat_t).Blocks * 512
		}
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("failed to measure disk usage: %w", err)
	}
	return n, nil
}

// DiskUsageOrZero is like DiskUsage, but returns 0 on any error, such as a missing directory.
func DiskUsageOrZero(dir string) int64 {
	n, err := DiskUsage(dir)
	if err != nil {
		return 0
	}
	return n
}
