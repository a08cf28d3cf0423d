package cgroup

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A process that changes its cgroup waits for a grace period of the kernel, 10 ms and more, unless another one has done so within the last
// one (rcu_sync_enter). So while processes are expected, this one is moved again and again to where it is. The mount option
// favordynmods does the same for good, but is the host's to choose.
const (
	expectEvery = 3 * time.Millisecond
	expectFor   = 5 * time.Second // who takes longer has so much memory that 10 ms do not count
)

// Expect implements runtime.Cgroups.
func (m *Manager) Expect(id int) {
	m.arrived(id)
	ctx, cancel := context.WithTimeout(context.Background(), expectFor)
	m.expected.Store(id, cancel)
	go func() { _ = m.tree.stay(ctx) }() // without it only slower
}

// arrived ends what Expect has begun.
func (m *Manager) arrived(id int) {
	if cancel, ok := m.expected.LoadAndDelete(id); ok {
		cancel.(context.CancelFunc)()
	}
}

// stay moves this process into its own cgroup until the context ends.
func (t Tree) stay(ctx context.Context) error {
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

// ownProcs opens the list of processes of the main hierarchy that this one is in.
func (t Tree) ownProcs() (*os.File, error) {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(own)) {
		_, path, _ := strings.Cut(strings.TrimSpace(line), ":/")
		file := filepath.Join(t.main(), path, "cgroup.procs")
		if pids, _ := os.ReadFile(file); slices.Contains(strings.Fields(string(pids)), strconv.Itoa(os.Getpid())) {
			return os.OpenFile(file, os.O_WRONLY, 0)
		}
	}
	return nil, os.ErrNotExist
}
