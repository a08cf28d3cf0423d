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
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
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
	refs := fileRefs{bound: budget.Of(maxDeleted, 0)}
	for _, pid := range pids {
		refs.add(pid, layouts[pid])
	}
	if err := refs.bound.Err(); err != nil {
		return err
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
	var remaps []imagefile.Message // a few bytes for each deleted file
	err := imagefile.Remap.Each(filepath.Join(images, remapImage), imagefile.MaxEntry, func(m imagefile.Message) error {
		remaps = append(remaps, m)
		return nil
	})
	if errors.Is(err, fs.ErrNotExist) { // CRIU writes no empty images
		err = nil
	}
	if err == nil {
		err = d.editFiles(images, remaps)
	}
	if err == nil {
		err = separateExecutables(images, remaps)
	}
	if err != nil {
		return fmt.Errorf("failed to edit the open files of the checkpoint: %w", err)
	}
	return nil
}

// rewriteFiles passes the entries of the image of open files through edit, and then adds more.
func rewriteFiles(images string, edit func(imagefile.Message) imagefile.Message, more ...imagefile.Message) error {
	file := filepath.Join(images, imagefile.FilesName)
	return imagefile.Files.Replace(file, func(add func(imagefile.Message)) error {
		err := imagefile.Files.Each(file, imagefile.MaxEntry, func(entry imagefile.Message) error {
			add(edit(entry))
			return nil
		})
		for _, entry := range more {
			add(entry)
		}
		return err
	})
}

// fileRefs lists the files of processes that need attention in a dump.
type fileRefs struct {
	deleted  []procLink
	watchers []scan.Queue
	bound    *budget.Budget
}

// maxDeleted limits the links to deleted files, in bytes. After an update, each process has hundreds of them.
const maxDeleted = 16 << 20

// procLink is a link in /proc to a file that a process uses.
type procLink struct{ link, target string }

// add adds the descriptors, mappings, executable and directories of a process. It ignores a process that has exited.
func (r *fileRefs) add(pid int, maps []*proc.Mapping) {
	dir := proc.Path(pid, "")
	_ = proc.EachDescriptor(pid, func(fd proc.Descriptor) error {
		r.addTarget(dir+"fd/"+strconv.Itoa(fd.FD), fd.Target)
		if fd.Target == proc.Inotify || fd.Target == proc.Fanotify {
			r.watchers = append(r.watchers, scan.Queue{PID: pid, FD: fd.FD})
		}
		return nil
	})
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
	if !strings.HasSuffix(target, proc.Deleted) || isAnonymous(target) {
		return
	}
	if r.bound.Spend("the deleted files that are in use", len(link)+len(target)) == nil {
		r.deleted = append(r.deleted, procLink{link, target})
	}
}

// isAnonymous reports whether the kernel shows this path for memory that never had a name.
func isAnonymous(target string) bool {
	prefixes := []string{"/memfd:", "/SYSV", "/dev/zero" + proc.Deleted, "/[aio]"}
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(target, prefix) })
}
