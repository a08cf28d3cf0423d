//go:build linux

package template

import (
	"os"
	"path"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime/template/legacy"
)

// versionMark returns the blocks that Import appends to an archive, after the end that tar reads. They select
// version 2 of the preparation. The digest covers them, and they reach every host and backup with the archive. An
// archive without them gets version 1.
func versionMark() []byte {
	mark := make([]byte, markSize)
	// Two blocks of zeros come first, because an archive may end with only one. tar would take the text for a header.
	copy(mark[1024:], "vzcluster preparation 2\n")
	return mark
}

const markSize = 2048

// needsMark reports whether the versions differ for an unpacked tree. They do only if it boots systemd.
func needsMark(tree string, init []string) bool {
	root, err := os.OpenRoot(tree)
	if err != nil {
		return false // prepare reports this and the following errors
	}
	defer root.Close()
	bootsSystemd := func(init []string) bool {
		p := preparer{Root: root, info: &Info{}}
		return p.config() == nil && p.init(init) == nil && p.info.Systemd
	}
	return bootsSystemd(init) || bootsSystemd(nil) // Fetch does not know the chosen init
}

// legacyFiles adds the files of version 1. Its steps record nothing, because a container's boot undoes them.
func (p preparer) legacyFiles() error {
	for _, f := range legacy.Files() {
		if err := p.put(f.Name, f.Content); err != nil {
			return err
		}
	}
	return nil
}

// legacyMasks masks the units of version 1.
func (p preparer) legacyMasks() error {
	for _, group := range legacy.Masks() {
		for _, unit := range group.Units {
			hasUnit := func(dir string) bool { return p.exists(dir + "/systemd/system/" + unit) }
			if !group.Always && !slices.ContainsFunc([]string{"usr/lib", "lib", "etc"}, hasUnit) {
				continue
			}
			if err := p.link("/dev/null", "etc/systemd/system/"+unit); err != nil {
				return err
			}
		}
	}
	return nil
}

// legacyLocaltime replaces the link /etc/localtime with a copy of its target, or removes it if it dangles.
func (p preparer) legacyLocaltime() error {
	target, err := p.Readlink("etc/localtime")
	if err != nil {
		return nil // a regular file, or missing
	}
	if !path.IsAbs(target) {
		target = path.Join("/etc", target)
	}
	// A zone may be a link to another zone: os.Root follows it as long as it stays inside.
	zone, err := p.readText(strings.TrimPrefix(path.Clean(target), "/"))
	if err != nil {
		return p.clear("etc/localtime")
	}
	return p.put("etc/localtime", string(zone))
}
