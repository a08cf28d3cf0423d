package monitor

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/scheduler/load"
)

// exchange moves tracks between hosts. A new owner fetches the track after a migration. A failover has no host to
// fetch from, so the owner sends each new point of the track to the standby's host.
type exchange struct {
	host  string
	peers *peer.Client
	log   *slog.Logger
	retry time.Duration // between two attempts to fetch a track

	mu      sync.Mutex
	fetches map[arrival]fetchAttempt

	sending sync.Mutex // held while tracks are sent
	sent    map[int]sentTrack
}

// arrival is one migration of a container to this host.
type arrival struct {
	container  int
	generation uint64
}

type fetchAttempt struct {
	at   time.Time
	done bool
}

// sentTrack is what the host of a standby last received.
type sentTrack struct {
	to  string
	end uint32
	at  time.Time
}

func newExchange(host string, peers *peer.Client, log *slog.Logger, retry time.Duration) *exchange {
	return &exchange{host: host, peers: peers, log: log, retry: retry, fetches: map[arrival]fetchAttempt{}}
}

// previousHosts returns the sources of the migrations of c since a time, the latest first. It returns none unless the
// last migration has brought c to its host.
func previousHosts(c *cluster.Container, since time.Time) (hosts []string) {
	for _, e := range slices.Backward(c.History) {
		if e.What != cluster.EventMoved {
			continue
		}
		failedOverSince := len(hosts) == 0 && e.To != c.Host
		if failedOverSince || !e.At.After(since) {
			break
		}
		hosts = append(hosts, e.From)
	}
	return hosts
}

// fetch returns the track of a container that has migrated here, once for each migration. Otherwise it returns nil.
func (x *exchange) fetch(ctx context.Context, c *cluster.Container, now time.Time) *load.Track {
	sources := previousHosts(c, now.Add(-trackTTL))
	if len(sources) == 0 {
		return nil
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	key := arrival{c.ID, c.Generation}
	if last := x.fetches[key]; last.done || now.Sub(last.at) < x.retry {
		return nil
	}
	maps.DeleteFunc(x.fetches, func(_ arrival, a fetchAttempt) bool { return now.Sub(a.at) > trackTTL })
	x.fetches[key] = fetchAttempt{at: now}

	ctx, cancel := context.WithTimeout(ctx, peer.DialTimeout)
	defer cancel()
	for _, from := range sources { // a host that had the container only for a moment may lack the track
		if from == x.host || !x.peers.Alive(from) {
			continue
		}
		t := load.NewTrack()
		err := x.peers.Call(ctx, from, api.RoutePeerUsageTrack.With(c.ID), nil, t)
		if err == nil && t.Born.Equal(c.Created) {
			x.fetches[key] = fetchAttempt{at: now, done: true}
			return t
		}
		x.log.Debug("failed to fetch usage history from a former host", "container", c.ID, "from", from, "error", err)
	}
	return nil
}

// sendToStandbys sends the changed tracks of highly available containers in the background, unless the last call is
// still sending. It repeats unchanged ones after saveInterval, because the receiver may have crashed.
func (x *exchange) sendToStandbys(
	ctx context.Context, owned []*cluster.Container, trackOf func(int) *load.Track, now time.Time,
) {
	if !x.sending.TryLock() {
		return
	}
	go func() {
		defer x.sending.Unlock()
		sent := map[int]sentTrack{}
		silent := map[string]bool{}
		for _, c := range owned {
			to := c.HA.Standby
			if to == "" || silent[to] || !x.peers.Alive(to) {
				continue
			}
			t := trackOf(c.ID)
			last := x.sent[c.ID]
			current := last.to == to && last.end == t.End() && now.Sub(last.at) < saveInterval
			if current || t.End() == 0 {
				sent[c.ID] = last
				continue
			}
			callCtx, cancel := context.WithTimeout(ctx, peer.DialTimeout)
			err := x.peers.Call(callCtx, to, api.RoutePeerStandbyTrack.With(c.ID), t, nil)
			silent[to] = callCtx.Err() != nil
			cancel()
			if err != nil {
				x.log.Debug("failed to send usage history to a standby", "container", c.ID, "to", to, "error", err)
				continue
			}
			sent[c.ID] = sentTrack{to: to, end: t.End(), at: now}
		}
		x.sent = sent
	}()
}

// wait blocks until no track is being sent.
func (x *exchange) wait() {
	x.sending.Lock()
	defer x.sending.Unlock()
}
