package worker

import (
	"fmt"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
)

// SnapshotMemory is the subdirectory of a snapshot that holds its memory.
const SnapshotMemory = "memory"

// SnapshotDir returns the directory of a container's snapshot.
func SnapshotDir(s Snapshots, id int, name string) string {
	return filepath.Join(s.SavedDir(id), runtime.SnapshotsDir, name)
}

// DiskUsage returns the disk space that a directory tree occupies, in bytes. A block that its files share counts once.
// The files must not be in use.
func DiskUsage(dir string) (int64, error) {
	n, err := blockcopy.OccupiedAtRest(dir)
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
