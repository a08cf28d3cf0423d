package restic

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// LockExpiry is the age at which restic ignores whether the owner of a lock still runs.
const LockExpiry = 30 * time.Minute

// locked runs a command that locks the repository. It removes the locks of killed processes, and waits for the others.
func (r Repository) locked(ctx context.Context, c call) error {
	err := r.run(ctx, c)
	if !errors.Is(err, ErrLocked) {
		return err
	}
	if err := r.Unlock(ctx); err != nil {
		return err
	}
	return r.run(ctx, c.with("--retry-lock="+cmp.Or(r.LockWait, DefaultLockWait).String()))
}

// reading runs a command that only reads. It takes no lock, so that it works on a full or read-only target and delays
// no backup. A concurrent prune then looks like damage, so damage is confirmed with a lock if possible.
func (r Repository) reading(ctx context.Context, c call) error {
	err := r.run(ctx, c.with("--no-lock"))
	if !errors.Is(err, ErrDamaged) {
		return err
	}
	if r.locked(ctx, c) == nil {
		return nil
	}
	return err
}

// Unlock removes the locks that killed processes have left. A lock from another host is removed only after 30 minutes,
// so call Unlock on a host whose agent was killed.
func (r Repository) Unlock(ctx context.Context) error {
	var ids bytes.Buffer
	if err := r.run(ctx, call{args: []string{"list", "locks", "--no-lock"}, out: &ids}); err != nil || ids.Len() == 0 {
		return err
	}
	host, _ := os.Hostname() // without one, restic treats every lock as that of another host
	for id := range strings.FieldsSeq(ids.String()) {
		var lock struct {
			Time     time.Time
			Hostname string
			PID      int
		}
		if r.decode(ctx, &lock, "cat", "lock", "--no-lock", "--", id) != nil { // it was released meanwhile
			continue
		}
		// restic tests for the owner by sending it SIGHUP, which would end another program that has its pid by now.
		if lock.Hostname == host && time.Since(lock.Time) <= LockExpiry && r.isOtherProgram(lock.PID) {
			return nil
		}
	}
	return r.run(ctx, call{args: []string{"unlock"}})
}

func (r Repository) isOtherProgram(pid int) bool {
	if pid < 0 {
		return true
	}
	comm, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
	return err == nil && !strings.HasPrefix(filepath.Base(r.Program), strings.TrimSpace(string(comm)))
}
