// Package files keeps the open files that CRIU would dump or restore wrongly: deleted files, watched files, and
// executables that are also open with O_PATH. It edits CRIU's image of open files, and saves deleted files itself.
//
// The one rule for callers: the processes must not run during a call, unless its comment allows that.
package files

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/scan"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Dump is the part of a dump that handles deleted and watched files. The zero value is ready to use.
type Dump struct {
	watchPins
	deletedDump
}

// Inspect examines the files of the processes. It is called when they are frozen, and may be called once before that:
// the second call then need not repeat the searches of the first.
func (d *Dump) Inspect(ct runtime.Checkpoint, init int, pids []int, layouts proc.Layouts, frozen bool) error {
	var refs fileRefs
	for _, pid := range pids {
		refs.add(pid, layouts[pid])
	}
	if frozen { // first, because the searches below can cause events
		if err := scan.CheckQueues(refs.watchers); err != nil {
			return err
		}
	}
	if err := d.pin(ct, init, refs.watchers); err != nil {
		return fmt.Errorf("failed to find the container's watched files: %w", err)
	}
	if err := d.plan(ct, init, pids, refs.deleted); err != nil {
		return fmt.Errorf("failed to find the container's deleted files: %w", err)
	}
	return nil
}

// EditImages corrects what CRIU has written about open files. Its images are complete.
func (d *Dump) EditImages(images string) error {
	files, err := readEntryFile(filepath.Join(images, imagefile.FilesName), imagefile.Files)
	if err != nil {
		return err
	}
	remaps, err := readEntryFile(filepath.Join(images, remapImage), imagefile.Remap)
	if err != nil {
		return err
	}
	if err := d.editFiles(files, remaps); err != nil {
		return fmt.Errorf("failed to edit the open files of the checkpoint: %w", err)
	}
	if err := separateExecutables(images, files, remaps); err != nil {
		return fmt.Errorf("failed to edit the open files of the checkpoint: %w", err)
	}
	if err := files.write(); err != nil {
		return err
	}
	return remaps.write()
}

// entryFile is an image of CRIU that is written back only if it has changed.
type entryFile struct {
	file    string
	magic   imagefile.Magic
	entries []imagefile.Message
	changed bool
}

// readEntryFile reads an image. One that does not exist has no entries: CRIU writes no empty images.
func readEntryFile(file string, magic imagefile.Magic) (*entryFile, error) {
	b, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	entries, ok := magic.Decode(b)
	if !ok && len(b) > 0 {
		return nil, imagefile.Invalid(file)
	}
	return &entryFile{file: file, magic: magic, entries: entries}, nil
}

func (im *entryFile) set(i int, entry imagefile.Message) {
	im.entries[i] = entry
	im.changed = true
}

func (im *entryFile) add(entry imagefile.Message) {
	im.entries = append(im.entries, entry)
	im.changed = true
}

func (im *entryFile) write() error {
	if !im.changed {
		return nil
	}
	return im.magic.Write(im.file, im.entries...)
}

// fileRefs lists the files of processes that need attention in a dump.
type fileRefs struct {
	deleted  []procLink
	watchers []scan.Queue
}

// procLink is a link in /proc to a file that a process uses.
type procLink struct{ link, target string }

// add adds the descriptors, mappings, executable and directories of a process. It ignores a process that has exited.
func (r *fileRefs) add(pid int, maps []*proc.Mapping) {
	dir := proc.Path(pid, "")
	fds, _ := proc.Descriptors(pid)
	for _, fd := range fds {
		r.addTarget(dir+"fd/"+strconv.Itoa(fd.FD), fd.Target)
		if fd.Target == proc.Inotify || fd.Target == proc.Fanotify {
			r.watchers = append(r.watchers, scan.Queue{PID: pid, FD: fd.FD})
		}
	}
	for _, name := range []string{"exe", "cwd", "root"} {
		r.addLink(dir + name)
	}
	for _, m := range maps {
		if strings.HasSuffix(m.Name, proc.Deleted) && !isAnonymous(m.Name) {
			r.addLink(fmt.Sprintf("%smap_files/%x-%x", dir, m.Start, m.End))
		}
	}
}

func (r *fileRefs) addLink(link string) {
	target, _ := os.Readlink(link)
	r.addTarget(link, target)
}

func (r *fileRefs) addTarget(link, target string) {
	if strings.HasSuffix(target, proc.Deleted) && !isAnonymous(target) {
		r.deleted = append(r.deleted, procLink{link, target})
	}
}

// isAnonymous reports whether the kernel shows this path for memory that never had a name.
func isAnonymous(target string) bool {
	prefixes := []string{"/memfd:", "/SYSV", "/dev/zero" + proc.Deleted, "/[aio]"}
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(target, prefix) })
}
