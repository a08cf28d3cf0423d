package process

import (
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/ptrace"
)

// directories is the working directory and the umask of a thread in a process that has called unshare(CLONE_FS), as
// Samba does for its I/O threads. CRIU gives all threads those of the first one.
type directories struct {
	Own     bool   `json:"own,omitempty"` // no other thread shares them
	Working []byte `json:"working"`       // a path below the root of the process
	Umask   int    `json:"umask"`
}

// checkDirectories reads the directories of all threads of a process, unless they share them.
func (c *checker) checkDirectories(t *task) {
	users := map[uint64]int{}
	for _, th := range c.threads[t] {
		users[th.Directories]++
	}
	if len(users) == 1 {
		return
	}
	tids, _ := t.threadsByInnerID() // a thread that is missing is an obstacle
	c.directories[t] = map[int]*directories{}
	var shared uint64
	for _, th := range c.threads[t] {
		d, ok := t.readDirectories(tids[th.TID])
		if !ok {
			c.lost(t, "its thread %d has a root of its own, or a working directory that no path leads to", th.TID)
			continue
		}
		d.Own = users[th.Directories] == 1
		c.directories[t][th.TID] = &d
		if d.Own {
			continue
		}
		if shared != 0 && shared != th.Directories { // only a new thread can join a group
			c.lost(t, "several groups of its threads share a working directory each")
		}
		shared = th.Directories
	}
}

// readDirectories reports false if chdir could not bring a thread of the process back to its directories.
func (t *task) readDirectories(tid int) (d directories, ok bool) {
	path, err := filepath.Rel(proc.Link(tid, "root"), proc.Link(tid, "cwd"))
	if err != nil || !filepath.IsLocal(path) || len(path)+2 > ptrace.ScratchSize {
		return d, false
	}
	d.Working = []byte("/" + path)
	_, err = fmt.Sscanf(proc.Status(tid).Word("Umask"), "%o", &d.Umask)
	sameRoot := isSameFile(proc.Path(tid, "root"), t.path("root"))
	return d, err == nil && sameRoot && isSameFile(proc.Path(tid, "cwd"), t.path("root/"+path))
}

func isSameFile(a, b string) bool {
	first, err := os.Stat(a)
	if err != nil {
		return false
	}
	second, err := os.Stat(b)
	return err == nil && os.SameFile(first, second)
}

func (d *directories) apply(in *ptrace.Thread) error {
	if d.Own {
		if _, err := in.Call(unix.SYS_UNSHARE, unix.CLONE_FS); err != nil {
			return fmt.Errorf("unshare: %w", err)
		}
	}
	if err := in.Write(append(d.Working, 0)); err != nil {
		return err
	}
	if _, err := in.Call(unix.SYS_CHDIR, in.Scratch()); err != nil {
		return fmt.Errorf("failed to enter the directory %q: %w", d.Working, err)
	}
	_, err := in.Call(unix.SYS_UMASK, uintptr(d.Umask))
	return err
}
