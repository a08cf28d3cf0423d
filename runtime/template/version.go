//go:build linux

package template

import (
	"errors"
	"os"

	"github.com/vzcluster/vzcluster/runtime/files/rootdir"
)

// versionMark returns the blocks that Import appends to an archive, after the end that tar reads. They name the
// version of the preparation. The digest covers them, and they reach every host and backup with the archive.
func versionMark() []byte {
	mark := make([]byte, markSize)
	// Two blocks of zeros come first, because an archive may end with only one. tar would take the text for a header.
	copy(mark[1024:], "vzcluster preparation 2\n")
	return mark
}

const markSize = 2048

// errUnmarked refuses an archive whose containers expect another tree than prepare makes.
var errUnmarked = errors.New("an unsupported earlier build of vzcluster has prepared the template; " +
	"build or import the template again, and create its containers from the new one")

// needsMark reports whether an unpacked tree boots systemd. Only such an archive gets the mark.
func needsMark(tree string, init []string) bool {
	root, err := os.OpenRoot(tree)
	if err != nil {
		return false // prepare reports this and the following errors
	}
	defer root.Close()
	// The template of imported containers has only a placeholder for the init, and its digest must not change.
	if hasOnly(root, "sbin") {
		return false
	}
	bootsSystemd := func(init []string) bool {
		p := preparer{Root: root, info: &Info{}}
		return p.config() == nil && p.init(init) == nil && p.info.Systemd
	}
	return bootsSystemd(init) || bootsSystemd(nil) // Fetch does not know the chosen init
}

// hasOnly reports whether root has no other entry than name. An archive may have millions, so it stops at the first.
func hasOnly(root *os.Root, name string) bool {
	for e, err := range rootdir.Entries(root, ".") {
		if err != nil || e.Name() != name {
			return false
		}
	}
	return true
}
