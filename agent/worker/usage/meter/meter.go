// Package meter turns the kernel's CPU and traffic counters of this host's containers into reports for the usage
// records. A file holds the last readings together with what is not committed yet, so that a new agent neither loses
// nor repeats anything.
//
// The one rule for callers: call Measure immediately before and after anything that resets a container's counters.
package meter

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/billing"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

const (
	// interval is the time between two measurements of all containers. It leaves a minute for an election.
	interval = state.UsageTimeout - time.Minute
	// pause is the shortest time between two reports that Run sends because containers have stopped or left.
	pause = time.Second
	// attempt limits one attempt to commit.
	attempt = 3 * time.Second
)

// Store is the replicated state; see store.Store.
type Store interface {
	State() *state.State
	Commit(ctx context.Context, c state.Command) (any, error)
	WaitReplayed(ctx context.Context) bool
}

// Counters reads the kernel's counters; see worker.Stats.
type Counters interface {
	// CPUTime returns fs.ErrNotExist for a container without a cgroup.
	CPUTime(id int) (int64, error)
	Traffic(id int) (runtime.Traffic, error)
}

// Meter measures and reports the usage of this host's containers. It is safe for concurrent use after Open.
type Meter struct {
	Host     string
	Store    Store
	Counters Counters
	Log      *slog.Logger
	File     string // holds the tally
	Dir      string // has a directory for each container on this host, named by its CTID

	wake     wait.Bell
	flushing chan struct{} // has an element during a Flush

	mu        sync.Mutex
	tally     tally
	dirty     bool              // the file is older than the tally
	due       bool              // a report is wanted, even an empty one
	committed state.ReportUsage // the last one, which the replica may not have yet
}

// Open reads the file. Call it first.
func (m *Meter) Open() {
	m.wake = wait.NewBell()
	m.flushing = make(chan struct{}, 1)
	raw, err := os.ReadFile(m.File)
	if err == nil {
		err = json.Unmarshal(raw, &m.tally)
	}
	if err == nil && m.tally.Readings != nil {
		return
	}
	if !errors.Is(err, fs.ErrNotExist) {
		m.Log.Warn("failed to read the usage that was not reported yet", "file", m.File, "error", err)
	}
	// Any part of the present counters may have been reported, so counting continues from their values.
	m.tally = tally{Readings: map[int]reading{}, Swept: time.Now().UnixMilli()}
	present, _ := os.ReadDir(m.Dir) // a new host has none
	for _, entry := range present {
		if id, err := strconv.Atoi(entry.Name()); err == nil {
			now, err := m.read(id)
			m.tally.Readings[id] = reading{counters: now, Unread: err != nil}
		}
	}
}

// read returns the counters of a container. A counter that does not exist is 0.
func (m *Meter) read(id int) (counters, error) {
	cpu, err := m.Counters.CPUTime(id)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return counters{}, err
	}
	traffic, err := m.Counters.Traffic(id)
	return counters{cpu, cluster.Traffic(traffic)}, err
}

// Measure reads the counters of a container. If they were reset, Run reports at once. Measure waits for neither the
// disk nor the cluster.
func (m *Meter) Measure(id int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	last := m.tally.Readings[id]
	now, err := m.read(id)
	if _, reset := now.since(last.counters); err == nil && reset {
		now, err = m.read(id) // the first sum may include some of the counters that were being deleted
	}
	if err != nil {
		m.Log.Warn("failed to read the usage counters of a container", "container", id, "error", err)
		return
	}
	if m.tally.record(m.Host, id, m.Store.State().Container(id), now, time.Now().UnixMilli()) {
		m.dirty = true
		m.due = m.due || len(m.tally.Waiting) > 0
		m.wake.Ring()
	}
}

// Sweep measures all containers, and makes a report due unless the host has nothing to say.
func (m *Meter) Sweep() {
	started := time.Now().UnixMilli()
	active := false
	m.mu.Lock()
	ids := slices.Collect(maps.Keys(m.tally.Readings))
	m.mu.Unlock()
	had := len(ids) > 0
	for _, c := range m.Store.State().On(m.Host) {
		ids = append(ids, c.ID)
		active = active || billing.RateOf(c).Active()
	}
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		m.Measure(id)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.tally.Swept = started
	m.dirty = m.dirty || had || len(m.tally.Readings) > 0
	m.due = m.due || active || len(m.tally.Waiting) > 0
}

// Run measures and reports until ctx is done. It also measures at the start of each month, and after the replay of the
// log, because the replica may not have shown the containers before that.
func (m *Meter) Run(ctx context.Context) error {
	replayed := make(chan bool, 1)
	go func() { replayed <- m.Store.WaitReplayed(ctx) }()
	sweep := time.NewTimer(0)
	defer sweep.Stop()
	for {
		select {
		case <-ctx.Done():
			m.Sweep()
			m.flushing <- struct{}{}
			defer func() { <-m.flushing }()
			if err := m.save(); err != nil {
				m.Log.Warn("failed to save the usage that was not reported yet", "error", err)
			}
			return nil
		case <-replayed:
			m.Sweep()
		case <-sweep.C:
			now := time.Now()
			sweep.Reset(min(interval, (billing.MonthOf(now.UnixMilli()) + 1).Start().Sub(now)))
			m.Sweep()
		case <-m.wake:
		}
		if err := m.Flush(ctx); err != nil {
			m.Log.Debug("failed to report usage", "error", err)
			m.wake.Ring()
		}
		_ = wait.Sleep(ctx, pause) // the loop handles the end of ctx
	}
}

// Flush commits the reports that are due. It gives up after a few seconds, and Run then tries again.
func (m *Meter) Flush(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, attempt)
	defer cancel()
	select {
	case m.flushing <- struct{}{}:
		defer func() { <-m.flushing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	// The first round may find a report whose commit has failed before.
	for range 2 {
		report := m.next()
		// The file must have the report first. Otherwise the next agent would report the same usage again.
		if err := m.save(); err != nil || report == nil {
			return err
		}
		if _, err := m.Store.Commit(ctx, *report); err != nil {
			return err
		}
		m.mu.Lock()
		m.committed = *report
		m.tally.Report = nil // the file keeps it, because a repetition is harmless
		m.mu.Unlock()
	}
	return nil
}

// next returns the report to commit, or nil.
func (m *Meter) next() *state.ReportUsage {
	m.mu.Lock()
	defer m.mu.Unlock()
	if t := &m.tally; t.Report == nil && m.due {
		// Each of the three may be too low: after the loss of the file, on a stale replica, or with a wrong clock.
		t.Number = max(t.Number, m.Store.State().LastUsageReport(m.Host), time.Now().UnixMicro()) + 1
		t.Report = &state.ReportUsage{Host: m.Host, Number: t.Number, Uses: t.take()}
		m.due = false
		m.dirty = true
	}
	return m.tally.Report
}

// save writes the file. If that fails, as on a full disk, it deletes the file, so that reports can continue.
func (m *Meter) save() error {
	m.mu.Lock()
	if !m.dirty {
		m.mu.Unlock()
		return nil
	}
	raw, _ := json.Marshal(m.tally) // numbers and strings
	m.dirty = false
	m.mu.Unlock()
	failed := atomicfile.WriteFile(m.File, raw, 0o600)
	if failed == nil {
		return nil
	}
	err := os.Remove(m.File)
	if err == nil {
		err = atomicfile.Sync(filepath.Dir(m.File))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.dirty = true
		return fmt.Errorf("failed to write or delete %s: %w", m.File, errors.Join(failed, err))
	}
	m.Log.Warn("failed to save the usage that was not reported yet", "error", failed)
	return nil
}

// Traffic returns the traffic of a container on this host since its creation, including that on other hosts.
func (m *Meter) Traffic(c *cluster.Container) cluster.Traffic {
	m.Measure(c.ID)
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.Store.State()
	key := billing.KeyOf(c)
	total := s.Traffic(c)
	add := func(uses []billing.Use) {
		for _, u := range uses {
			if u.Key == key {
				total = total.Plus(u.Traffic)
			}
		}
	}
	add(m.tally.Waiting[c.ID])
	for _, report := range []*state.ReportUsage{&m.committed, m.tally.Report} {
		if report != nil && report.Number > s.LastUsageReport(m.Host) {
			add(report.Uses)
		}
	}
	return total
}
