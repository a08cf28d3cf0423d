package engine

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/vzcluster/vzcluster/runtime"
)

// Snapshots locates and creates the directory for a container's snapshots and suspended memory.
type Snapshots struct {
	dir   dataDir
	roots runtime.Roots
}

// SavedDir returns the directory for a container's snapshots and suspended memory. It may not exist.
func (s *Snapshots) SavedDir(id int) string {
	return s.dir.saved(id)
}

// CreateSavedDir creates that directory (idempotent) and returns it.
func (s *Snapshots) CreateSavedDir(id int) (string, error) {
	if err := s.roots.Create(id); err != nil {
		return "", err
	}
	dir := s.dir.saved(id)
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", fmt.Errorf("failed to create the snapshot directory of container %d: %w", id, err)
	}
	return dir, nil
}
