package engine

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/vzcluster/vzcluster/runtime"
)

// dataDir is the directory that contains one directory per container.
type dataDir string

func (d dataDir) container(id int) string { return filepath.Join(string(d), strconv.Itoa(id)) }
func (d dataDir) root(id int) string      { return filepath.Join(d.container(id), "root") }
func (d dataDir) saved(id int) string     { return filepath.Join(d.container(id), savedDir) }

// list returns the CTIDs that have a directory.
func (d dataDir) list() ([]int, error) {
	entries, err := os.ReadDir(string(d))
	if err != nil {
		return nil, fmt.Errorf("failed to list the containers of this host: %w", err)
	}
	var ids []int
	for _, entry := range entries {
		if id, err := strconv.Atoi(entry.Name()); err == nil {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// The saved directory holds the snapshots and the suspended memory of a container, and migrates with it. The caller
// manages the snapshots.
const (
	savedDir  = runtime.SavedDir
	memory    = "memory"     // complete, on disk, and nothing has run since
	memoryNew = "memory.new" // being written
	memoryOld = "memory.old" // restored, and may have run since: never restore it again
)

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
