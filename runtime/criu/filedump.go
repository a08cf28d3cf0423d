package criu

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
)

// fileDump is the part of a dump that handles deleted and watched files. The zero value is ready to use.
type fileDump struct {
	pins    watchPins
	deleted deletedDump
}

// inspect examines the files of the processes. It is called when they are frozen, and may be called once before that:
// the second call then need not repeat the searches of the first.
func (d *fileDump) inspect(ct runtime.Checkpoint, init int, pids []int, frozen bool) error {
	var refs fileRefs
	for _, pid := range pids {
		refs.add(pid)
	}
	if frozen { // first, because the searches below can cause events
		if err := checkQueues(refs.watchers); err != nil {
			return err
		}
	}
	if err := d.pins.pin(ct, init, refs.watchers); err != nil {
		return fmt.Errorf("failed to find the container's watched files: %w", err)
	}
	if err := d.deleted.plan(ct, init, pids, refs.deleted); err != nil {
		return fmt.Errorf("failed to find the container's deleted files: %w", err)
	}
	return nil
}

// editImages corrects what CRIU has written about open files. Its images are complete.
func (d *fileDump) editImages(images string) error {
	files, err := readEntryImage(filepath.Join(images, filesImage))
	if err != nil {
		return err
	}
	remaps, err := readEntryImage(filepath.Join(images, remapImage))
	if err != nil {
		return err
	}
	if err := errors.Join(d.deleted.editFiles(files, remaps), separateExecutables(images, files, remaps)); err != nil {
		return fmt.Errorf("failed to edit the open files of the checkpoint: %w", err)
	}
	return errors.Join(files.write(), remaps.write())
}

// fileRefs lists the files of processes that need attention in a dump.
type fileRefs struct {
	deleted  []procLink
	watchers []string // fdinfo files of inotify and fanotify descriptors
}

// procLink is a link in /proc to a file that a process uses.
type procLink struct{ link, target string }

// add adds the descriptors, mappings, executable and directories of a process. It ignores a process that has exited.
func (r *fileRefs) add(pid int) {
	dir := fmt.Sprintf("/proc/%d/", pid)
	fds, _ := runtime.Descriptors(pid)
	for _, fd := range fds {
		r.addTarget(dir+"fd/"+strconv.Itoa(fd.FD), fd.Target)
		if fd.Target == inotifyLink || fd.Target == fanotifyLink {
			r.watchers = append(r.watchers, dir+"fdinfo/"+strconv.Itoa(fd.FD))
		}
	}
	for _, name := range []string{"exe", "cwd", "root"} {
		r.addLink(dir + name)
	}
	maps, _ := runtime.ReadProc(dir + "maps")
	for line := range strings.Lines(string(maps)) {
		var start, end uint64
		if !strings.HasSuffix(line, deleted+"\n") || isAnonymous(line[max(0, strings.IndexByte(line, '/')):]) {
			continue
		}
		if _, err := fmt.Sscanf(line, "%x-%x", &start, &end); err == nil {
			r.addLink(fmt.Sprintf("%smap_files/%x-%x", dir, start, end))
		}
	}
}

func (r *fileRefs) addLink(link string) {
	target, _ := os.Readlink(link)
	r.addTarget(link, target)
}

func (r *fileRefs) addTarget(link, target string) {
	if strings.HasSuffix(target, deleted) && !isAnonymous(target) {
		r.deleted = append(r.deleted, procLink{link, target})
	}
}

// isAnonymous reports whether the kernel shows this path for memory that never had a name.
func isAnonymous(target string) bool {
	return strings.HasPrefix(target, "/memfd:") || strings.HasPrefix(target, "/SYSV") ||
		strings.HasPrefix(target, "/dev/zero"+deleted) || strings.HasPrefix(target, "/[aio]")
}
