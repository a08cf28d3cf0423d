// Package guest decides which files a container needs at a boot, so that it knows its names, its network managers leave
// the interfaces of the host alone, its services can migrate, and cloud-init finds its user data. It only reads the
// container's root, and trusts nothing in it.
//
// The one rule for callers: write the files after /run was emptied and before init starts.
package guest

import (
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
)

// File is a file to write in a container.
type File struct {
	Name    string // relative to the root
	Content string
	// Mode is that of a file that the container's root owns. 0 stands for a change to an existing file of the
	// container, which keeps its owner and mode.
	Mode fs.FileMode
}

// header starts the files that the container does not own. All their formats have this comment syntax.
const header = "# Written by vzcluster at each start.\n"

// Bounds of what is read from a container.
const (
	maxFileSize = 1 << 20 // bytes
	maxFiles    = 256     // of one network manager; also the number of its patterns
	maxBytes    = 4 << 20 // of the files of one network manager
	maxEntries  = 4096    // of one directory
	maxName     = 255     // bytes of a name or pattern, without its directory
)

func exists(root fs.FS, name string) bool {
	_, err := fs.Stat(root, name)
	return err == nil
}

// read returns the content of a small regular file. It checks the type first, because opening a FIFO would block.
func read(root fs.FS, name string) (content string, ok bool) {
	if info, err := fs.Stat(root, name); err != nil || !info.Mode().IsRegular() || info.Size() > maxFileSize {
		return "", false
	}
	f, err := root.Open(name)
	if err != nil {
		return "", false
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, maxFileSize))
	return string(b), err == nil
}

// glob returns at most maxFiles sorted names that match a pattern, and none if the pattern is invalid. Only the last
// element can have wildcards: with links, those in directories could match without bounds.
func glob(root fs.FS, pattern string) (names []string) {
	dir := path.Dir(pattern)
	base := path.Base(pattern)
	if len(base) > maxName || len(dir) > 4*maxName {
		return nil
	}
	if !strings.ContainsAny(base, `*?[\`) {
		return []string{pattern}
	}
	for _, e := range readDir(root, dir) {
		if ok, _ := path.Match(base, e.Name()); ok {
			names = append(names, path.Join(dir, e.Name()))
		}
	}
	slices.Sort(names)
	return names[:min(len(names), maxFiles)]
}

// readDir returns at most maxEntries entries. Like read, it checks the type first.
func readDir(root fs.FS, name string) (entries []fs.DirEntry) {
	if info, err := fs.Stat(root, name); err != nil || !info.IsDir() {
		return nil
	}
	f, err := root.Open(name)
	if err != nil {
		return nil
	}
	defer f.Close()
	if dir, ok := f.(fs.ReadDirFile); ok {
		entries, _ = dir.ReadDir(maxEntries) // the entries before an error still count
	}
	return entries
}
