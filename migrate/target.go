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

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate/memory"
	"github.com/vzcluster/vzcluster/migrate/wire"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/compression"
)

// Target runs migrations to this host.
type Target struct {
	Name        string // of this host
	Host        Host
	Tmpfs       TmpfsHost // may be nil
	Coordinator Coordinator
	Copy        Copier
	// Memory opens the page store in an images directory. The store calls charge before it uses disk space, and stops
	// if charge fails.
	Memory func(images string, charge func(bytes int64) error) (PageStore, error)
	// MemoryComplete reports whether post-copy has fetched all memory of a copy. It is nil only without post-copy.
	MemoryComplete func(images string) (bool, error)
	// NewPageFetcher prepares for post-copy while the container still runs on the source. Nil disables post-copy.
	NewPageFetcher  func(container int) (PageFetcher, error)
	Disk            FileSystem
	Dir             string // on Disk; holds checkpoints and journals
	Hook            Hook
	Log             *slog.Logger
	Cache           Cache // nil disables caching
	ResendSnapshots bool  // those in a cached copy are not trusted
	// Spec builds the runtime specification of a container and fetches its template if necessary.
	Spec func(ctx context.Context, ct *cluster.Container) (runtime.Spec, error)
	// Record stores the ownership record of a container before its layer arrives. It may be nil.
	Record func(ct *cluster.Container) error
	// Borrow makes this host's standby copy the disks of a container. If giveBack is not nil, it undoes that once the
	// disks are cached, provided that they hold the state of one instant. Borrow may be nil.
	Borrow func(ctx context.Context, id int, volumes []string) (giveBack func() error, err error)
	// Check returns what blocks the migration to this host. It may be nil.
	Check func(ctx context.Context, ct *cluster.Container, o SourceInfo) []Blocker
	// FetchSize returns the size in bytes of the template that Spec must fetch, or 0. It may be nil.
	FetchSize func(ct *cluster.Container) int64

	lazyCopies lazyCopies
	aborts     aborts
}

// incoming is the target's state of one migration.
type incoming struct {
	*Target
	peer        string
	s           *wire.Stream
	op          *cluster.Operation
	spec        runtime.Spec
	images      string
	disks       DiskReceiver                // nil if not open
	copied      bool                        // the last pass has arrived
	pages       PageStore                   // nil until memory arrives
	stage       runtime.Stage               // nil in post-copy, or after a failure
	fetcher     PageFetcher                 // post-copy only
	lazy        LazyMemory                  // post-copy only; set by the restore
	source      atomic.Pointer[wire.Stream] // the stream for page requests
	reconnected io.Closer                   // the latest reconnection, or nil; guarded by lazyCopies.mu
	committing  atomic.Bool                 // set just before the commit is requested
	// Post-copy ends with all memory fetched (complete) or with the copy killed (dead).
	complete, dead  bool
	killLock        chan struct{} // serializes kill and guards dead; waiting on a mutex would stall synctest
	journal         journal
	clock           *stopwatch
	restoreTimes    []runtime.StepTime
	boot            boot
	commitRequested bool // the commit was requested
	committed       bool // the commit was confirmed
	running         bool // the container must run after the migration
	// The root is mounted and the last disk pass is synced while the checkpoint arrives.
	root, synced errgroup.Group

	isStandby bool         // the disks start as this host's standby copy
	giveBack  func() error // see Target.Borrow
	torn      bool         // the disks may hold parts of different instants

	snapshotsChecked bool // those from the cache were compared with their seals

	tmpfsRounds int   // received so far
	sharedPages int64 // bytes by which the checkpoint exceeds the memory in use; Check has found disk space for them
}

// Serve handles one migration stream from peer, which the caller must have authenticated. It returns when the container
// runs here and the source knows it, or when the copy has been removed. Serve calls claim once it knows the operation.
// The caller must hold that claim until Serve returns.
func (t *Target) Serve(
	ctx context.Context, conn io.ReadWriteCloser, peer string, claim func(operation string) error,
) error {
	defer conn.Close()
	work, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(work, func() { conn.Close() })
	defer stop()
	a := &incoming{Target: t, peer: peer, s: wire.New(conn), clock: newStopwatch()}
	late := time.AfterFunc(helloTimeout, func() { conn.Close() })
	k, body, err := a.s.Receive()
	late.Stop()
	if err == nil && k == msgReconnect {
		return t.reconnect(conn, a.s, body, peer)
	}
	if err == nil && k == msgProbe {
		answerProbe(conn, a.s)
		return nil
	}

	defer a.closeDisks()
	if err == nil {
		err = a.hello(work, k, body, func(operation string) error {
			go t.aborts.follow(work, operation, cancel)
			return claim(operation)
		})
	}
	if err != nil {
		a.sendError(conn, err)
		if a.spec.ID != 0 { // setUp has started
			return errors.Join(err, a.rollBack(ctx))
		}
		return err
	}
	defer a.closePages()
	defer a.closeStage()
	defer a.closePostCopy()
	if err := a.receive(work); err != nil {
		err = a.Host.ClassifyDiskFull(a.spec.ID, err)
		_ = a.root.Wait() // do not remove what is still being set up
		a.closeStage()
		salvageErr := a.salvage(ctx)
		abandonErr := a.abandon(ctx, err)
		err = errors.Join(err, salvageErr, abandonErr)
		a.sendError(conn, err)
		a.repairBorrowed(a.synced.Wait()) // the source need not wait for that
		a.closeDisks()
		if a.commitRequested { // only the coordinator knows the outcome
			return errors.Join(err,
				t.recoverWithReason(ctx, a.op, a.spec, errors.New("the migration failed on the target: "+err.Error())))
		}
		return errors.Join(err, a.rollBack(ctx))
	}
	return nil
}

// helloTimeout is how long a peer may take to send its first message.
const helloTimeout = 10 * time.Second

// errorTimeout is how long the source has to read the target's error.
const errorTimeout = 3 * time.Second

// sendError tells the source why the migration failed. It discards further input, because closing a socket with unread
// data resets the connection and loses the message.
func (a *incoming) sendError(conn io.ReadWriteCloser, reason error) {
	timer := time.AfterFunc(errorTimeout, func() { conn.Close() })
	defer timer.Stop()
	if err := a.s.SendError(runtime.Explain(reason, a.Name)); err == nil {
		_, _ = io.Copy(io.Discard, conn) // until the source disconnects
	}
}

// hello validates the source's first message, claims the operation and sets up the target.
func (a *incoming) hello(ctx context.Context, k wire.Kind, body []byte, claim func(string) error) error {
	var hello helloMsg
	if err := a.s.Decode(k, body, msgHello, &hello, a.peer); err != nil {
		return err
	}
	if err := cluster.CheckPeer(a.Name, a.peer, hello.Level); err != nil {
		return err
	}
	if err := compression.CheckPeer(a.Name, a.peer, hello.Format); err != nil {
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	if _, _, err := a.readOperation(ctx, hello.Operation); err != nil {
		return err
	}
	if err := claim(hello.Operation); err != nil {
		return err
	}
	// Read it again: before the claim it may have ended, and a later migration may have brought the container here.
	op, ct, err := a.readOperation(ctx, hello.Operation)
	if err != nil {
		return err
	}
	if a.Check != nil && hello.Source != nil {
		if found := a.Check(ctx, ct, *hello.Source); len(found) > 0 {
			return fmt.Errorf("%w: %s", ErrRefused, found[0])
		}
	}
	if hello.Source != nil {
		a.sharedPages = hello.Source.Need.Memory.Shared
	}
	return a.setUp(ctx, hello, op, ct)
}

// readOperation reads an operation and checks that it is a running migration from the peer to this host. It
// returns the container with the storage pools that it is to have here.
func (a *incoming) readOperation(ctx context.Context, id string) (*cluster.Operation, *cluster.Container, error) {
	op, ct, err := a.Coordinator.Read(ctx, id)
	if err != nil {
		return nil, nil, fmt.Errorf("failed to read the migration's record: %w", err)
	}
	migrating := op.Kind == cluster.OpMigrate && op.Status == cluster.OpRunning
	if !migrating || op.From != a.peer || op.To != a.Name {
		return nil, nil, fmt.Errorf("operation %s is not a running migration from %s to %s", op.ID, a.peer, a.Name)
	}
	return op, ct.InStorage(op.Storage, op.Volumes), nil
}

// setUp removes leftovers, takes the container's layer from the cache, and tells the source to start.
func (a *incoming) setUp(
	ctx context.Context, hello helloMsg, op *cluster.Operation, ct *cluster.Container,
) (err error) {
	if err := a.Hook.at(FailpointTargetHello, op.ID); err != nil {
		return err
	}
	a.op = op
	a.images = a.imagesOf(op.ID)
	a.running = ct.ShouldRun()
	// A standby copy is of no use in another storage pool, and must outlast a failure.
	a.isStandby = a.Borrow != nil && ct.HA.Standby == a.Name && op.Storage == ""
	if a.FetchSize != nil {
		if size := a.FetchSize(ct); size > 0 {
			if err := a.s.Send(msgFetch, fetchMsg{size}); err != nil {
				return err
			}
		}
	}
	if a.spec, err = a.Spec(ctx, ct); err != nil {
		return err
	}
	a.spec.Generation = op.Generation + 1
	// Leftovers of an earlier attempt would mix with the new data.
	if err := a.Host.Destroy(ctx, a.spec.ID); err != nil {
		return err
	}
	if a.Record != nil {
		if err := a.Record(ct); err != nil {
			return err
		}
	}
	a.loadCached(hello)
	if err := a.Hook.at(FailpointTargetCleared, op.ID); err != nil {
		return err
	}
	if err := a.Disk.RemoveAll(a.images); err != nil {
		return fmt.Errorf("failed to create the checkpoint directory: %w", err)
	}
	// The parent directory is private. CRIU reads the images as the container's root user, which can reach this
	// directory only through CRIU's descriptor.
	if err := a.Disk.MkdirAll(a.images, 0o755); err != nil {
		return fmt.Errorf("failed to create the checkpoint directory: %w", err)
	}
	a.journal = journal{Operation: op.ID, Container: op.Container, Boot: a.Disk.Boot(), Stage: stageReceiving}
	if err := a.journal.save(a.Disk, a.Dir); err != nil {
		return err
	}
	return a.sendReady(hello.Snapshots)
}

// receive handles the source's messages up to the restore request, and then completes the migration.
func (a *incoming) receive(ctx context.Context) error {
	limit := newBudget(a.spec, a.sharedPages)
	for {
		k, body, err := a.s.Receive()
		if err != nil {
			return err
		}
		switch k {
		case msgDisks:
			err = a.openDisks(ctx, body)
		case msgMaps:
			err = a.answerAgain(ctx)
		case msgPass:
			err = a.receivePass(ctx, body)
		case msgClock:
			err = a.s.Send(msgClock, clockMsg{time.Now().UnixNano()})
		case msgMemory:
			err = a.receiveMemory(body, &limit)
		case msgTmpfs:
			err = a.receiveTmpfs()
		case msgSnapshots:
			err = a.receiveSnapshots(ctx)
		case msgPrepare:
			err = a.prepare(ctx)
		case msgImage:
			if err = a.Hook.at(FailpointTargetImages, a.op.ID); err == nil {
				err = receiveImage(a.s, a.Disk, a.images, body, &limit)
			}
		case msgRestore:
			return a.takeOver(ctx)
		default:
			err = fmt.Errorf("host %s sent unexpected message %d", a.peer, k)
		}
		if err != nil {
			return err
		}
	}
}

// prepared reports whether the target is ready to restore a checkpoint. It is never true in an offline migration.
func (a *incoming) prepared() bool { return a.journal.Stage == stagePrepared }

func (a *incoming) prepare(ctx context.Context) error {
	if a.prepared() {
		return fmt.Errorf("host %s sent unexpected message %d", a.peer, msgPrepare)
	}
	if err := a.Hook.at(FailpointTargetPrepare, a.op.ID); err != nil {
		return err
	}
	if err := a.Host.PrepareRestore(ctx, a.spec, a.images); err != nil {
		return err
	}
	if a.postCopy() {
		var err error
		if a.fetcher, err = a.NewPageFetcher(a.spec.ID); err != nil {
			return err
		}
	} else if err := a.openStage(); err != nil {
		return err
	}
	// Sync most of the layer now, so that little is left for the downtime.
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
	if err := a.Hook.at(FailpointTargetPrepared, a.op.ID); err != nil {
		return err
	}
	return a.s.Send(msgPrepared, struct{}{})
}

// nextJournal returns the path of the journal for stageResuming. It is written in advance, so that the downtime
// includes only a rename.
func (a *incoming) nextJournal() string { return filepath.Join(a.images, "journal") }

// takeOver restores and holds the copy, commits, and resumes the copy. Without a checkpoint it commits and starts the
// container from disk.
func (a *incoming) takeOver(ctx context.Context) error {
	a.clock.lap("images")
	if !a.copied {
		return fmt.Errorf("host %s sent unexpected message %d", a.peer, msgRestore)
	}
	if err := a.Hook.at(FailpointTargetRestore, a.op.ID); err != nil {
		return err
	}
	if !a.prepared() {
		if err := a.sync(); err != nil { // no restore to overlap with
			return err
		}
	} else if err := a.restore(ctx); err != nil {
		return err
	}
	a.clock.lap("restore")
	if err := a.Hook.at(FailpointTargetHeld, a.op.ID); err != nil {
		return err
	}
	if err := a.s.Expect(msgAllow, nil, a.peer); err != nil {
		return err
	}
	a.clock.lap("held")
	// data that was durable on the source must be durable here before the commit
	if err := a.synced.Wait(); err != nil {
		return err
	}
	a.clock.lap("sync")
	if err := a.Hook.at(FailpointTargetSynced, a.op.ID); err != nil {
		return err
	}
	if err := a.commit(ctx); err != nil {
		return err
	}
	a.clock.lap("commit")
	resumed, err := a.resume(ctx)
	if err != nil {
		return err
	}
	a.clock.lap("resume")
	if err := a.Hook.at(FailpointTargetResumed, a.op.ID); err != nil {
		return err
	}
	return a.finish(ctx, resumed)
}

// commit makes this host the container's owner. After the first attempt only the coordinator knows the outcome.
func (a *incoming) commit(ctx context.Context) error {
	if err := a.Hook.at(FailpointTargetCommit, a.op.ID); err != nil {
		return err
	}
	a.committing.Store(true)
	if a.lazy != nil && a.lazy.Err() != nil {
		return a.lazy.Err()
	}
	a.commitRequested = true
	outcome, err := retryUntilKnown(ctx, func() (Outcome, error) { return a.Coordinator.Commit(ctx, a.op.ID) })
	if err != nil {
		return err
	}
	if outcome != Committed {
		return errors.New("the migration was aborted before the commit")
	}
	a.committed = true
	return a.Hook.at(FailpointTargetCommitted, a.op.ID)
}

// resume resumes or starts the committed copy. It returns the time at which the downtime ended.
func (a *incoming) resume(ctx context.Context) (resumed time.Time, err error) {
	opened := func() { resumed = time.Now() }
	if a.prepared() {
		if err := a.recordResuming(); err != nil {
			return resumed, err
		}
		if err := a.Hook.at(FailpointTargetResuming, a.op.ID); err != nil {
			return resumed, err
		}
		return resumed, a.Host.Resume(ctx, a.spec, opened)
	}
	if a.running {
		err = a.start(ctx)
	}
	opened()
	return resumed, err
}

// start starts the container from disk and waits for its boot, because its services are down until then.
func (a *incoming) start(ctx context.Context) error {
	began := time.Now()
	if err := a.Host.Start(ctx, a.spec); err != nil {
		return err
	}
	if a.Host.WaitBooted != nil {
		ctx, cancel := context.WithTimeout(ctx, bootTimeout)
		defer cancel()
		a.boot.Finished = a.Host.WaitBooted(ctx, a.spec)
	}
	a.boot.Took = time.Since(began)
	return nil
}

// recordResuming records that the copy may have run, so that its images are never restored again. It needs no disk
// space and no sync. A power loss may undo it, but images from another boot are never restored either.
func (a *incoming) recordResuming() error {
	if err := a.Disk.Rename(a.nextJournal(), journalFile(a.Dir, a.op.ID)); err != nil {
		return fmt.Errorf("failed to write the journal: %w", err)
	}
	a.journal.Stage = stageResuming
	return nil
}

// finish tells the source that the copy has resumed, and later that the source's copy is no longer needed.
func (a *incoming) finish(ctx context.Context, resumed time.Time) error {
	phases := withSteps(a.clock.phases(), "restore", a.restoreTimes)
	sendErr := a.s.Send(msgResumed, resumedMsg{Clock: resumed.UnixNano(), Phases: phases, Boot: a.boot})
	if sendErr == nil && a.journal.Stage == stageResuming {
		a.replay()
	}
	if err := a.Hook.at(FailpointTargetReported, a.op.ID); err != nil {
		return err
	}
	if err := a.finishPostCopy(ctx); err != nil {
		return err
	}
	if sendErr == nil {
		sendErr = a.s.Send(msgDone, finishedMsg{oomKills(a.Host, a.spec.ID)})
	}
	if sendErr != nil || !a.finishedBySource(ctx) {
		result := cluster.MoveResult{
			From: a.op.From, To: a.op.To, Mode: a.op.Mode, TotalMS: milliseconds(a.clock.total()),
			Phases: withSteps(a.clock.phases(), "restore", a.restoreTimes),
		}
		if err := a.Coordinator.Finish(ctx, a.op.ID, result); err != nil {
			return err
		}
		if err := a.Hook.at(FailpointTargetFinished, a.op.ID); err != nil {
			return err
		}
	}
	return memory.RemoveGradually(a.images, func() error { return a.cleanUp(a.op.ID) })
}

// finishedBySource waits for the source to disconnect and reports whether it has finished the operation.
func (a *incoming) finishedBySource(ctx context.Context) bool {
	_, _, _ = a.s.Receive() // returns when the connection closes
	op, _, err := a.Coordinator.Read(ctx, a.op.ID)
	return err == nil && op.Final()
}

// sync makes the received disks durable.
func (a *incoming) sync() error {
	if a.disks == nil { // they follow the memory
		return nil
	}
	if err := a.disks.Sync(); err != nil {
		return fmt.Errorf("failed to sync the disks of container %d: %w", a.spec.ID, err)
	}
	return nil
}

// rollBack removes the copy of a failed migration. It caches the disks, because the source may try again.
func (a *incoming) rollBack(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	a.closeDisks()
	if err := a.Hook.at(FailpointTargetDiscard, a.op.ID); err != nil {
		return err
	}
	if saved := a.Host.savedDir(a.spec.ID); a.snapshotsChecked && atomicfile.SyncFS(saved) == nil {
		a.Host.sealSnapshots(saved) // not in a recovery: a power failure may have left them incomplete
	}
	if err := errors.Join(a.Host.WaitForCRIU(ctx, a.images), remove(ctx, a.Host, a.Cache, a.spec.ID)); err != nil {
		return fmt.Errorf("failed to remove the copy of an aborted migration: %w", err)
	}
	if a.giveBack != nil && !a.torn {
		if err := a.giveBack(); err != nil {
			a.Log.Warn("failed to give a standby copy back; it needs a new sync", "container", a.spec.ID, "error", err)
		}
	}
	if err := a.Hook.at(FailpointTargetDiscarded, a.op.ID); err != nil {
		return err
	}
	return a.cleanUp(a.op.ID)
}

func (t *Target) imagesOf(operation string) string { return filepath.Join(t.Dir, operation) }

func (t *Target) cleanUp(operation string) error {
	if err := errors.Join(t.Disk.RemoveAll(t.imagesOf(operation)),
		t.Disk.RemoveAll(journalFile(t.Dir, operation))); err != nil {
		return fmt.Errorf("failed to remove the checkpoint of a finished migration: %w", err)
	}
	return nil
}
