package files

import (
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/scan"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// watchPins keeps the dentries of watched files in the kernel's cache during a dump.
//
// An inotify or fanotify watch holds an inode but not its dentry, so memory pressure can reclaim the dentry. CRIU needs
// it to find the path of the watch. Without it the dump fails for a directory on overlayfs, and the restore fails for a
// regular file. The zero value is ready to use.
type watchPins struct {
	seen map[inodeID]bool
	fds  []int
}

// inodeID identifies a file on this host. The device is encoded as by proc.Mount.Device.
type inodeID struct{ device, inode uint64 }

// watch is one watch of an inotify or fanotify descriptor.
type watch struct {
	inodeID
	handle *unix.FileHandle // nil if the kernel could not encode one
}

// pin pins the files that these descriptors watch. It skips files that it has seen before, so a
// first call before the freeze keeps the search out of the downtime.
func (p *watchPins) pin(ct runtime.Checkpoint, init int, watchers []scan.Queue) error {
	if p.seen == nil {
		p.seen = map[inodeID]bool{}
	}
	var fresh []watch
	for _, q := range watchers {
		_ = proc.Lines(fdinfoOf(q), func(line []byte) error { // it may have been closed
			w, ok := parseWatch(strings.Fields(string(line)))
			if ok && !p.seen[w.inodeID] && len(p.seen) <= maxWatched {
				p.seen[w.inodeID] = true
				fresh = append(fresh, w)
			}
			return nil
		})
	}
	if len(p.seen) > maxWatched {
		return fmt.Errorf("it watches more than %d files; stop that, or migrate the container with --offline",
			maxWatched)
	}
	if len(fresh) == 0 {
		return nil
	}
	table, err := readMountTable(ct, init, nil)
	if err != nil {
		return err
	}
	missing := map[inodeID]bool{}
	for _, w := range fresh {
		missing[w.inodeID] = true
	}
	// All handles are tried before any search: two stores may be on one file system.
	eachStore(table, func(s store, t tree) {
		for _, w := range fresh {
			if missing[w.inodeID] && w.device == s.mount.Device() && p.pinByHandle(t, w) {
				delete(missing, w.inodeID)
			}
		}
	})
	eachStore(table, func(s store, t tree) { p.pinBySearch(t, s.mount.Device(), missing) })
	// Encoding a handle can make overlayfs copy a directory up. That must happen before the layer is copied for the
	// last time.
	for _, q := range watchers {
		_ = proc.Lines(fdinfoOf(q), func([]byte) error { return nil })
	}
	return nil
}

// maxWatched limits the watched files of a container. Each needs a descriptor of the agent.
const maxWatched = 100_000

func fdinfoOf(q scan.Queue) string { return proc.Path(q.PID, "fdinfo/"+strconv.Itoa(q.FD)) }

func eachStore(table *mountTable, do func(store, tree)) {
	for _, s := range table.stores {
		if t, err := openTree(s.Source); err == nil { // otherwise a single file is bound
			do(s, t)
			t.close()
		}
	}
}

// pinByHandle reports whether the watch needs no search: its dentry is cached, or the file has no name.
func (p *watchPins) pinByHandle(t tree, w watch) bool {
	if w.handle == nil {
		return false
	}
	fd, err := unix.OpenByHandleAt(int(t), *w.handle, unix.O_PATH|unix.O_CLOEXEC)
	if err != nil {
		return false
	}
	if rel, ok := relativeTo(proc.OwnLink(int(t)), proc.OwnLink(fd)); ok && t.names(rel, w.inode) {
		p.fds = append(p.fds, fd)
		return true
	}
	defer unix.Close(fd) // CRIU must not find this dentry, which has no path
	var st unix.Stat_t
	return unix.Fstat(fd, &st) == nil && st.Nlink == 0
}

// pinBySearch looks for the missing files of one device and removes those that it finds from missing.
func (p *watchPins) pinBySearch(t tree, device uint64, missing map[inodeID]bool) {
	inodes := map[uint64]bool{}
	for id := range missing {
		if id.device == device {
			inodes[id.inode] = true
		}
	}
	for inode, name := range t.find(".", inodes) {
		if fd, err := t.open(name, unix.O_PATH); err == nil {
			p.fds = append(p.fds, fd)
			delete(missing, inodeID{device, inode})
		}
	}
}

// Release closes the pins. They would keep the root busy.
func (p *watchPins) Release() {
	for _, fd := range p.fds {
		unix.Close(fd)
	}
	*p = watchPins{}
}

// parseWatch parses the fields of a line of fdinfo. It reports false if the line is no watch on an inode.
func parseWatch(fields []string) (w watch, ok bool) {
	if len(fields) == 0 {
		return w, false
	}
	if fields[0] != "inotify" && fields[0] != "fanotify" {
		return w, false
	}
	values := map[string]string{}
	for _, f := range fields[1:] {
		key, value, _ := strings.Cut(f, ":")
		values[key] = value
	}
	var err error
	if w.inode, err = strconv.ParseUint(values["ino"], 16, 64); err != nil {
		return w, false
	}
	if w.device, err = strconv.ParseUint(values["sdev"], 16, 64); err != nil {
		return w, false
	}
	kind, _ := strconv.ParseInt(values["fhandle-type"], 16, 32)
	if b, err := hex.DecodeString(values["f_handle"]); err == nil && len(b) > 0 {
		w.handle = new(unix.NewFileHandle(int32(kind), b))
	}
	return w, true
}
