package replica

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

const (
	// The delay after a failed session doubles. Its limit is higher if the session may have read all data.
	firstRetry    = 100 * time.Millisecond
	maxDialRetry  = time.Second
	maxRetry      = 15 * time.Second
	probeInterval = 30 * time.Second // how often the standby of a stopped container is asked whether it has its copy
	recentSyncs   = 256
)

// link replicates one container for one assignment. One goroutine sends syncs, and another one reports to the cluster,
// so that syncs go on without a leader.
type link struct {
	*Syncer
	assignment
	id      int
	standby string
	volumes []string
	ctx     context.Context
	cancel  context.CancelFunc
	// since is the earliest time of a write that the standby may lack, according to the record when the link began. It
	// is zero if that record does not tell.
	since time.Time

	container                atomic.Pointer[cluster.Container] // the latest record with this assignment
	follower                 atomic.Pointer[blockcopy.Follower]
	urgent                   atomic.Bool // SyncNow waits
	wakeSender, wakeReporter wait.Bell
	progress                 tracker

	// The sender's own fields.
	final  string    // the fingerprint of the images if the standby has them as they are
	probed time.Time // when the standby last confirmed that
	stripe int64     // the next one to scrub
}

func newLink(ctx context.Context, s *Syncer, c *cluster.Container) *link {
	l := &link{
		Syncer: s, assignment: assignmentOf(c), id: c.ID, standby: c.HA.Standby, volumes: c.ReplicatedVolumes(),
		wakeSender: wait.NewBell(), wakeReporter: wait.NewBell(),
	}
	l.ctx, l.cancel = context.WithCancel(ctx)
	l.progress.changed = make(chan struct{})
	l.progress.now.syncedAt = time.Now()
	l.stripe = stripeAt(time.Now(), s.ScrubPeriod, c.ID)
	if !c.HA.Lagging && !c.HA.Stale && !c.HA.CopyLost {
		l.since = time.Now().Add(-c.RPO())
	}
	return l
}

// unsynced returns an upper bound for the time whose writes the standby lacks. Unlike the lag, it leaves out the time
// for which this host was down.
func (l *link) unsynced(p progress) time.Duration {
	switch {
	case p.idleAt.After(p.syncedAt):
		return time.Since(p.idleAt)
	case p.answered && p.syncedAt.After(l.since):
		return time.Since(p.syncedAt)
	case l.since.IsZero():
		return unknownLag
	}
	return time.Since(l.since)
}

// unknownLag exceeds every maximum lag.
const unknownLag = cluster.MaxLagLimit + time.Hour

// interval is the time between the starts of two syncs. The lag peaks at the interval plus the duration of a sync.
func (l *link) interval() time.Duration { return l.container.Load().RPO() / 2 }

// dueScrub returns the stripes whose time has come.
func (l *link) dueScrub() scrub {
	return scrubBetween(l.stripe, stripeAt(time.Now(), l.ScrubPeriod, l.id))
}

// run opens one session after the other until the link ends.
func (l *link) run() {
	retry := wait.Backoff{First: firstRetry}
	for l.ctx.Err() == nil {
		before, _ := l.progress.get()
		err := l.attempt()
		if now, _ := l.progress.get(); now.syncs != before.syncs {
			retry.Reset()
		}
		switch {
		case l.ctx.Err() != nil, errors.Is(err, errRedial):
		case err == nil:
			_ = l.wakeSender.Sleep(l.ctx, min(l.interval(), probeInterval))
		case errors.Is(err, errBusy):
			retry.Reset()
			l.fail(err)
			_ = l.wakeSender.Sleep(l.ctx, maxDialRetry)
		default:
			if l.fail(err) && !errors.Is(err, errEnded) {
				l.Log.Warn("failed to sync a container", "container", l.id, "standby", l.standby, "error", err)
			}
			retry.Max = maxRetry
			if errors.Is(err, peer.ErrDial) {
				retry.Max = maxDialRetry
			}
			_ = l.wakeSender.Sleep(l.ctx, retry.Next())
		}
	}
}

// errBusy means that syncs have given way to something else.
var errBusy = errors.New("syncs wait until the container has started or its operation has ended")

// errRedial ends a session between two syncs, so that the next one uses the transfer address, or begins with a scrub.
var errRedial = errors.New("a new session of syncs is needed")

// ownFault marks an error that another standby would not cure.
type ownFault struct{ error }

func (e ownFault) Unwrap() error { return e.error }

// faultedError is the reason of a container's disk fault.
type faultedError string

func (e faultedError) Error() string { return string(e) }

// unusable reports whether err says that this host has no disks that it could send.
func unusable(err error) bool {
	return errors.As(err, new(*ownership.MissingError)) || errors.As(err, new(*ownership.OutdatedError)) ||
		errors.As(err, new(faultedError))
}

// serves reports whether the link has the assignment of c.
func (l *link) serves(c *cluster.Container) bool {
	return l.container.Load() == c || l.assignment == assignmentOf(c)
}

// attempt runs a session unless the standby is known to be current. It returns nil only if the standby is.
func (l *link) attempt() error {
	c := l.container.Load()
	if l.Store.State().OnSharedStorage(c) {
		return l.attemptShared(c)
	}
	now := time.Now()
	fingerprint := l.fingerprint()
	urgent := l.urgent.Swap(false)
	unchanged := l.final != "" && l.final == fingerprint
	mustAsk := urgent || c.HA.CopyLost || now.Sub(l.probed) >= probeInterval
	if unchanged && !mustAsk {
		l.synced(now, nil)
		return nil
	}
	if unchanged { // nothing was written, even if the standby does not answer now
		l.progress.update(func(p *progress) { p.idleAt = now })
	}
	if c.Operation != "" || c.Waiting() {
		return errBusy
	}
	if c.DiskFault != nil { // comparing all blocks would spread the damage of a disk to the only good copy
		return ownFault{faultedError(c.DiskFault.Reason)}
	}
	if due, err := l.Keeper.awaitsPromotion(c); err != nil || due {
		return errors.Join(err, errBusy)
	}
	if c.State == cluster.Starting { // a session would only delay the start
		if st, err := l.Inspector.Status(l.id); err != nil || !st.Running {
			return errors.Join(err, errBusy)
		}
	}
	return l.session(c, now, fingerprint)
}

// fingerprint changes whenever an image is written or replaced. Mounting an image writes it.
func (l *link) fingerprint() string {
	parts := []string{l.Host}
	for _, image := range l.Disks.ImagePaths(l.id, l.volumes) {
		info, err := l.Disks.StatImage(image)
		if err != nil {
			return ""
		}
		parts = append(parts, info.Stamp)
	}
	return strings.Join(parts, ",")
}

// synced records that the standby has the disks as they were at an instant. stat is nil if no data was sent.
func (l *link) synced(at time.Time, stat *api.SyncStat) {
	l.progress.update(func(p *progress) {
		p.syncs++
		if stat != nil {
			p.sent++
			stat.Number = p.sent
			stat.At = time.Now()
			if p.usable {
				stat.LagMS = time.Since(p.syncedAt).Milliseconds()
			}
			p.recent = append(p.recent[max(0, len(p.recent)+1-recentSyncs):], *stat)
		}
		p.usable = true
		p.lost = false
		p.syncedAt = at
		p.problem = ""
		p.answered = true
		p.failingSince = time.Time{}
		p.unusable = nil
	})
	l.wakeReporter.Ring()
}

// fail records why a session has failed, and reports whether the reason is new.
func (l *link) fail(err error) (news bool) {
	l.progress.update(func(p *progress) {
		news = p.problem != err.Error()
		p.problem = err.Error()
		p.failures++
		p.unusable = nil
		if unusable(err) {
			p.unusable = err
		}
		if errors.Is(err, errBusy) || errors.As(err, new(ownFault)) {
			p.failingSince = time.Time{}
		} else if p.failingSince.IsZero() {
			p.failingSince = time.Now()
		}
	})
	return news
}

// progress is what the owner knows about the standby's copy.
type progress struct {
	usable       bool         // the standby has said that it has a complete copy
	lost         bool         // it has said that it has none
	syncedAt     time.Time    // the start of the link until the standby has answered
	answered     bool         // syncedAt is from the standby
	idleAt       time.Time    // when the images were last found as they were in a final sync
	confirmed    cluster.Tips // of the last sync
	failingSince time.Time    // zero unless the last session failed because of the standby or the way to it
	unusable     error        // why the last session found no current disks on this host, or nil
	problem      string
	recent       []api.SyncStat

	syncs, sent, failures uint64 // counts; sent is that of the syncs with data
}

// tracker shares a progress between goroutines.
type tracker struct {
	mu      sync.Mutex
	now     progress
	changed chan struct{}
}

// get returns the progress, and a channel that is closed when it changes.
func (t *tracker) get() (progress, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.now, t.changed
}

func (t *tracker) update(change func(*progress)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	change(&t.now)
	close(t.changed)
	t.changed = make(chan struct{})
}
