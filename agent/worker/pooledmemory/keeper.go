// Package pooledmemory puts the saved memory of containers on shared storage into their storage pool, so that another
// host can resume them and switch to their snapshots.
//
// The one rule for callers: call Withdraw after the lock on a container's disks is revoked, and before it runs.
package pooledmemory

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Keeper keeps the memory disks of one host. All exported fields must be set.
//
// The memory of a suspended or sleeping container also stays in the data directory, so a wake reads nothing from the
// pool. That of a snapshot moves to the pool.
type Keeper struct {
	worker.Runtime
	Host  string
	Store *store.Store
	Locks *lock.Table
	Log   *slog.Logger
	// Publish records the disks of a container; see package shareddisks.
	Publish func(context.Context, *cluster.Container) error
	// Retry is the time between a failure and the next attempt.
	Retry time.Duration

	busy    sync.Map // CTIDs that a goroutine works on
	handled sync.Map // CTID -> the revision for which nothing is left to do
}

// revision changes whenever a container may need other memory disks.
type revision struct {
	record     *cluster.Container
	term, disk string
}

const (
	maxCopies = 4 // at the same time
	// Names in the directory of a container.
	unfinishedImage = "unfinished-memory.img"
	offeredPattern  = "memory-*.img" // with the result of state.MemoryTerm
)

func (k *Keeper) path(id int, name string) string {
	return filepath.Join(filepath.Dir(k.Snapshots.SavedDir(id)), name)
}

// Run creates and offers memory disks until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	var workers sync.WaitGroup
	defer workers.Wait()
	turns := make(chan struct{}, maxCopies)
	finished := wait.NewBell()
	for {
		changed := k.Store.Changed()
		for _, due := range k.due(k.Store.State()) {
			if _, busy := k.busy.LoadOrStore(due.record.ID, true); busy {
				continue
			}
			workers.Go(func() {
				defer finished.Ring()
				defer k.busy.Delete(due.record.ID)
				k.attempt(ctx, due, turns)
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
	if k.Shared == nil || len(s.StoragePools()) == 0 {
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
		if c.Operation == "" && last != now {
			due = append(due, now)
		}
	}
	return due
}

func (k *Keeper) attempt(ctx context.Context, due revision, turns chan struct{}) {
	c := due.record
	if due.term == "" && len(k.offered(c.ID)) == 0 {
		k.handled.Store(c.ID, due)
		return
	}
	held, unlock, err := k.Locks.Share(ctx, c, lock.Disks, "a copy of its saved memory")
	if err != nil { // the end of the operation changes the record
		k.handled.Store(c.ID, due)
		return
	}
	select {
	case turns <- struct{}{}:
		err = k.update(held, c.ID)
		<-turns
	case <-held.Done():
		err = held.Err()
	}
	revoked := held.Err() != nil
	unlock()
	switch {
	case err == nil:
		k.handled.Store(c.ID, due)
	case !revoked:
		k.Log.Warn("failed to put saved memory into its storage pool", "container", c.ID, "error", err)
		_ = wait.Sleep(ctx, k.Retry)
	}
}

// update needs the lock on the disks, which keeps a container without processes from getting any.
func (k *Keeper) update(ctx context.Context, id int) error {
	s := k.Store.State()
	c := s.Container(id)
	if c == nil || c.Host != k.Host {
		return nil
	}
	layer, _ := k.Shared.Ref(k.Disks.ImagePaths(id, nil)[0]) // a layer that is missing is not the recorded one
	if layer != s.DiskRefs(c).Layer {
		return nil // during a takeover, the directory may be left from an earlier generation
	}
	err := k.updateOffer(ctx, s, c)
	for _, snap := range c.Snapshots {
		if err == nil && snap.Memory && s.MemoryTerm(c) != "" {
			err = k.moveSnapshot(ctx, c, snap)
		}
	}
	return errors.Join(err, k.Images.Remove(k.path(id, unfinishedImage)))
}

// offered returns the memory disks of a container that the state may name.
func (k *Keeper) offered(id int) []string {
	images, _ := fs.Glob(os.DirFS(k.path(id, ".")), offeredPattern) // the pattern is valid
	for i, name := range images {
		images[i] = k.path(id, name)
	}
	return images
}

func (k *Keeper) updateOffer(ctx context.Context, s *state.State, c *cluster.Container) error {
	suspension, err := k.Suspender.Suspension(c.ID)
	if err != nil {
		return err
	}
	term := s.MemoryTerm(c)
	wanted := suspension == runtime.Suspended && term != ""
	image := k.path(c.ID, "memory-"+term+".img")
	for _, other := range k.offered(c.ID) {
		if !wanted || other != image {
			return k.Withdraw(ctx, c) // that changes the term, so another update follows
		}
	}
	if !wanted {
		return nil
	}
	if !exists(image) {
		unfinished, err := k.pack(ctx, c, k.Checkpointer.MemoryDir(c.ID))
		if err == nil {
			err = k.Images.Rename(unfinished, image)
		}
		if err != nil {
			return err
		}
	}
	ref, err := k.Shared.Ref(image)
	if err != nil || ref == s.PooledMemory(c) {
		return err
	}
	return k.commit(ctx, state.OfferMemory{ID: c.ID, Host: k.Host, Generation: c.Generation, Term: term, Ref: ref})
}

// pack returns a new memory disk in the pool of a container's layer.
func (k *Keeper) pack(ctx context.Context, c *cluster.Container, checkpoint string) (string, error) {
	image := k.path(c.ID, unfinishedImage)
	if err := k.Images.Remove(image); err != nil {
		return "", err
	}
	return image, pack(ctx, k.Images.In(c.Storage), checkpoint, image)
}

func (k *Keeper) commit(ctx context.Context, c state.Command) error {
	ctx, cancel := context.WithTimeout(ctx, store.ReadTimeout)
	defer cancel()
	_, err := k.Store.Commit(ctx, c)
	return err
}

// moveSnapshot replaces the checkpoint of a snapshot with a memory disk (idempotent).
func (k *Keeper) moveSnapshot(ctx context.Context, c *cluster.Container, snap cluster.Snapshot) error {
	dir := worker.SnapshotDir(k.Snapshots, c.ID, snap.Name)
	checkpoint := filepath.Join(dir, worker.SnapshotMemory)
	image := filepath.Join(dir, cluster.MemoryImage)
	if !exists(checkpoint) {
		return nil
	}
	unfinished := ""
	if !exists(image) {
		var err error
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
	isIdle := now != nil && now.Operation == "" && !k.Locks.Held(c.ID, lock.Migration)
	if !isIdle || now.Snapshot(snap.Name) == nil || !now.Snapshot(snap.Name).Created.Equal(snap.Created) {
		return nil // the record has changed, so another update follows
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
	if !exists(k.Checkpointer.MemoryDir(c.ID)) {
		if err := k.fetch(ctx, c.ID, s.PooledMemory(c)); err != nil {
			return fmt.Errorf("failed to fetch its saved memory: %w; to boot it instead, run "+
				"'vzcluster stop --force %s' and start it", err, c.Key())
		}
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
	image := k.path(id, unfinishedImage)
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
