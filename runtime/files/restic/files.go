package restic

import (
	"context"
	"encoding/json"
	"strings"
	"time"
)

// File holds what Backup compares to decide whether a regular file has changed since the parent snapshot.
type File struct {
	Path     string // relative; bytes that are not UTF-8 are replaced
	Inode    uint64
	Size     int64
	Modified time.Time `json:"mtime"`
	Changed  time.Time `json:"ctime"`
}

// Files calls each for the regular files of a snapshot.
func (r Repository) Files(ctx context.Context, id string, each func(File)) error {
	return r.run(ctx, call{args: []string{"ls", "--json", "--no-lock", "--", id}, line: func(line []byte) {
		var node struct {
			File
			Type string
		}
		if json.Unmarshal(line, &node) == nil && node.Type == "file" {
			node.Path = strings.TrimPrefix(node.Path, "/")
			each(node.File)
		}
	}})
}
