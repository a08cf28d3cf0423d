package cgroup

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// DefaultRoot is where cgroups are mounted.
const DefaultRoot = "/sys/fs/cgroup"

// Tree is the set of hierarchies mounted below one directory. Its methods do the same thing in each of them.
type Tree struct {
	root string
	v2   bool     // one unified hierarchy with all controllers
	dirs []string // where each hierarchy is mounted
}

// OpenTree finds the hierarchies below root; empty means DefaultRoot.
func OpenTree(root string) (Tree, error) {
	if root == "" {
		root = DefaultRoot
	}
	if exists(filepath.Join(root, "cgroup.controllers")) {
		return Tree{root: root, v2: true, dirs: []string{root}}, nil
	}
	t := Tree{root: root}
	entries, err := os.ReadDir(root)
	if err != nil {
		return Tree{}, fmt.Errorf("cannot find the cgroup hierarchies: %w", err)
	}
	for _, e := range entries { // skip symlinks (cpu -> cpu,cpuacct), which would list a hierarchy twice
		if dir := filepath.Join(root, e.Name()); e.IsDir() && exists(filepath.Join(dir, "cgroup.procs")) {
			t.dirs = append(t.dirs, dir)
		}
	}
	if len(t.dirs) == 0 {
		return Tree{}, fmt.Errorf("no cgroup hierarchy is mounted below %s; mount cgroup2 there", root)
	}
	return t, nil
}

// V2 reports whether there is one unified hierarchy with all controllers.
func (t Tree) V2() bool { return t.v2 }

// Dirs returns where each hierarchy is mounted.
func (t Tree) Dirs() []string { return slices.Clone(t.dirs) }

// main returns the hierarchy that is used to list a cgroup's processes. On v1 it is the freezer, in which containers
// create no child cgroups.
func (t Tree) main() string {
	if t.v2 {
		return t.root
	}
	return filepath.Join(t.root, "freezer")
}

// delegable returns the hierarchies in which a container manages a subtree; see also runtime.DevicesCgroup.
func (t Tree) delegable() []string {
	if t.v2 {
		return t.dirs
	}
	var ds []string
	for _, name := range []string{"systemd", "unified", "devices"} {
		if d := filepath.Join(t.root, name); slices.Contains(t.dirs, d) {
			ds = append(ds, d)
		}
	}
	return ds
}

// Exists reports whether there is a cgroup of this path in the main hierarchy.
func (t Tree) Exists(path string) bool { return exists(filepath.Join(t.main(), path)) }

// Create creates the cgroup and its parents in every hierarchy. It is idempotent.
func (t Tree) Create(path string) error {
	for _, dir := range t.dirs {
		at := dir
		for _, part := range strings.Split(strings.Trim(path, "/"), "/") {
			parent := at
			at = filepath.Join(at, part)
			if err := os.Mkdir(at, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
				return fmt.Errorf("cannot create cgroup %s: %w", at, err)
			}
			if err := fillCpuset(parent, at); err != nil {
				return fmt.Errorf("cannot create cgroup %s: %w", at, err)
			}
		}
	}
	return nil
}

// fillCpuset copies the parent's CPUs and memory nodes to a new v1 cpuset cgroup. It starts with none and would accept
// no process.
func fillCpuset(parent, at string) error {
	if exists(filepath.Join(at, "cgroup.controllers")) { // on v2 empty means the parent's
		return nil
	}
	for _, name := range []string{"cpuset.cpus", "cpuset.mems"} {
		have, err := os.ReadFile(filepath.Join(at, name))
		if err != nil || len(bytes.TrimSpace(have)) > 0 {
			continue // another hierarchy, or already set
		}
		b, err := os.ReadFile(filepath.Join(parent, name))
		if err == nil {
			err = os.WriteFile(filepath.Join(at, name), b, 0)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Add moves a process into the cgroup in every hierarchy.
func (t Tree) Add(path string, pid int) error {
	for _, dir := range t.dirs {
		if err := os.WriteFile(filepath.Join(dir, path, "cgroup.procs"), []byte(strconv.Itoa(pid)), 0); err != nil {
			return fmt.Errorf("cannot move process %d to its cgroup: %w", pid, err)
		}
	}
	return nil
}

// Procs lists the processes in the cgroup and below it, in the pid namespace of the caller.
func (t Tree) Procs(path string) ([]int, error) { return procsBelow(filepath.Join(t.main(), path)) }

func procsBelow(top string) (pids []int, _ error) {
	w := walk{enter: func(dir string) error {
		b, err := os.ReadFile(filepath.Join(dir, "cgroup.procs"))
		if gone(err) || errors.Is(err, syscall.EOPNOTSUPP) { // a threaded cgroup: its processes are listed above it
			return nil
		}
		for s := bufio.NewScanner(bytes.NewReader(b)); s.Scan(); {
			if pid, err := strconv.Atoi(s.Text()); err == nil && pid > 0 { // 0 is a process of another PID namespace
				pids = append(pids, pid)
			}
		}
		return err
	}}
	if err := w.run(top); err != nil {
		return nil, fmt.Errorf("cannot list the processes of cgroup %s: %w", top, err)
	}
	return pids, nil
}

// Remove deletes the cgroup and its descendants from every hierarchy. It is idempotent. It retries for a short time,
// because exiting processes keep a cgroup busy.
func (t Tree) Remove(ctx context.Context, path string) error {
	var errs []error
	for _, dir := range t.dirs {
		top := filepath.Join(dir, path)
		if err := removeTree(ctx, top); err != nil {
			errs = append(errs, fmt.Errorf("cannot remove cgroup %s: %w", top, err))
		}
	}
	return errors.Join(errs...)
}

// busyTimeout is how long the removal of cgroups may make no progress.
const busyTimeout = 2 * time.Second

// removeTree repeats a walk until the top is gone, because a cgroup may be busy.
func removeTree(ctx context.Context, top string) error {
	progress := time.Now()
	var busy error
	w := walk{leave: func(parent int, name string) error {
		err := unix.Unlinkat(parent, name, unix.AT_REMOVEDIR)
		switch {
		case errors.Is(err, unix.EBUSY):
			busy = err
		case err == nil:
			progress = time.Now()
		case !gone(err):
			return err
		}
		return nil
	}}
	var p backoff
	for {
		busy = nil
		if err := w.run(top); err != nil || busy == nil {
			return err
		}
		if time.Since(progress) > busyTimeout || p.wait(ctx) != nil {
			return busy
		}
	}
}

// gone reports whether err means that a cgroup was removed.
func gone(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENODEV) }

func exists(name string) bool {
	_, err := os.Stat(name)
	return err == nil
}

// backoff sets the interval for polling state that has no kernel notification: 200 microseconds at first, then 1 ms.
type backoff struct{ n int }

func (p *backoff) wait(ctx context.Context) error {
	d := time.Millisecond
	p.n++
	if p.n <= 10 {
		d = 200 * time.Microsecond
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// Destroy kills every process in the cgroup and its descendants, frozen or not, and removes the cgroup from every
// hierarchy. It is idempotent. Use it for a subtree that contains freezers of its own; use Manager.KillAll for a
// container.
func (t Tree) Destroy(ctx context.Context, path string) error {
	var p backoff
	for {
		pids, err := t.allProcs(path)
		if err != nil {
			return err
		}
		if len(pids) == 0 {
			return t.Remove(ctx, path)
		}
		for _, pid := range pids {
			if pid == os.Getpid() {
				return fmt.Errorf("cannot destroy cgroup %s: it contains this process", path)
			}
			if err := syscall.Kill(pid, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
				return fmt.Errorf("cannot kill process %d of cgroup %s: %w", pid, path, err)
			}
		}
		t.thawAll(path) // only after the kill, so that frozen processes never run again
		if err := p.wait(ctx); err != nil {
			return fmt.Errorf("the processes of cgroup %s did not exit in time: %w", path, err)
		}
	}
}

// thawAll thaws the subtree. On v1, a frozen process does not react even to SIGKILL.
func (t Tree) thawAll(path string) {
	name := "freezer.state"
	state := "THAWED"
	if t.v2 {
		name = "cgroup.freeze"
		state = "0"
	}
	w := walk{enter: func(dir string) error {
		_ = os.WriteFile(filepath.Join(dir, name), []byte(state), 0) // the cgroup may be gone
		return nil
	}}
	_ = w.run(filepath.Join(t.main(), path)) // the caller repeats it
}

// allProcs lists the processes of every hierarchy, because a partly created cgroup has them in only some.
func (t Tree) allProcs(path string) ([]int, error) {
	seen := map[int]bool{}
	var pids []int
	for _, dir := range t.dirs {
		ps, err := procsBelow(filepath.Join(dir, path))
		if err != nil {
			return nil, err
		}
		for _, pid := range ps {
			if !seen[pid] {
				seen[pid] = true
				pids = append(pids, pid)
			}
		}
	}
	return pids, nil
}
