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

// Saved is the folder of what is kept beside a container's layer; it may not exist.
func (s *Snapshots) Saved(id int) string {
	return s.dir.saved(id)
}

// MakeSaved makes that folder.
func (s *Snapshots) MakeSaved(id int) (string, error) {
	if err := s.roots.Create(id); err != nil {
		return "", err
	}
	dir := s.dir.saved(id)
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", fmt.Errorf("make the folder for what container %d keeps: %w", id, err)
	}
	return dir, nil
}
