package legacy

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/runtime/files/rootdir"
)

// OriginalsDir is where an imported container keeps the files that its import has replaced.
const OriginalsDir = "var/backups/vzcluster-import"

// Undo removes the changes from the root of a container that does not run. It keeps each file that the container's
// owner has edited or created. New links belong to the host's user ID owner. An interrupted call can be repeated.
func Undo(root *os.Root, owner int) error {
	u := undoer{root, owner}
	unedited := slices.DeleteFunc(Files(), func(f File) bool { return string(u.read(f.Name)) != f.Content })
	if len(unedited) == 0 {
		return nil
	}
	if err := u.unmask(); err != nil {
		return err
	}
	if err := u.linkLocaltime(); err != nil {
		return err
	}

	// The files go last, because they show that work remains.
	for _, f := range unedited {
		if err := root.Remove(f.Name); err != nil {
			return err
		}
	}
	_ = root.Remove(phpDir) // it stays if it has other files
	return nil
}

type undoer struct {
	*os.Root
	owner int
}

// read returns the content of a small regular file, and otherwise nil.
func (u undoer) read(name string) []byte {
	info, err := u.Stat(name)
	if err != nil || !info.Mode().IsRegular() || info.Size() > 1<<20 {
		return nil
	}
	content, _ := u.ReadFile(name) // a part equals none of the expected files
	return content
}

func (u undoer) unmask() error {
	for _, group := range Masks() {
		for _, unit := range group.Units {
			name := "etc/systemd/system/" + unit
			wouldHideFiles := unit == "tmp.mount" && u.hasTemporaryFiles()
			if !u.isPreparedMask(name) || wouldHideFiles {
				continue
			}
			err := u.restoreOriginal(name)
			if errors.Is(err, fs.ErrNotExist) {
				err = u.Remove(name)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// isPreparedMask tells the masks of the preparation from those of the owner by their time. In a template they have
// TemplateTime. An import has created them together with phpDir.
func (u undoer) isPreparedMask(name string) bool {
	target, _ := u.Readlink(name)
	link, err := u.Lstat(name)
	if err != nil || target != "/dev/null" {
		return false
	}
	if link.ModTime().Equal(TemplateTime()) {
		return true
	}
	dir, err := u.Lstat(phpDir)
	return err == nil && link.ModTime().Sub(dir.ModTime()).Abs() < 5*time.Second
}

// hasTemporaryFiles reports whether /tmp has more than systemd creates there.
func (u undoer) hasTemporaryFiles() bool {
	for e, err := range rootdir.Entries(u.Root, "tmp") {
		if err != nil {
			return false
		}
		isSocketDir, _ := path.Match(".*-unix", e.Name())
		if !isSocketDir && !strings.HasPrefix(e.Name(), "systemd-private-") {
			return true
		}
	}
	return false
}

// restoreOriginal returns fs.ErrNotExist unless an import has replaced the file.
func (u undoer) restoreOriginal(name string) error {
	original := path.Join(OriginalsDir, name)
	if _, err := u.Lstat(original); err != nil {
		return fs.ErrNotExist
	}
	return u.Rename(original, name)
}

// linkLocaltime makes /etc/localtime a link again, if it finds the zone of which the file is a copy.
func (u undoer) linkLocaltime() error {
	const name, zones = "etc/localtime", "usr/share/zoneinfo/"
	if info, err := u.Lstat(name); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	original, _ := u.Readlink(path.Join(OriginalsDir, name))
	_, imported, _ := strings.Cut(original, zones)
	named := strings.TrimSpace(string(u.read("etc/timezone")))
	for _, zone := range []string{imported, named, "Etc/UTC"} {
		content := u.read(zones + zone)
		if len(content) == 0 || !bytes.Equal(content, u.read(name)) {
			continue
		}

		const next = name + ".vzcluster-new"
		_ = u.Remove(next) // left by a crash
		if err := u.Symlink("/"+zones+zone, next); err != nil {
			return err
		}
		if err := u.Lchown(next, u.owner, u.owner); err != nil {
			return err
		}
		return u.Rename(next, name)
	}
	return nil
}
