// Package timeline records what a host observes in the cluster's timeline, and serves that timeline to users. Events
// that follow from a change of the state need no recording: package cluster/state derives them.
//
// The one rule for callers: put no secret into an event, and put what may name a host into its Detail.
package timeline

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

const (
	// batchInterval is the shortest time between two commits of one host.
	batchInterval = 100 * time.Millisecond
	// commitTimeout limits one attempt to commit. After a failed attempt, the waiting events are saved on the disk.
	commitTimeout = time.Second
)

// Committer commits a host command, and reads the state; see store.Store.
type Committer interface {
	Commit(ctx context.Context, c state.Command) (any, error)
	State() *state.State
}

// Recorder commits this host's events in batches, in the background. It is safe for concurrent use.
type Recorder struct {
	// Correct, if not nil, corrects a time of this host's wall clock. Set it before the first event.
	Correct func(time.Time) time.Time

	host  string
	store Committer
	file  string
	log   *slog.Logger
	wake  chan struct{}

	mu    sync.Mutex
	queue *queue
	batch state.RecordEvents // has events until its commit is confirmed
	dirty bool               // the file lacks waiting events
	idle  chan struct{}      // closed when nothing waits any more; nil if nothing waits

	saved bool // the file may exist; only Run uses it
}

// spool is the content of the recorder's file.
type spool struct {
	Batch   state.RecordEvents      `json:"batch"`
	Waiting []cluster.TimelineEvent `json:"waiting"`
}

// NewRecorder returns a recorder that keeps events in file while it cannot commit them.
func NewRecorder(host string, st Committer, file string, log *slog.Logger) *Recorder {
	rc := &Recorder{host: host, store: st, file: file, log: log, wake: make(chan struct{}, 1), queue: newQueue()}
	rc.batch = state.RecordEvents{Host: host, Run: store.NewID()}
	raw, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return rc
	}
	var left spool
	if err = errors.Join(err, json.Unmarshal(raw, &left)); err != nil {
		log.Warn("failed to read the events that were waiting for a commit", "file", file, "error", err)
		return rc
	}
	// The batches keep their run and their numbers, so that the state ignores one that it already has.
	rc.batch = left.Batch
	rc.saved = true
	rc.idle = make(chan struct{})
	for _, e := range left.Waiting {
		rc.queue.push(e)
	}
	return rc
}

// Record adds an event to the timeline. It does not wait for the commit. The event's time defaults to now.
func (rc *Recorder) Record(e cluster.TimelineEvent) {
	if level := cluster.LevelOf(e.Type); level > cluster.OldestLevel && level > rc.store.State().Level() {
		return // its commit would be refused, and hold up all later events
	}
	now := time.Now()
	e.Time = cmp.Or(e.Time, now)
	if rc.Correct != nil {
		e.Time = rc.Correct(e.Time)
	}
	e.Host = rc.host
	rc.mu.Lock()
	defer rc.mu.Unlock()
	before := len(rc.queue.waiting)
	rc.queue.add(e.Clean(), now)
	if len(rc.queue.waiting) == before {
		return
	}
	rc.dirty = true
	if rc.idle == nil {
		rc.idle = make(chan struct{})
	}
	select {
	case rc.wake <- struct{}{}:
	default:
	}
}

// Flush waits until no event waits for a commit, or until ctx is done. Repeats that are still being counted do not
// wait.
func (rc *Recorder) Flush(ctx context.Context) {
	rc.mu.Lock()
	idle := rc.idle
	rc.mu.Unlock()
	if idle != nil {
		select {
		case <-idle:
		case <-ctx.Done():
		}
	}
}

// Run commits events until ctx is done, and then saves those that are left.
func (rc *Recorder) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		batch, next := rc.next(time.Now())
		wake := rc.wake
		timer := (<-chan time.Time)(nil)
		switch {
		case len(batch.Events) > 0:
			wake = nil
			timer = time.After(rc.commit(ctx, batch))
		case !next.IsZero():
			timer = time.After(time.Until(next))
		}
		select {
		case <-ctx.Done():
		case <-wake:
		case <-timer:
		}
	}
	rc.mu.Lock()
	rc.queue.release(time.Now().Add(maxHold))
	rc.dirty = true
	rc.mu.Unlock()
	rc.save()
	return nil
}

// next returns the batch to commit, which may be empty, and the time at which a repeat is due.
func (rc *Recorder) next(now time.Time) (state.RecordEvents, time.Time) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	due := rc.queue.release(now)
	if len(rc.batch.Events) == 0 {
		if rc.batch.Events = rc.queue.take(rc.host, now); len(rc.batch.Events) > 0 {
			rc.batch.Batch++
			rc.dirty = true
		}
	}
	return rc.batch, due
}

// commit tries to commit a batch, and returns the pause before the next attempt.
func (rc *Recorder) commit(ctx context.Context, batch state.RecordEvents) time.Duration {
	if rc.saved {
		rc.save() // after a crash, the file must not offer these events under another number
	}
	attempt, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	if _, err := rc.store.Commit(attempt, batch); err != nil {
		rc.log.Debug("failed to commit events", "error", err)
		rc.save()
		<-attempt.Done()
		return 0
	}
	rc.mu.Lock()
	rc.batch.Events = nil
	rc.dirty = true
	if len(rc.queue.waiting) == 0 && rc.idle != nil {
		close(rc.idle)
		rc.idle = nil
	}
	rc.mu.Unlock()
	if rc.saved {
		rc.save()
	}
	return batchInterval
}

// save makes the file hold the events that wait, or removes it if there are none.
func (rc *Recorder) save() {
	rc.mu.Lock()
	dirty := rc.dirty
	left := spool{rc.batch, rc.queue.waiting} // the queue only appends
	rc.dirty = false
	rc.mu.Unlock()
	if !dirty {
		return
	}
	var err error
	if rc.saved = len(left.Batch.Events)+len(left.Waiting) > 0; rc.saved {
		raw, _ := json.Marshal(left) // strings, numbers and current times
		err = atomicfile.WriteFile(rc.file, raw, 0o600)
	} else if err = os.Remove(rc.file); errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	if err != nil {
		rc.log.Warn("failed to save the events that wait for a commit", "file", rc.file, "error", err)
	}
}
