package migrate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// Target carries out migrations to this host.
type Target struct {
	Name   string // of this host
	Host   TargetHost
	Ledger Ledger
	Copy   Copier
	// Memory opens the store for pages in an images folder. Charge is asked before room is taken; an error refuses it.
	Memory func(images string, charge func(bytes int64) error) (PageStore, error)
	Fill   Filler // nil: CRIU restores everything
	// Lazy makes ready, while the source runs, what looks after a copy that lacks memory. Nil: there is no post-copy.
	Lazy  func(container int) (Bringer, error)
	Disk  Disk
	Dir   string // on it, for checkpoints and journals
	Hook  Hook
	Log   *slog.Logger
	Shelf *Shelf // may be nil: then nothing is kept
	// Spec makes the specification of a container from its record and sees to it that its template is here.
	Spec func(ctx context.Context, ct *cluster.Container) (runtime.Spec, error)
	// Record stores the ownership record of a container before its layer arrives; nil: none is stored.
	Record func(ct *cluster.Container) error
	// Unfit names what is in the way of taking a container here; nil: nothing is looked at.
	Unfit func(ctx context.Context, ct *cluster.Container, o Offer) []Blocker
	// Fetching says how large the template is that Spec will have to get first, 0: none; nil: the source is not told.
	Fetching func(ct *cluster.Container) int64

	waiting waiting
}

// arrival is one migration as the target sees it.
type arrival struct {
	*Target
	peer       string
	s          *stream
	op         *cluster.Operation
	spec       runtime.Spec
	images     string
	disks      DiskReceiver           // nil: not open
	copied     bool                   // the last pass has arrived
	pages      PageStore              // nil: none came yet
	bringer    Bringer                // in a post-copy migration
	lacking    Lacking                // the same, from the restore on
	source     atomic.Pointer[stream] // that is asked for memory
	renewed    io.Closer              // the connection in place of one that broke meanwhile, nil: none; with the lock of waiting
	committing atomic.Bool            // the commit is about to be asked for, or was
	// What has become of that: all of the memory is there, or the copy was ended.
	complete, dead bool
	ending         chan struct{} // full while the copy is ended for want of memory, and for dead; no mutex: a simulation stands still where one is waited for
	kept           KeptMemory    // from when the container left this host; nil: none, or it is in pages
	journal        journal
	clock          *stopwatch
	asked          bool // for the commit
	committed      bool // and that was the answer
	running        bool // the source's copy ran when the migration began, so ours must in the end
	// Both go on while the checkpoint arrives: mounting the root, and putting the last changes of the layer on disk.
	root, synced background
	filled       background // the last of the memory, beside the commit

	sharedPages int64 // bytes by which the checkpoint exceeds the memory in use; Unfit has found disk space for them
}

// Serve answers one migration stream from peer, whose name was authenticated. It returns when the container runs here
// and the source knows, or when nothing of it is left here. Claim is called once the operation is known, with its id; the
// caller keeps others away from it until Serve returns.
func (t *Target) Serve(ctx context.Context, conn io.ReadWriteCloser, peer string, claim func(operation string) error) error {
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	a := &arrival{Target: t, peer: peer, s: newStream(conn), clock: newStopwatch()}
	late := time.AfterFunc(helloTime, func() { conn.Close() })
	k, body, err := a.s.receive()
	if late.Stop(); err == nil && k == msgAgain {
		return t.again(conn, a.s, body, peer)
	}
	defer a.closeDisks()
	if err := a.hello(ctx, letter{k, body, err}, claim); err != nil {
		if a.explain(conn, err); a.spec.ID != 0 { // its place was begun with
			dropKept(a.kept)
			return errors.Join(err, a.discard(ctx))
		}
		return err
	}
	defer func() { dropKept(a.kept) }()
	defer a.closePages()
	defer a.letGo()
	if err := a.receive(ctx); err != nil {
		err = a.Host.Blame(a.spec.ID, err)
		_, _ = a.root.wait(), a.filled.wait() // nothing is taken away while it is being made
		err = errors.Join(err, a.salvage(ctx), a.abandon(ctx, err))
		a.explain(conn, err)
		_ = a.synced.wait() // nor while it is written out, but the source need not wait for that
		a.closeDisks()
		if a.asked { // only the ledger knows whether there is a way back
			return errors.Join(err, t.Recover(ctx, a.op, a.spec))
		}
		return errors.Join(err, a.putBack(ctx))
	}
	return nil
}

// helloTime is how long a peer that has connected may say nothing.
const helloTime = 10 * time.Second

// explainTime is how long the source has to read why the target gives up.
const explainTime = 3 * time.Second

// explain tells the source what went wrong here. What the source still sends is read and thrown away: to close with
// data unread would reset the connection, and the reason would be lost with it.
func (a *arrival) explain(conn io.ReadWriteCloser, reason error) {
	hangUp := time.AfterFunc(explainTime, func() { conn.Close() })
	defer hangUp.Stop()
	if err := a.s.send(msgError, errorMsg{runtime.Explain(reason, a.Name)}); err == nil {
		_, _ = io.Copy(io.Discard, conn) // ends when the source hangs up
	}
}

// hello checks that the operation is real, runs, and is from the peer to us.
func (a *arrival) hello(ctx context.Context, first letter, claim func(string) error) error {
	var hello helloMsg
	if first.err != nil {
		return first.err
	}
	if err := a.s.is(first.k, first.body, msgHello, &hello, a.peer); err != nil {
		return err
	}
	if hello.Version != Version {
		return fmt.Errorf("host %s speaks version %d of the migration protocol, %s speaks %d; upgrade the older one", a.peer, hello.Version, a.Name, Version)
	}
	if _, _, err := a.announced(ctx, hello.Operation); err != nil {
		return err
	}
	if err := claim(hello.Operation); err != nil {
		return err
	}
	// Before the claim it may have ended, and a later migration may have brought the container here.
	op, ct, err := a.announced(ctx, hello.Operation)
	if err != nil {
		return err
	}
	if a.Unfit != nil && hello.Offer != nil {
		if found := a.Unfit(ctx, ct, *hello.Offer); len(found) > 0 {
			return fmt.Errorf("%w: %s", ErrRefused, found[0])
		}
	}
	if hello.Offer != nil {
		a.sharedPages = hello.Offer.Need.Memory.Shared
	}
	return a.makeReady(ctx, hello, op, ct)
}

// announced reads an operation that must be a running migration from the peer to us.
func (a *arrival) announced(ctx context.Context, id string) (*cluster.Operation, *cluster.Container, error) {
	op, ct, err := a.Ledger.Read(ctx, id)
	if err != nil {
		return nil, nil, fmt.Errorf("read the migration's record: %w", err)
	}
	if op.Kind != cluster.OpMigrate || op.Status != cluster.OpRunning || op.From != a.peer || op.To != a.Name {
		return nil, nil, fmt.Errorf("operation %s is no running migration from %s to %s", op.ID, a.peer, a.Name)
	}
	return op, ct, nil
}

// makeReady clears the place for the copy, takes up what an earlier try has left aside, and tells the source to begin.
func (a *arrival) makeReady(ctx context.Context, hello helloMsg, op *cluster.Operation, ct *cluster.Container) (err error) {
	if err := a.Hook.at(PointTargetHello, op.ID); err != nil {
		return err
	}
	a.op, a.images = op, a.imagesOf(op.ID)
	a.running = ct.Desired == cluster.WantRunning
	if a.Fetching != nil {
		if size := a.Fetching(ct); size > 0 {
			if err := a.s.send(msgFetch, fetchMsg{size}); err != nil {
				return err
			}
		}
	}
	if a.spec, err = a.Spec(ctx, ct); err != nil {
		return err
	}
	a.spec.Generation = op.Generation + 1
	// Whatever an earlier try has left, and is not kept aside, would mix with what comes now.
	if err := a.Host.Destroy(ctx, a.spec.ID); err != nil {
		return err
	}
	if err := a.welcome(hello); err != nil {
		return err
	}
	if a.Record != nil {
		if err := a.Record(ct); err != nil {
			return err
		}
	}
	if a.disks, err = a.Copy.Write(a.spec, op.Volumes, hello.Disks); err != nil {
		return err
	}
	if err := a.Hook.at(PointTargetCleared, op.ID); err != nil {
		return err
	}
	// The folder above is closed to everybody else; CRIU reads images as the container's root, who can reach this one
	// only through CRIU's descriptor.
	if err := errors.Join(a.Disk.RemoveAll(a.images), a.Disk.MkdirAll(a.images, 0o755)); err != nil {
		return fmt.Errorf("make the folder for the checkpoint: %w", err)
	}
	a.journal = journal{Operation: op.ID, Container: op.Container, Boot: a.Disk.Boot(), Stage: stageReceiving}
	if err := a.journal.save(a.Disk, a.Dir); err != nil {
		return err
	}
	return a.sendReady(ctx)
}

// receive follows the source's messages up to the restore.
func (a *arrival) receive(ctx context.Context) error {
	room := newBudget(a.spec, a.sharedPages)
	for {
		k, body, err := a.s.receive()
		if err != nil {
			return err
		}
		switch k {
		case msgPass:
			err = a.pass(ctx, body)
		case msgClock:
			err = a.s.send(msgClock, clockMsg{time.Now().UnixNano()})
		case msgMemory:
			err = a.memory(body, &room)
		case msgSaved:
			err = a.saved(ctx)
		case msgPrepare:
			err = a.prepare(ctx)
		case msgImage:
			if err = a.Hook.at(PointTargetImages, a.op.ID); err == nil {
				err = receiveImage(a.s, a.Disk, a.images, body, &room)
			}
		case msgRestore:
			return a.handOver(ctx)
		default:
			err = fmt.Errorf("host %s sent message %d out of turn", a.peer, k)
		}
		if err != nil {
			return err
		}
	}
}

// prepared is true once everything for a restore from memory was made; it never is in an offline migration.
func (a *arrival) prepared() bool { return a.journal.Stage == stagePrepared }

func (a *arrival) prepare(ctx context.Context) error {
	if a.prepared() {
		return fmt.Errorf("host %s sent message %d out of turn", a.peer, msgPrepare)
	}
	if err := a.Hook.at(PointTargetPrepare, a.op.ID); err != nil {
		return err
	}
	if err := a.Host.PrepareRestore(ctx, a.spec, a.images); err != nil {
		return err
	}
	if a.postCopy() {
		var err error
		if a.bringer, err = a.Lazy(a.spec.ID); err != nil {
			return err
		}
	}
	// Most of the layer goes to disk now, while the source runs: what a loss of power could still take is little.
	if err := a.sync(); err != nil {
		return err
	}
	a.journal.Stage = stagePrepared
	if err := a.journal.save(a.Disk, a.Dir); err != nil {
		return err
	}
	next := a.journal
	next.Stage = stageResuming
	if err := next.write(a.Disk, a.nextJournal()); err != nil {
		return err
	}
	if err := a.Hook.at(PointTargetPrepared, a.op.ID); err != nil {
		return err
	}
	return a.offer()
}

// nextJournal is the journal of the next stage, which is only put into its place when the container waits for that.
func (a *arrival) nextJournal() string { return filepath.Join(a.images, "journal") }

// handOver restores the copy, which is held, commits, and lets it go; or, without a checkpoint, commits and starts it from
// disk.
func (a *arrival) handOver(ctx context.Context) error {
	a.clock.lap("images")
	if !a.copied {
		return fmt.Errorf("host %s sent message %d out of turn", a.peer, msgRestore)
	}
	if err := a.Hook.at(PointTargetRestore, a.op.ID); err != nil {
		return err
	}
	if !a.prepared() {
		if err := a.sync(); err != nil { // the source stands still until it runs here, however long that takes
			return err
		}
	} else if err := a.restore(ctx); err != nil {
		return err
	}
	a.clock.lap("restore")
	if err := a.Hook.at(PointTargetHeld, a.op.ID); err != nil {
		return err
	}
	if err := a.s.expect(msgAllow, nil, a.peer); err != nil {
		return err
	}
	a.clock.lap("held")
	if err := a.synced.wait(); err != nil { // what was on disk there must be so here, or a loss of power would take it back
		return err
	}
	a.clock.lap("sync")
	if err := a.Hook.at(PointTargetSynced, a.op.ID); err != nil {
		return err
	}
	if err := a.commit(ctx); err != nil {
		return err
	}
	a.clock.lap("commit")
	if err := a.filled.wait(); err != nil { // then it is restored again: the images are here, and nothing of it has run
		return err
	}
	a.clock.lap("fill")
	resumed, err := a.resume(ctx)
	if err != nil {
		return err
	}
	a.clock.lap("resume")
	if err := a.Hook.at(PointTargetResumed, a.op.ID); err != nil {
		return err
	}
	return a.tell(ctx, resumed)
}

// commit hands the container over to this host. From the first try on only the ledger knows how it ended.
func (a *arrival) commit(ctx context.Context) error {
	if err := a.Hook.at(PointTargetCommit, a.op.ID); err != nil {
		return err
	}
	if a.filled.ended() { // if badly, there is still a way back
		if err := a.filled.wait(); err != nil {
			return err
		}
	}
	a.committing.Store(true)
	if a.lacking != nil && a.lacking.Err() != nil {
		return a.lacking.Err()
	}
	a.asked = true
	fate, err := untilKnown(ctx, func() (Fate, error) { return a.Ledger.Commit(ctx, a.op.ID) })
	if err != nil {
		return err
	}
	if fate != Committed {
		return errors.New("the migration was aborted while the copy was held")
	}
	a.committed = true
	return a.Hook.at(PointTargetCommitted, a.op.ID)
}

// resume lets the committed copy go on and returns when its first instruction was next.
func (a *arrival) resume(ctx context.Context) (resumed time.Time, err error) {
	opened := func() { resumed = time.Now() }
	if a.prepared() {
		if err := a.noteResuming(); err != nil {
			return resumed, err
		}
		if err := a.Hook.at(PointTargetResuming, a.op.ID); err != nil {
			return resumed, err
		}
		return resumed, a.Host.Resume(ctx, a.spec, opened)
	}
	if a.running {
		err = a.Host.Start(ctx, a.spec)
	}
	opened()
	return resumed, err
}

// noteResuming journals that a prepared copy may have run, and must never be restored from the same images again. That takes no room and
// no time. A loss of power may undo it, but images of another boot are not restored either.
func (a *arrival) noteResuming() error {
	if err := a.Disk.Rename(a.nextJournal(), journalFile(a.Dir, a.op.ID)); err != nil {
		return fmt.Errorf("write the journal: %w", err)
	}
	a.journal.Stage = stageResuming
	return nil
}

// tell reports to the source, first that the copy goes on, then that nothing is needed of the source's any more.
func (a *arrival) tell(ctx context.Context, resumed time.Time) error {
	msg := resumedMsg{Clock: resumed.UnixNano()}
	for _, p := range a.clock.phases() {
		msg.Phases = append(msg.Phases, phase(p))
	}
	told := a.s.send(msgResumed, msg)
	if told == nil && a.journal.Stage == stageResuming {
		a.replay()
	}
	if err := a.Hook.at(PointTargetTold, a.op.ID); err != nil {
		return err
	}
	if err := a.bringRest(ctx); err != nil {
		return err
	}
	if told == nil {
		told = a.s.send(msgDone, finishedMsg{oomKills(a.Host, a.spec.ID)})
	}
	if told != nil || !a.finishedBySource(ctx) {
		result := cluster.MoveResult{From: a.op.From, To: a.op.To, Mode: a.op.Mode, TotalMS: milliseconds(a.clock.total()), Phases: a.clock.phases()}
		if err := a.Ledger.Finish(ctx, a.op.ID, result); err != nil {
			return err
		}
		if err := a.Hook.at(PointTargetFinished, a.op.ID); err != nil {
			return err
		}
	}
	return a.cleanUp(a.op.ID)
}

// finishedBySource waits for the source to hang up and asks whether it has finished the operation.
func (a *arrival) finishedBySource(ctx context.Context) bool {
	_, _, _ = a.s.receive() // returns when the connection ends
	op, _, err := a.Ledger.Read(ctx, a.op.ID)
	return err == nil && op.Final()
}

// sync writes what was received of the disks to this host's disk.
func (a *arrival) sync() error {
	if err := a.disks.Sync(); err != nil {
		return fmt.Errorf("write the disks of container %d: %w", a.spec.ID, err)
	}
	return nil
}

// putBack removes the copy of a failed migration. It keeps the layer if it may, because the source may try again.
func (a *arrival) putBack(ctx context.Context) error {
	return a.takeDown(ctx, func(ctx context.Context) error {
		kept, err := a.Shelf.park(ctx, a.spec.ID, a.op.Volumes, nil)
		if kept {
			return err
		}
		return errors.Join(err, a.Host.Destroy(ctx, a.spec.ID))
	})
}

// discard removes what came of a migration that did not happen.
func (a *arrival) discard(ctx context.Context) error {
	return a.takeDown(ctx, func(ctx context.Context) error { return a.Host.Destroy(ctx, a.spec.ID) })
}

func (a *arrival) takeDown(ctx context.Context, remove func(context.Context) error) error {
	ctx = context.WithoutCancel(ctx)
	a.closeDisks()
	if err := a.Hook.at(PointTargetDiscard, a.op.ID); err != nil {
		return err
	}
	if err := errors.Join(a.Host.Settle(ctx, a.images), remove(ctx)); err != nil {
		return fmt.Errorf("remove the copy of an aborted migration: %w", err)
	}
	if err := a.Hook.at(PointTargetDiscarded, a.op.ID); err != nil {
		return err
	}
	return a.cleanUp(a.op.ID)
}

func (t *Target) imagesOf(operation string) string { return filepath.Join(t.Dir, operation) }

func (t *Target) cleanUp(operation string) error {
	if err := errors.Join(t.Disk.RemoveAll(t.imagesOf(operation)), t.Disk.RemoveAll(journalFile(t.Dir, operation))); err != nil {
		return fmt.Errorf("remove the checkpoint of a finished migration: %w", err)
	}
	return nil
}
