package raftstore

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// fsm feeds committed log entries to the State. Raft calls it from one goroutine.
type fsm struct {
	state     atomic.Pointer[state.State]
	level     cluster.Level // of this replica
	failed    chan struct{} // closed by fail
	failpoint func(point string) error
	index     atomic.Uint64 // of the last applied command
	// lastKnown is shown instead of state while raft replays the entries that led to it.
	lastKnown atomic.Pointer[state.State]
	applying  atomic.Bool // Apply is running

	mu      sync.Mutex
	changed chan struct{} // closed and replaced at every change
	failure error
	at      position // of the last command that is known to be committed
}

// applied is the response that raft returns to Store.Apply.
type applied struct {
	result any
	err    error
}

func newFSM(failpoint func(string) error) *fsm {
	if failpoint == nil {
		failpoint = func(string) error { return nil }
	}
	f := &fsm{failpoint: failpoint, failed: make(chan struct{}), changed: make(chan struct{})}
	f.state.Store(state.NewState())
	return f
}

// Apply applies one committed entry. Skipping an undecodable entry would make this replica diverge, so the replica
// fails permanently instead.
func (f *fsm) Apply(entry *raft.Log) any {
	if err := f.err(); err != nil {
		return applied{err: err}
	}
	f.applying.Store(true)
	defer f.applying.Store(false)
	command, err := state.Decode(entry.Data)
	if err != nil {
		return applied{err: f.fail(fmt.Errorf("log entry %d: %w", entry.Index, err))}
	}
	f.hitFailpoint("raft.committed", command)
	state := f.state.Load()
	next, result, err := state.ApplyAt(command, entry.AppendedAt)
	if err := next.Level().CheckRunsAt(f.level); err != nil {
		return applied{err: f.fail(err)}
	}
	f.state.Store(next)
	f.advance(position{entry.Index, entry.Term}, next != state)
	f.index.Store(entry.Index)
	f.hitFailpoint("raft.applied", command)
	return applied{result, err}
}

// hitFailpoint calls the failpoint hook. It ignores errors, because a committed command cannot fail.
func (f *fsm) hitFailpoint(step string, command state.Command) {
	_ = f.failpoint(fmt.Sprintf("%s.%s", step, commandName(command)))
}

// commandName returns the type name without the package, such as "CommitMigration".
func commandName(command state.Command) string {
	_, name, _ := strings.Cut(fmt.Sprintf("%T", command), ".")
	return name
}

// shown returns the newest state that is known to be committed.
func (f *fsm) shown() *state.State {
	if s := f.lastKnown.Load(); s != nil {
		return s
	}
	return f.state.Load()
}

// showLastKnown shows s, the state at a position, until raft has applied that position.
func (f *fsm) showLastKnown(s *state.State, at position) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s != nil && f.at.index < at.index {
		f.lastKnown.Store(s)
		f.at = at
		f.notify()
	}
}

// dropLastKnown shows raft's own state from now on.
func (f *fsm) dropLastKnown() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.lastKnown.Swap(nil) != nil {
		f.at = position{}
	}
	f.notify()
}

// advance records that a command was applied. An earlier entry of a later term means that the log was replaced.
func (f *fsm) advance(to position, changed bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.lastKnown.Load() != nil && to.index < f.at.index && to.term <= f.at.term {
		return
	}
	f.at = to
	if f.lastKnown.Swap(nil) != nil || changed {
		f.notify()
	}
}

func (f *fsm) position() position {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.at
}

// notify wakes the watchers. f.mu must be held.
func (f *fsm) notify() {
	close(f.changed)
	f.changed = make(chan struct{})
}

func (f *fsm) watch() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.changed
}

func (f *fsm) err() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.failure
}

func (f *fsm) fail(err error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failure == nil {
		f.failure = fmt.Errorf("%w: %w", ErrStopped, err)
		close(f.failed)
	}
	return f.failure
}

// Snapshot only copies the pointer, because a State is immutable.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if err := f.err(); err != nil {
		return nil, err
	}
	return snapshot{f.state.Load()}, nil
}

// Restore replaces the state with a snapshot.
func (f *fsm) Restore(r io.ReadCloser) error {
	defer func() { _ = r.Close() }()
	state, err := state.ReadState(r)
	if err != nil {
		return f.fail(fmt.Errorf("failed to restore a snapshot: %w", err))
	}
	f.state.Store(state)
	f.dropLastKnown()
	return nil
}

type snapshot struct{ state *state.State }

func (s snapshot) Persist(sink raft.SnapshotSink) error {
	if err := s.state.Snapshot(sink); err != nil {
		_ = sink.Cancel()
		return err
	}
	return sink.Close()
}

func (snapshot) Release() {}
