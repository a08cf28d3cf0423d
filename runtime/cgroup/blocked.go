package cgroup

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// maxBlocked limits the threads that Blocked returns.
const maxBlocked = 256

// Blocked implements stall.Guests.
func (m *Manager) Blocked(id int) (found []stall.Blocked) {
	if requested, _, _ := m.frozen(m.Path(id)); requested { // cgroup v1 shows frozen threads in the same state
		return nil
	}
	pids, _ := m.PIDs(id) // the container may have exited
	for _, pid := range pids {
		threads, _ := proc.Threads(pid)
		for _, thread := range threads {
			if state(thread) != 'D' {
				continue
			}
			found = append(found, describeBlocked(pid, thread))
			if len(found) == maxBlocked {
				return found
			}
		}
	}
	return found
}

func describeBlocked(pid, thread int) stall.Blocked {
	text := fmt.Sprintf("process %s (%q) is in uninterruptible sleep", proc.Guest(pid), proc.Name(pid))
	if function := proc.Read(thread, "wchan"); len(function) > 1 { // a kernel without wchan reports "0"
		text += " in " + function
	}
	return stall.Blocked{Description: text, Switches: proc.Status(thread).Int("voluntary_ctxt_switches")}
}

// abortFUSE aborts the FUSE connections that a container has mounted. A killed process keeps waiting for a request that
// the server has read, and the server may be that process itself. The owner identifies a connection, because its mount
// may be detached.
func (m *Manager) abortFUSE(id int) {
	delegated := m.tree.delegable()
	if len(delegated) == 0 {
		return
	}
	base := ownerOf(filepath.Join(delegated[0], m.Path(id), "cgroup.procs"))
	if base == 0 {
		return
	}
	fd, err := mountFUSEControl()
	if err != nil { // the kernel has no FUSE
		return
	}
	defer unix.Close(fd)
	top := "/proc/self/fd/" + strconv.Itoa(fd)
	connections, _ := os.ReadDir(top)
	for _, c := range connections {
		file := filepath.Join(top, c.Name(), "abort")
		if owner := ownerOf(file); owner >= base && owner-base < runtime.UIDs {
			_ = os.WriteFile(file, []byte("1"), 0) // it may have ended
		}
	}
}

// mountFUSEControl returns a detached mount of fusectl, which a host need not have mounted.
func mountFUSEControl() (int, error) {
	config, err := unix.Fsopen("fusectl", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return 0, err
	}
	defer unix.Close(config)
	if err := unix.FsconfigCreate(config); err != nil {
		return 0, err
	}
	return unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, 0)
}

// ownerOf returns the user ID of a file, or 0 if it does not exist.
func ownerOf(file string) uint32 {
	var st unix.Stat_t
	_ = unix.Stat(file, &st)
	return st.Uid
}
