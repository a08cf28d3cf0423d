package memory

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// unfilledName is a file in the images directory that exists until post-copy has fetched all memory.
const unfilledName = "unfilled"

// markFilled records that the memory is complete.
func markFilled(dir *os.Root) error {
	if err := dir.Remove(unfilledName); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("failed to record that the memory is complete: %w", err)
	}
	return nil
}

// Complete reports whether a copy that was restored from images has all of its memory. It returns true if the directory
// no longer exists.
func Complete(images string) (bool, error) {
	_, err := os.Lstat(filepath.Join(images, unfilledName))
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	return false, err
}
