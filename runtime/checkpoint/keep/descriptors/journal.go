package descriptors

import (
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// journald receives the output of each service on a socket and keeps that stream's state in a file named after the
// socket's device and inode. After a restart it resumes only the streams whose names match. Restored sockets have new
// inodes, so the files must be renamed. Otherwise nothing would read the output, and services would block once their
// socket is full.

// journalStream is one of these sockets.
type journalStream struct {
	PID, FD int // PID in the container's namespace
	Name    string
}

// journalStreamsDir holds the state files, relative to the container's root.
const journalStreamsDir = "run/systemd/journal/streams"

func isJournal(pid int) bool { return proc.Read(pid, "comm") == "systemd-journal\n" }

// streamName returns journald's name for the socket of a descriptor, or "" if it is closed.
func streamName(pid, fd int) string {
	var st unix.Stat_t
	if unix.Stat(fmt.Sprintf("/proc/%d/fd/%d", pid, fd), &st) != nil {
		return ""
	}
	return fmt.Sprintf("%d:%d", st.Dev, st.Ino)
}

// renameStreams renames the state files of a restored journald to match its new sockets.
func renameStreams(pid int, all []journalStream) {
	root, err := os.OpenRoot(proc.Path(pid, "root"))
	if err != nil {
		return // it has exited
	}
	defer root.Close()
	owner, err := proc.NamespaceOwner(pid)
	if err != nil {
		return
	}
	_ = osthread.RunAsOwner(owner, func() error { // the agent has the capabilities for that
		renameIn(root, pid, all)
		return nil
	})
}

func renameIn(root *os.Root, pid int, all []journalStream) {
	var moved []string
	for _, s := range all {
		name := streamName(pid, s.FD)
		if name == "" {
			continue
		}
		// Rename in two steps, because a new name may be the old name of another file.
		// Other sockets have no file.
		if root.Rename(filepath.Join(journalStreamsDir, s.Name), filepath.Join(journalStreamsDir, name+".new")) == nil {
			moved = append(moved, name)
		}
	}
	for _, name := range moved {
		_ = root.Rename(filepath.Join(journalStreamsDir, name+".new"), filepath.Join(journalStreamsDir, name))
	}
}
