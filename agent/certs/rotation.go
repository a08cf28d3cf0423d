package certs

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

// phaseTimeout limits how long a phase waits for a host that seems to be up but does not report. Such a host appears to
// be down from then on, until it has caught up.
const phaseTimeout = 30 * time.Second

// Rotation is the leader's duty that rotates the CA and the gossip key. Its progress is in the replicated state. Each
// term needs a new one.
type Rotation struct {
	Store   *store.Store
	Peers   *peer.Client
	Timing  config.Timing
	Log     *slog.Logger
	Started time.Time // when the term started

	version uint64
	since   time.Time // when this term first saw version
}

// Tick begins a rotation that is due, or advances one that all live hosts have followed.
func (r *Rotation) Tick(ctx context.Context, now time.Time) (err error) {
	s := r.Store.State()
	t := s.Trust()
	if t.Version != r.version {
		r.version = t.Version
		r.since = now
	}
	switch {
	case t.Phase != cluster.RotationDone:
		if !r.waits(s, now) {
			_, err = r.Store.Commit(ctx, state.AdvanceRotation{Version: t.Version})
		}
	case t.Due:
		err = r.begin(ctx, s, now)
	}
	if errors.Is(err, cluster.ErrStale) {
		return nil // the next tick sees the change
	}
	return err
}

// waits reports whether a host that is up has yet to reach the current phase.
func (r *Rotation) waits(s *state.State, now time.Time) bool {
	settled := now.Sub(r.Started) >= r.Timing.DeadHost/4 // a new leader first gives gossip time to see all hosts
	return now.Sub(r.since) < phaseTimeout && slices.ContainsFunc(s.Hosts(), func(h *cluster.Host) bool {
		if h.Certificate.Reached(s.Trust()) {
			return false
		}
		mayBeUp := !settled && h.State.Awake()
		return r.Peers.Follows(h.Name) || mayBeUp
	})
}

// begin commits new secrets, once no removed host can receive the log.
func (r *Rotation) begin(ctx context.Context, s *state.State, now time.Time) error {
	if slices.ContainsFunc(r.Store.Raft.Members(), func(m raftstore.Member) bool { return s.Host(m.Name) == nil }) {
		return nil
	}
	r.Peers.Links.CloseRemoved()
	cert, key, err := trust.NextCA(s.Settings().CACert)
	if err != nil {
		return err
	}
	_, err = r.Store.Commit(ctx,
		state.BeginRotation{
			Version: s.Trust().Version, CACert: cert, CAKey: key, GossipKey: trust.NewGossipKey(), At: now.UTC(),
		})
	if err == nil {
		fingerprint, _ := trust.CAHash(cert) // NextCA has made it
		r.Log.Info("replaced the cluster's CA", "fingerprint", fingerprint)
	}
	return err
}
