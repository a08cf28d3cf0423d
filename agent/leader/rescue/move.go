package rescue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/migrations"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
	"github.com/vzcluster/vzcluster/scheduler"
)

// failure is an error that says that a method does not work. Any other error, such as a lock or an election, is no
// reason to restart the container.
type failure struct {
	why       string
	transient bool // the method deserves a second try
}

func (f failure) Error() string { return f.why }

// move is one attempt to move a container.
type move struct {
	*migrations.Controller
	lease     time.Duration
	container *cluster.Container // its latest record
	tried     bool               // a method has failed
}

// run tries one method after the other, and decides again before each. It returns why the container stays, or "" if it
// has moved, need not move any more, or is busy.
func (m *move) run(ctx context.Context) (why string) {
	var failures []string
	failed := map[method]bool{}
	for m.refresh() {
		d := decide(m.observe())
		left := slices.DeleteFunc(d.methods, func(how method) bool { return failed[how] })
		if len(left) == 0 {
			return cmp.Or(strings.Join(failures, "; "), d.why)
		}

		err := m.try(ctx, left[0], d.targets)
		if err == nil {
			return ""
		}
		var f failure
		if !errors.As(err, &f) {
			return err.Error()
		}
		if m.tried || !f.transient {
			failed[left[0]] = true
			failures = append(failures, fmt.Sprintf("%s: %s", left[0], f.why))
		}
		m.tried = true
	}
	return ""
}

// refresh reads the container's record, and reports whether it should still move now.
func (m *move) refresh() bool {
	s := m.Store.State()
	c := s.Container(m.container.ID)
	h := s.Host(m.container.Host)
	if h == nil || !stranded(c, h) {
		return false
	}
	m.container = c
	return !busy(c, h) && m.Peers.Follows(h.Name)
}

func (m *move) observe() view {
	s := m.Store.State()
	c := m.container
	return view{
		container:      c,
		hosts:          slices.DeleteFunc(s.Workers(), func(h *cluster.Host) bool { return !m.Peers.Healthy(h.Name) }),
		standbyAllowed: s.Host(c.HA.Standby) != nil && s.Forbids(c, c.HA.Standby) == "",
		now:            time.Now(),
	}
}

// try returns nil once the container has moved, or should not move any more.
func (m *move) try(ctx context.Context, how method, targets []string) error {
	if err := m.waitForLease(ctx); err != nil || !m.refresh() {
		return err
	}
	if how == failover {
		return m.failOver(ctx)
	}
	return m.migrate(ctx, how, targets)
}

// waitForLease fails unless the owner answers and holds the lease. Package failover handles the other cases. After an
// aborted failover, the container stays fenced until the next renewal.
func (m *move) waitForLease(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, m.lease)
	defer cancel()
	for {
		var fenced []int
		err := m.Peers.Call(ctx, m.container.Host, api.RoutePeerFenced, nil, &fenced)
		if err == nil && !slices.Contains(fenced, m.container.ID) {
			return nil
		}
		if wait.Sleep(ctx, m.lease/50) != nil {
			return errors.New("it is fenced, or its host does not respond")
		}
	}
}

func (m *move) migrate(ctx context.Context, how method, targets []string) error {
	c := m.HoldSleep(ctx, m.container)
	op := cluster.Operation{ID: store.NewID(), Why: cluster.LeftNetworkFault}
	switch {
	case c.State != cluster.Running:
		op.Mode = cluster.ModeOffline
	case how == nearLive:
		op.Mode = cluster.ModeNearLive
	default:
		op.Mode = cluster.ModeLive
		op.MaxDowntimeMS = int64(c.Rules.MaxDowntimeMS)
		op.Force = true // a failover would end the exec sessions too
	}

	err := m.Placement.Exclusive(func() error {
		to := m.place(c, targets)
		if to.Host == "" {
			return failure{why: to.Why}
		}
		op.To = to.Host
		_, err := m.Begin(ctx, c, op)
		return err
	})
	if err != nil {
		return err
	}

	ended, err := m.Store.WaitOperation(ctx, op.ID)
	if err != nil {
		return err
	}
	if ended.Status != cluster.OpDone {
		return failure{why: ended.Error, transient: !ended.Refused}
	}
	return nil
}

// place chooses one of the targets by the container's rules.
func (m *move) place(c *cluster.Container, targets []string) scheduler.Decision {
	s := m.Store.State()
	snap := m.Placement.Snapshot(c.Digest)
	for i, h := range snap.Hosts {
		snap.Hosts[i].NetworkFault = !slices.Contains(targets, h.Name)
	}
	return scheduler.Place(snap, scheduler.Request{
		ID: c.ID, Need: s.NeedElsewhere(c), Rules: s.Constrained(c).PlacementRules(), Exclude: c.Host,
	})
}

// failOver accepts no loss, so the owner aborts the failover if its last sync fails.
func (m *move) failOver(ctx context.Context) error {
	c := m.container
	begun, err := store.CommitAs[*cluster.Container](ctx, m.Store, state.BeginFailover{
		ID: c.ID, Host: c.Host, Generation: c.Generation, Forced: true, NetworkFault: true, At: time.Now().UTC(),
	})
	if err != nil {
		return err
	}

	var now *cluster.Container
	err = m.Store.WaitFor(ctx, func(s *state.State) bool {
		now = s.Container(c.ID)
		return now == nil || now.HA.Failover.Attempt != begun.HA.Failover.Attempt
	})
	if err != nil || now == nil {
		return err
	}
	if now.Host == c.Host {
		return failure{why: "its last sync failed, or " + c.HA.Standby + " could not take over"}
	}
	return nil
}
