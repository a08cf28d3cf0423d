// Package fstab reads the lines of a guest's /etc/fstab, on hosts and on clients of any system.
//
// The one rule for callers: an entry comes from a guest, so never mount it.
package fstab

import (
	"path"
	"slices"
	"strings"
)

// File is the table of file systems, relative to the root.
const File = "etc/fstab"

// Entry is one line of File.
type Entry struct {
	Source, Path, Type string
	Options            []string
}

// ParseLine returns false for a comment and for an incomplete line.
func ParseLine(line string) (Entry, bool) {
	f := strings.Fields(line)
	if len(f) < 3 || strings.HasPrefix(f[0], "#") {
		return Entry{}, false
	}
	e := Entry{Source: f[0], Path: path.Clean(strings.ReplaceAll(f[1], `\040`, " ")), Type: f[2]}
	if len(f) > 3 {
		e.Options = strings.Split(f[3], ",")
	}
	return e, true
}

// NeedsHost reports whether only a host can mount the entry: it is swap, on a disk, or in the network.
func (e Entry) NeedsHost() bool {
	inContainer := []string{"none", "bind", "tmpfs", "ramfs", "proc", "sysfs", "devpts", "mqueue", "overlay", "fuse"}
	kind, _, _ := strings.Cut(e.Type, ".") // as in fuse.sshfs
	isBind := slices.Contains(e.Options, "bind") || slices.Contains(e.Options, "rbind")
	return !isBind && !slices.Contains(inContainer, kind)
}
