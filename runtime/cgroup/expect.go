package cgroup

import (
	"context"
	"os"
	"time"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Moving a process to another cgroup waits for an RCU grace period, 10 ms or more, unless another process was moved
// during the last one (rcu_sync_enter). While a restore or a command is expected, the agent therefore moves itself to
// its own cgroup repeatedly. The mount option favordynmods has the same effect permanently, but that is the
// administrator's choice.
const (
	expectEvery = 3 * time.Millisecond
	expectFor   = 5 * time.Second // a slower restore has so much memory that 10 ms do not matter

	expectCommandFor = time.Second // covers the next command of a script
	anyCommand       = -1          // the key of ExpectCommand in Manager.expected
)

// Expect implements runtime.Cgroups.
func (m *Manager) Expect(id int) { m.expect(id, expectFor) }

// ExpectCommand announces that runc is about to start a command in some container. It does nothing on cgroup v2, where
// runc creates the process in its cgroup and moves nothing.
func (m *Manager) ExpectCommand() {
	if !m.tree.V2() {
		m.expect(anyCommand, expectCommandFor)
	}
}

// expect starts rejoinLoop, and stops the previous one with the same key.
func (m *Manager) expect(key int, limit time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	if previous, ok := m.expected.Swap(key, cancel); ok {
		previous.(context.CancelFunc)()
	}
	go func() { _ = m.tree.rejoinLoop(ctx) }() // a failure only slows the move
}

// cancelExpect stops the work that Expect started.
func (m *Manager) cancelExpect(id int) {
	if cancel, ok := m.expected.LoadAndDelete(id); ok {
		cancel.(context.CancelFunc)()
	}
}

// rejoinLoop repeatedly moves this process into its own cgroup until ctx is done.
func (t Tree) rejoinLoop(ctx context.Context) error {
	procs, err := t.ownProcs()
	if err != nil {
		return err
	}
	defer procs.Close()
	tick := time.NewTicker(expectEvery)
	defer tick.Stop()
	for {
		if _, err := procs.WriteString("0"); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// ownProcs opens the cgroup.procs file of this process's cgroup in the main hierarchy.
func (t Tree) ownProcs() (*os.File, error) {
	file, err := proc.OwnCgroupProcs(t.main())
	if err != nil {
		return nil, err
	}
	return os.OpenFile(file, os.O_WRONLY, 0)
}
