// Package rootdir lists directories that a container or an archive controls. Unlike fs.ReadDir and fs.Glob, it does not
// block on a FIFO in place of a directory, and its memory does not grow with the directory.
//
// The one rule for callers: handle each entry in the loop instead of collecting them.
package rootdir

import (
	"io"
	"io/fs"
	"iter"
	"os"
	"syscall"
)

const batch = 256 // entries that are read at once

// Entries yields the entries of a directory in no particular order. The caller may remove them meanwhile. An error
// ends the sequence; it is syscall.ENOTDIR if dir is another kind of file.
func Entries(root *os.Root, dir string) iter.Seq2[fs.DirEntry, error] {
	return func(yield func(fs.DirEntry, error) bool) {
		f, err := root.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NONBLOCK, 0)
		if err != nil {
			yield(nil, err)
			return
		}
		defer f.Close()
		for err == nil {
			var entries []fs.DirEntry
			entries, err = f.ReadDir(batch)
			for _, e := range entries {
				if !yield(e, nil) {
					return
				}
			}
		}
		if err != io.EOF {
			yield(nil, err)
		}
	}
}
