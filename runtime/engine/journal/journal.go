// Package journal reads the messages of systemd's PID 1 from the journal files of a container. It needs no process in
// the container, so it also works for one that sleeps or has stopped. It trusts nothing in the files, and its work is
// bounded.
//
// The one rule for callers: pass a file system that opens only directories and regular files, and follows no link out.
package journal

import (
	"cmp"
	"encoding/hex"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
)

// Bounds of one call of Read.
const (
	maxMachines = 16  // directories; a clone also has those of its ancestors
	maxFiles    = 512 // of one directory
	maxReads    = 1 << 19
)

// message is a line of the log, with its monotonic time in microseconds.
type message struct {
	time uint64
	line string
}

// search collects messages, the newest first.
type search struct {
	boot         []byte
	after        uint64
	found        []message
	reads, bytes int // so far
}

func (s *search) exhausted() bool { return s.reads >= maxReads || s.bytes >= runtime.MaxBootLog }

// Read returns the messages of the container's last boot that follow a cursor, and the next cursor. The first cursor
// is 0. The lines have the format of /dev/kmsg. Read returns about the last runtime.MaxBootLog bytes, and skips what is
// missing or damaged.
func Read(root fs.FS, cursor uint64) (text []byte, next uint64) {
	s := &search{boot: bootID(root), after: cursor}
	if s.boot == nil {
		return nil, cursor
	}

	// journald moves messages from /run to /var, and renames a full file. This order finds them even then.
	for _, top := range []string{"run/log/journal", "var/log/journal"} {
		for _, dir := range list(root, top, maxMachines) {
			s.readFile(root, path.Join(dir, "system.journal"))
			for _, name := range slices.Backward(list(root, dir, maxFiles)) {
				if strings.HasPrefix(path.Base(name), "system@") {
					s.readFile(root, name)
				}
			}
		}
	}

	slices.Reverse(s.found)
	slices.SortStableFunc(s.found, func(a, b message) int { return cmp.Compare(a.time, b.time) })
	for _, m := range slices.Compact(s.found) {
		text = append(text, m.line...)
		cursor = m.time
	}
	return text, cursor
}

// bootID returns the ID of the last boot, or nil.
func bootID(root fs.FS) []byte {
	f, err := root.Open(runtime.BootIDFile)
	if err != nil {
		return nil
	}
	defer f.Close()
	text, _ := io.ReadAll(io.LimitReader(f, 36)) // the length is checked below
	id, err := hex.DecodeString(strings.ReplaceAll(string(text), "-", ""))
	if err != nil || len(id) != idSize {
		return nil
	}
	return id
}

// list returns the sorted paths of at most limit entries of a directory.
func list(root fs.FS, name string, limit int) (names []string) {
	f, err := root.Open(name)
	if err != nil {
		return nil
	}
	defer f.Close()
	if dir, ok := f.(fs.ReadDirFile); ok {
		entries, _ := dir.ReadDir(limit) // the entries before an error still count
		for _, e := range entries {
			names = append(names, path.Join(name, e.Name()))
		}
	}
	slices.Sort(names)
	return names
}

func (s *search) readFile(root fs.FS, name string) {
	f, err := root.Open(name)
	if err != nil {
		return
	}
	defer f.Close()
	if r, ok := f.(io.ReaderAt); ok {
		(&file{search: s, r: r}).collect()
	}
}
