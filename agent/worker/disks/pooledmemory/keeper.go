// Package pooledmemory puts the saved memory of containers on shared storage into their storage pool, so that another
// host can resume them and switch to their snapshots.
//
// The one rule for callers: call Withdraw after the lock on a container's disks is revoked, and before it runs.
package pooledmemory

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Keeper keeps the memory disks of one host. All exported fields must be set.
//
// The memory of a suspended or sleeping container also stays in the data directory, so a wake reads nothing from the
// pool. That of a snapshot moves to the pool.
type Keeper struct {
	Checkpointer worker.Checkpointer
	Disks        worker.Disks
	Images       runtime.Storage
	Shared       runtime.SharedDisks // nil if the host cannot use shared storage pools
	Sleeper      worker.Sleeper
	Snapshots    worker.Snapshots
	Suspender    worker.Suspender

	Host   string
	Store  *store.Store
	Locks  *lock.Table
	Log    *slog.Logger
	Record func(cluster.TimelineEvent)
	// Publish records the disks of a container; see package shareddisks.
	Publish func(context.Context, *cluster.Container) error
	// Retry is the time between the first failure and the next attempt.
	Retry time.Duration

	turns   chan struct{} // a semaphore for the copies
	busy    sync.Map      // CTID -> the context.CancelFunc of the goroutine that works on it
	handled sync.Map      // CTID -> the revision for which nothing is left to do
}

// revision changes whenever a container may need other memory disks.
type revision struct {
	record     *cluster.Container
	term, disk string
}

const (
	maxCopies  = 4  // at the same time
	maxRetries = 64 // the longest wait after a failure, as a multiple of Keeper.Retry
)

// errBusy reports that a container has begun other work during a copy.
var errBusy = errors.New("the container is busy")

func (k *Keeper) path(id int, name string) string {
	return filepath.Join(filepath.Dir(k.Snapshots.SavedDir(id)), name)
}

// unfinished returns the memory disk that is being written. It lies outside of the container's directory, which may be
// deleted or renamed meanwhile.
func (k *Keeper) unfinished(id string) string { return entry.Temporary(k.path(0, ".."), ".memory-"+id) }

// Run creates and offers memory disks until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	if k.Shared == nil {
		return nil
	}
	left, _ := filepath.Glob(k.unfinished("*")) // by an earlier agent
	for _, image := range left {
		if err := k.Images.Remove(image); err != nil {
			k.Log.Warn("failed to delete an unfinished copy of saved memory", "image", image, "error", err)
		}
	}
	var workers sync.WaitGroup
	defer workers.Wait()
	k.turns = make(chan struct{}, maxCopies)
	finished := wait.NewBell()
	for {
		changed := k.Store.Changed()
		for _, due := range k.due(k.Store.State()) {
			id := due.record.ID
			work, cancel := context.WithCancel(ctx)
			k.busy.Store(id, cancel)
			workers.Go(func() {
				if k.persist(work, id) {
					k.handled.Store(id, due)
				}
				cancel()
				k.busy.Delete(id)
				finished.Ring()
			})
		}
		select {
		case <-changed:
		case <-finished:
		case <-ctx.Done():
			return nil
		}
	}
}

// due returns the containers that have changed since they were handled.
func (k *Keeper) due(s *state.State) (due []revision) {
	if len(s.StoragePools()) == 0 {
		return nil
	}
	for id := range k.handled.Range {
		if c := s.Container(id.(int)); c == nil || c.Host != k.Host {
			k.handled.Delete(id)
		}
	}
	for _, c := range s.On(k.Host) {
		now := revision{c, s.MemoryTerm(c), s.PooledMemory(c)}
		last, _ := k.handled.Load(c.ID)
		_, busy := k.busy.Load(c.ID)
		if c.Operation == "" && last != now && !busy {
			due = append(due, now)
		}
	}
	return due
}

// persist updates a container until that succeeds. It reports false if ctx has ended first.
func (k *Keeper) persist(ctx context.Context, id int) bool {
	delay := wait.Backoff{First: k.Retry, Max: maxRetries * k.Retry}
	for {
		err := k.update(ctx, id)
		if err == nil || ctx.Err() != nil {
			return err == nil
		}
		pause := k.Retry / 4
		if !errors.Is(err, errBusy) {
			k.Log.Warn("failed to put saved memory into its storage pool", "container", id, "error", err)
			pause = delay.Next()
		}
		if wait.Sleep(ctx, pause) != nil {
			return false
		}
	}
}

func (k *Keeper) update(ctx context.Context, id int) error {
	s := k.Store.State()
	c := s.Container(id)
	if c == nil || c.Host != k.Host || c.Operation != "" {
		return nil // the next change of its record causes another update
	}
	layer, _ := k.Shared.Ref(k.Disks.ImagePaths(id, nil)[0]) // a layer that is missing is not the recorded one
	if layer != s.DiskRefs(c).Layer {
		return nil // during a takeover, the directory may be left from an earlier generation
	}
	err := k.updateOffer(ctx, s, c)
	for _, snap := range c.Snapshots {
		isLasting := snap.Expires == ""
		if err == nil && snap.Memory && isLasting && s.MemoryTerm(c) != "" {
			err = k.moveSnapshot(ctx, c, snap)
		}
	}
	return errors.Join(err, k.Images.Remove(k.unfinished(strconv.Itoa(id))))
}

// offered returns the memory disks of a container that the state may name.
func (k *Keeper) offered(id int) []string {
	images := entry.OfferedMemories(k.path(id, "."))
	for i, name := range images {
		images[i] = k.path(id, name)
	}
	return images
}

func (k *Keeper) updateOffer(ctx context.Context, s *state.State, c *cluster.Container) error {
	checkpoint := k.Checkpointer.MemoryDir(c.ID)
	before, err := os.Lstat(checkpoint)
	term := s.MemoryTerm(c)
	wanted := err == nil && term != ""
	image := entry.OfferedMemory(k.path(c.ID, "."), term)
	isOutdated := func(other string) bool { return !wanted || other != image }
	isLost := s.PooledMemory(c) != "" && !exists(image) // the state may have gone back
	if isLost || slices.ContainsFunc(k.offered(c.ID), isOutdated) {
		return k.withdraw(ctx, c) // that changes the term, so another update follows
	}
	if !wanted || s.PooledMemory(c) != "" {
		return nil
	}
	unfinished := ""
	if !exists(image) {
		// The copy holds no lock, so a wake does not wait for it.
		if unfinished, err = k.pack(ctx, c, checkpoint); err != nil {
			return err
		}
	}

	// While its disks are locked, a container without processes gets none.
	ctx, unlock, err := k.Locks.Share(ctx, c, lock.Disks, "an offer of its saved memory")
	if err != nil {
		return errBusy
	}
	defer unlock()
	now, err := os.Lstat(checkpoint)
	unchanged := err == nil && os.SameFile(before, now) && before.ModTime().Equal(now.ModTime())
	if !unchanged || ctx.Err() != nil {
		return errBusy
	}
	if err := k.flush(c); err != nil {
		return err
	}
	if unfinished != "" {
		if err := k.Images.Rename(unfinished, image); err != nil {
			return err
		}
	}
	ref, err := k.Shared.Ref(image)
	if err != nil {
		return err
	}
	return k.commit(ctx, state.OfferMemory{ID: c.ID, Host: k.Host, Generation: c.Generation, Term: term, Ref: ref})
}

// flush writes out the disks of a container that are still mounted. Its saved processes count on all their writes.
func (k *Keeper) flush(c *cluster.Container) error {
	for _, image := range k.Disks.ImagePaths(c.ID, c.ReplicatedVolumes()) {
		if k.Images.Device(image) == 0 {
			continue
		}
		root, err := k.Images.Open(image)
		if err != nil {
			return err
		}
		err = os.NewSyscallError("syncfs", unix.Syncfs(int(root.Fd())))
		if err = errors.Join(err, root.Close()); err != nil {
			return err
		}
	}
	return nil
}

// pack returns a new memory disk in the pool of a container's layer.
func (k *Keeper) pack(ctx context.Context, c *cluster.Container, checkpoint string) (string, error) {
	select {
	case k.turns <- struct{}{}:
		defer func() { <-k.turns }()
	case <-ctx.Done():
		return "", ctx.Err()
	}
	image := k.unfinished(strconv.Itoa(c.ID))
	if err := k.Images.Remove(image); err != nil {
		return "", err
	}
	err := pack(ctx, k.Images.In(c.Storage), checkpoint, image)
	if err != nil && !exists(checkpoint) {
		return "", errBusy
	}
	return image, err
}

func (k *Keeper) commit(ctx context.Context, c state.Command) error {
	ctx, cancel := context.WithTimeout(ctx, store.ReadTimeout)
	defer cancel()
	_, err := k.Store.Commit(ctx, c)
	return err
}

// moveSnapshot replaces the checkpoint of a snapshot with a memory disk (idempotent).
func (k *Keeper) moveSnapshot(ctx context.Context, c *cluster.Container, snap cluster.Snapshot) (err error) {
	dir := worker.SnapshotDir(k.Snapshots, c.ID, snap.Name)
	checkpoint := filepath.Join(dir, worker.SnapshotMemory)
	image := entry.SnapshotMemory(dir)
	isUnrecorded := exists(image) && k.Store.State().DiskRefs(c).Snapshots[snap.MemoryImage()] == ""
	if !exists(checkpoint) && !isUnrecorded {
		return nil
	}
	unfinished := ""
	if !exists(image) {
		if unfinished, err = k.pack(ctx, c, checkpoint); err != nil {
			return err
		}
	}
	unlock, err := k.Locks.Acquire(ctx, c.ID, lock.Step, "a copy of a snapshot's memory")
	if err != nil {
		return err
	}
	defer unlock()
	now := k.Store.State().Container(c.ID)
	isIdle := now != nil && now.Host == k.Host && now.Operation == "" && !k.Locks.Held(c.ID, lock.Migration)
	if !isIdle || now.Snapshot(snap.Name) == nil || !now.Snapshot(snap.Name).Created.Equal(snap.Created) {
		return errBusy
	}
	if k.Store.State().Obstacle(operation.SnapshotChange(c.ID, snap.Name)) != nil { // a clone may be reading it
		return errBusy
	}
	if unfinished != "" {
		if err := k.Images.Rename(unfinished, image); err != nil {
			return err
		}
	}
	if err := k.Publish(ctx, now); err != nil {
		return err
	}
	return k.Checkpointer.ClearImages(ctx, checkpoint)
}

// Withdraw makes sure that no other host resumes a container from the memory that it has now. It needs a leader only if
// that memory may have been offered. It fails if the container is no longer this host's.
func (k *Keeper) Withdraw(ctx context.Context, c *cluster.Container) error {
	if k.Shared == nil {
		return nil
	}
	if cancel, busy := k.busy.Load(c.ID); busy {
		cancel.(context.CancelFunc)()
	}
	return k.withdraw(ctx, c)
}

func (k *Keeper) withdraw(ctx context.Context, c *cluster.Container) error {
	images := k.offered(c.ID)
	if len(images) == 0 && k.Store.State().PooledMemory(c) == "" {
		return nil
	}
	if err := k.commit(ctx, state.WithdrawMemory{ID: c.ID, Host: k.Host, Generation: c.Generation}); err != nil {
		return fmt.Errorf("failed to confirm that no other host has resumed %s: %w", c.Ref(), err)
	}
	for _, image := range images {
		if err := k.Images.Remove(image); err != nil {
			return err
		}
	}
	return nil
}

// Take fetches the saved memory of a container that this host takes over, if it has any (idempotent). Call it before
// the new disks are published, which ends the offer.
func (k *Keeper) Take(ctx context.Context, c *cluster.Container) error {
	s := k.Store.State()
	if !s.CanResumeElsewhere(c) {
		return nil
	}
	var err error
	if !exists(k.Checkpointer.MemoryDir(c.ID)) {
		err = k.fetch(ctx, c.ID, s.PooledMemory(c))
	}
	mustRun := c.HighlyAvailable() && c.Desired == cluster.WantRunning
	if err == nil && mustRun {
		err = k.Checkpointer.CheckRestore(k.Checkpointer.MemoryDir(c.ID))
	}
	if err != nil && mustRun {
		k.Record(c.NewEvent(cluster.TypeWakeFailed, "boots without its saved memory", runtime.Explain(err, k.Host)))
		return k.Suspender.DropMemory(ctx, c.ID)
	}
	if err != nil {
		return fmt.Errorf("failed to fetch its saved memory: %w; to boot it instead, run "+
			"'vzcluster stop --force %s' and start it", err, c.Key())
	}
	if c.State == cluster.Sleeping {
		return nil
	}
	return k.Sleeper.KeepSuspended(c.ID) // the next step resumes it if it should run
}

func (k *Keeper) fetch(ctx context.Context, id int, ref string) (err error) {
	saved, err := k.Snapshots.CreateSavedDir(id)
	if err != nil {
		return err
	}
	image := entry.Temporary(k.path(id, "."), "fetched-memory")
	if err := k.Shared.Seize(ctx, map[string]string{image: ref}); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, k.Images.Remove(image)) }()
	from, done, err := open(k.Images, image)
	if err != nil {
		return err
	}
	defer done()
	to := k.path(id, "unfinished-memory")
	if err := os.RemoveAll(to); err != nil {
		return err
	}
	if err := blockcopy.CopyTree(ctx, from, to); err != nil {
		return errors.Join(err, os.RemoveAll(to))
	}
	if err := atomicfile.SyncFS(to); err != nil {
		return err
	}
	if err := os.Rename(to, k.Checkpointer.MemoryDir(id)); err != nil {
		return err
	}
	return atomicfile.Sync(saved)
}
