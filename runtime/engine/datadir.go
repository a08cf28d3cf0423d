package engine

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
)

// dataDir is the directory that contains one directory per container.
type dataDir string

func (d dataDir) container(id int) string { return filepath.Join(string(d), strconv.Itoa(id)) }
func (d dataDir) saved(id int) string     { return filepath.Join(d.container(id), savedDir) }

// list returns the CTIDs that have a directory.
func (d dataDir) list() ([]int, error) {
	entries, err := os.ReadDir(string(d))
	if err != nil {
		return nil, fmt.Errorf("list the containers of this host: %w", err)
	}
	var ids []int
	for _, entry := range entries {
		if id, err := strconv.Atoi(entry.Name()); err == nil {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// What is kept beside a container's layer lies in one folder, which moves with it: the memory of a suspended one, and
// its snapshots, which are the caller's.
const (
	savedDir  = "saved"
	memory    = "memory"     // complete, on disk, and nothing has run since
	memoryNew = "memory.new" // being written
	memoryOld = "memory.old" // what was made of it may have run: it is of no use any more
)

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
