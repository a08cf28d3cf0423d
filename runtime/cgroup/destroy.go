package cgroup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// Destroy kills every process in the cgroup and its descendants, frozen or not, and removes the cgroup from every
// hierarchy. It is idempotent. Use it for a subtree that contains freezers of its own; use Manager.KillAll for a
// container.
func (t Tree) End(ctx context.Context, path string) error {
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
	name, state := "freezer.state", "THAWED"
	if t.v2 {
		name, state = "cgroup.freeze", "0"
	}
	for _, dir := range subtree(filepath.Join(t.main(), path)) {
		_ = os.WriteFile(filepath.Join(dir, name), []byte(state), 0) // the cgroup may be gone
	}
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
