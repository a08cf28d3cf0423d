package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/sys/compression"
)

// outgoing is the owner's end of a session.
type outgoing struct {
	*link
	stream
	disks   []runtime.DiskReader
	replies chan time.Time // when each arrived
	scrub   scrub          // is part of the first sync
	first   bool           // the connection goes to the first address of the standby's host
}

// session sends syncs until one is final or something fails. The images had the given fingerprint at the given time.
func (l *link) session(c *cluster.Container, at time.Time, fingerprint string) (err error) {
	ctx, end := context.WithCancelCause(l.ctx)
	ctx = paced(ctx, l.Keeper.Turns, l.Store, l.id)
	defer func() {
		if err != nil && ctx.Err() != nil { // the other errors follow from the cause
			err = context.Cause(ctx)
		}
		end(nil)
	}()
	header := http.Header{"Connection": {"Upgrade"}, "Upgrade": {upgradeProtocol}}
	res, err := l.Peers.Transfer(ctx, l.standby, api.RoutePeerStandby.With(l.id), header)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { res.Body.Close() })
	conn, ok := res.Body.(io.ReadWriter)
	if !ok {
		return fmt.Errorf("host %s did not upgrade the connection", l.standby)
	}
	out := &outgoing{link: l, stream: newStream(conn, conn), replies: make(chan time.Time, 1)}
	out.first = !l.Peers.Transfers.Prefers(l.standby)
	if current, err := out.greet(at, fingerprint); err != nil || current {
		return err
	}

	locked, unlock, err := l.Locks.Share(ctx, c, lock.Disks, "a sync")
	if err != nil {
		return errBusy
	}
	defer unlock()
	defer context.AfterFunc(locked, func() { end(errBusy) })()
	if err := out.openDisks(ctx); err != nil {
		return ownFault{err}
	}
	f := &blockcopy.Follower{Sender: blockcopy.NewSender(out.disks...), Pause: l.pause, Salvage: true}
	defer f.Close()
	l.follower.Store(f)
	defer l.follower.Store(nil)
	if err := out.send(offer{f.Sizes(), l.Guard.Advance(c, false)}); err != nil {
		return err
	}
	if _, err := out.reply(); err != nil {
		return err
	}
	replied := time.Now()
	if err := out.offerMaps(f); err != nil {
		return err
	}
	if err := f.Learn(out.in); errors.Is(err, blockcopy.ErrMapsWrong) {
		l.Keeper.Record(c.MismatchEvent(l.standby))
		return err
	} else if err != nil {
		return fmt.Errorf("failed to read the checksums of %s: %w", l.standby, err)
	}
	go func() { end(out.readReplies(ctx)) }()
	return out.sendSyncs(ctx, f, replied)
}

// offerMaps sends the change maps of the disks.
func (out *outgoing) offerMaps(f *blockcopy.Follower) error {
	out.scrub = out.dueScrub()
	f.Recheck = out.scrub.extents
	if err := f.Offer(out, false); err != nil {
		return err
	}
	return out.flush()
}

// pause freezes the container for a sync. It fails while the container is being stopped, checkpointed or migrated. A
// sync can then end only in a gap between two writes.
func (l *link) pause(ctx context.Context, wait func(context.Context)) (time.Duration, error) {
	ctx, unlock, err := l.Locks.Share(ctx, l.container.Load(), lock.Root, "the pause of a sync")
	if err != nil {
		return 0, err
	}
	defer unlock()
	start := time.Now()
	err = l.Checkpointer.WhileFrozen(ctx, l.id, func() error { wait(ctx); return nil })
	if err != nil && ctx.Err() == nil {
		return 0, err
	}
	return time.Since(start), nil // a freeze that did not complete in time has stopped some processes
}

// greet reports whether the standby's copy is current.
func (out *outgoing) greet(at time.Time, fingerprint string) (bool, error) {
	if err := out.send(hello{out.assignment, fingerprint, cluster.CurrentLevel, compression.Version}); err != nil {
		return false, err
	}
	r, err := out.reply()
	if err != nil {
		return false, err
	}
	if err := compression.CheckPeer(out.Host, out.standby, r.Format); err != nil {
		return false, err
	}
	out.Writer = compression.NewWriter(out.Writer)
	out.final = ""
	if r.Current {
		out.final = fingerprint
		out.probed = at
		out.synced(at, nil)
		return true, nil
	}
	out.progress.update(func(p *progress) {
		if r.Usable && !p.usable {
			p.syncedAt = time.Now().Add(-r.Lag)
			p.answered = true
		}
		p.usable = r.Usable
		p.lost = !r.Usable
	})
	out.wakeReporter.Ring()
	return false, nil
}

// openDisks opens the disks of the locked container. It creates only those that never had data, so an empty disk
// cannot replace the copy of a lost one.
func (out *outgoing) openDisks(ctx context.Context) error {
	c := out.Store.State().Container(out.id) // a task may have ended while the lock was awaited
	if c == nil || c.Host != out.Host || assignmentOf(c) != out.assignment {
		return errBusy
	}
	if err := out.Guard.Prepare(ctx, c, ownership.Everything); err != nil {
		return err
	}
	spec, err := out.Spec(c)
	if err == nil {
		out.disks, err = out.Disks.ReadDisks(spec, out.volumes, true)
	}
	return err
}

// readReplies runs beside the syncs, so that an error of the standby interrupts a long one.
func (out *outgoing) readReplies(ctx context.Context) error {
	for {
		if _, err := out.reply(); err != nil {
			return err
		}
		select {
		case out.replies <- time.Now():
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (out *outgoing) sendSyncs(ctx context.Context, f *blockcopy.Follower, replied time.Time) error {
	for final := ""; ; {
		start := time.Now()
		c := out.container.Load()
		out.urgent.Store(false)
		pass, err := f.Follow(ctx, out, c.RPO())
		if errors.As(err, new(*fs.PathError)) {
			return ownFault{err}
		}
		var disks []cluster.Stamp
		if err == nil {
			disks = out.Guard.Advance(c, pass.Bytes > 0)
			err = out.send(commit{Disks: disks, After: pass.Flushed.Sub(replied), Final: final})
		}
		if err != nil {
			return err
		}
		select {
		case replied = <-out.replies:
		case <-ctx.Done():
			if len(out.replies) == 0 { // the standby disconnects after its reply to a final sync
				return ctx.Err()
			}
		}
		var stat *api.SyncStat
		if pass.Bytes > 0 || pass.Pauses > 0 {
			stat = &api.SyncStat{
				DurationMS: time.Since(start).Milliseconds(), PauseUS: pass.Pause.Microseconds(), Pauses: pass.Pauses,
				Bytes: pass.Bytes,
			}
		}
		out.progress.update(func(p *progress) { p.confirmed = cluster.TipsOf(disks) })
		out.synced(pass.Flushed, stat)
		out.stripe = out.scrub.end
		if final != "" {
			out.final = final
			out.probed = start
			return nil
		}
		if out.first && out.Peers.Transfers.Prefers(out.standby) {
			return errRedial
		}
		if final, err = out.unmountIfStopped(); err != nil {
			return ownFault{err}
		}
		wait := out.interval()
		if stat == nil { // idle containers sync at the same instants, so that both agents wake up less often
			wait -= start.Sub(start.Truncate(wait))
		}
		for final == "" && ctx.Err() == nil && time.Since(start) < wait {
			// A change of the record may be a stop, whose final sync should not wait.
			if out.urgent.Load() || out.container.Load() != c {
				break
			}
			_ = out.wakeSender.Sleep(ctx, wait-time.Since(start))
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if final == "" && !out.urgent.Load() && out.dueScrub().touches(f.Sizes()) {
			return errRedial
		}
	}
}

// unmountIfStopped unmounts the disks and returns their fingerprint if nothing else uses them. The next sync is then
// final: it contains every write that does not change the fingerprint.
func (out *outgoing) unmountIfStopped() (fingerprint string, _ error) {
	if st, err := out.Inspector.Status(out.id); err != nil || st.Running {
		return "", err
	}
	if out.Store.State().ActiveMigration(out.id) != nil {
		return "", errBusy // if the migration fails, it starts the container without asking for the disks
	}
	for round := range 2 { // the second one proves that nothing was mounted before the fingerprint was taken
		idle := true
		for _, d := range out.disks {
			if d, ok := d.(runtime.Unmounter); ok {
				unmounted, err := d.Unmount()
				if err != nil {
					return "", err
				}
				idle = idle && unmounted
			}
		}
		if !idle {
			return "", nil
		}
		if round == 0 {
			fingerprint = out.fingerprint()
		}
	}
	if fingerprint == "" {
		return "", errBusy // an open image was deleted; the next session reports that
	}
	return fingerprint, nil
}
