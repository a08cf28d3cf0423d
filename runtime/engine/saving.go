package engine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/openfiles"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/pages"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/trial"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// saving implements runtime.Saving.
type saving struct {
	*Checkpointer
	suspender *Suspender
	spec      runtime.Spec
	images    string
	suspends  bool            // the container stays frozen until the memory is synced
	precopy   runtime.Precopy // nil without Copy

	// Dump sets these.
	root      string
	processes []runtime.Process
	reseed    runtime.Reseed
	origin    runtime.Origin // without its Generators
}

// Copy implements runtime.Saving.
func (sv *saving) Copy(ctx context.Context) (f runtime.Forecast, _ error) {
	s := sv.spec
	scan, err := sv.scanner.inventory(s.ID)
	if err != nil {
		return f, err
	}
	if err := sv.checkSize(scan.Memory); err != nil {
		return f, err
	}
	precopy, err := sv.suspender.newPrecopy(sv.images, sv.bound(scan.Memory))
	if err != nil {
		return f, err
	}
	sv.precopy = precopy

	if _, err := sv.copyChanges(ctx); err != nil {
		return f, err
	}
	if sv.suspends {
		pages.WriteBack(ctx, sv.images)
		if err := sv.sync(ctx); err != nil {
			return f, err
		}
	}
	tmpfsTime, err := sv.copyChanges(ctx)
	if err != nil {
		return f, err
	}
	pids, err := sv.cgroups.PIDs(s.ID)
	f = precopy.Forecast(pids, trial.NearLimit(scan.Memory, len(pids)))
	f.Dump += tmpfsTime
	f.Suspend += tmpfsTime
	return f, err
}

// copyChanges copies the files in tmpfs mounts, and then the pages. It returns how long the files took.
func (sv *saving) copyChanges(ctx context.Context) (time.Duration, error) {
	root, err := sv.rootFS.mount(ctx, sv.spec)
	if err != nil {
		return 0, err
	}
	ct, init, err := sv.describeRunning(sv.spec, root, nil, false)
	if err != nil {
		return 0, err
	}
	started := time.Now()
	if _, err := sv.criu.SaveTmpfs(ctx, ct, init, sv.images); err != nil {
		return 0, err
	}
	took := time.Since(started)
	return took, sv.precopy.Rounds(ctx, ct.PIDs)
}

// bound limits the disk space of all rounds. They keep the pages of processes that have exited meanwhile.
func (sv *saving) bound(f runtime.Footprint) (charge func(bytes int64) error) {
	const factor, margin, maxSwap = 4, 1 << 30, 1 << 40
	limits := sv.spec.Limits
	left := int64(math.MaxInt64)
	if limits.RAM > 0 {
		left = factor*(f.Restored(true)+limits.RAM+min(limits.Swap, maxSwap)) + margin
	}
	return func(bytes int64) error {
		if left -= bytes; left < 0 {
			return errors.New("its processes keep mapping new memory; suspend it, and try again")
		}
		return nil
	}
}

func (sv *saving) checkSize(f runtime.Footprint) error {
	if err := memoryError(f); err != nil {
		return err
	}
	quota := sv.spec.MaxSavedMemory
	if size := f.Restored(true); quota > 0 && size > quota {
		return runtime.UnsupportedError(fmt.Sprintf("its memory needs %d MiB on disk, because pages that processes "+
			"share are saved for each of them, and the disk quota leaves %d MiB; free some of the quota",
			size>>20, quota>>20))
	}
	return nil
}

// check refuses frozen processes that a restore would lose or harm.
func (sv *saving) check() (scan runtime.Scan, _ error) {
	s := sv.spec
	found, err := sv.scanner.ExecProcesses(s.ID)
	if err != nil {
		return scan, err
	}
	if len(found) > 0 {
		return scan, fmt.Errorf("process %s was started by exec and would be lost; stop it first", found[0].Label())
	}
	if scan, err = sv.scanner.recheck(s.ID, exact); err != nil {
		return scan, err
	}
	for _, p := range runtime.KeepsIdentity(runtime.CheckpointKeepsIdentity).Filter(scan.Processes, s.Mounts) {
		if len(p.Databases) > 0 {
			return scan, fmt.Errorf("process %s: %s; stop the process first", p.Label(), p.Databases[0].Problem())
		}
		for _, f := range p.TmpfsFiles {
			if problem := f.Problem(); problem != "" {
				return scan, fmt.Errorf("process %s: %s; stop the process first", p.Label(), problem)
			}
		}
	}
	return scan, sv.checkSize(scan.Memory)
}

// Dump implements runtime.Saving.
func (sv *saving) Dump(ctx context.Context) error {
	s := sv.spec
	scan, err := sv.check()
	if err != nil {
		return err
	}
	if sv.root, err = sv.rootFS.mount(ctx, s); err != nil {
		return err
	}
	if err := sv.describe(scan); err != nil {
		return err
	}
	if err := context.Cause(ctx); err != nil { // CRIU is never interrupted
		return err
	}

	var server *runtime.Pages
	if sv.precopy != nil {
		server = &runtime.Pages{Serve: func(criu io.ReadWriter) error { return sv.precopy.Serve(ctx, criu) }}
	}
	defer stall.Exempt(ctx)() // CRIU has its own watchdog
	defer stall.LiftIO(ctx)()
	if _, err := sv.dump(s, sv.root, sv.images, server, false, nil); err != nil {
		return err
	}
	if err := sv.identities.reserve(s.ID, sv.images); err != nil {
		return err
	}
	if thawed, err := sv.AssertFrozen(ctx, s.ID); err != nil || thawed {
		return errors.Join(err, fmt.Errorf("container %d was thawed while its memory was written", s.ID))
	}
	return nil
}

// describe records what a later restore checks first. Scan is the result of check.
func (sv *saving) describe(scan runtime.Scan) error {
	if err := checkpoint.Footprint.Write(sv.images, scan.Memory); err != nil {
		return fmt.Errorf("failed to record the memory use of a checkpoint: %w", err)
	}
	if err := sv.saveKernelNeeds(sv.spec.ID, sv.images); err != nil {
		return err
	}
	if err := sv.identities.require(sv.spec, sv.images, scan.Processes); err != nil {
		return err
	}
	if err := sv.writeOpenFiles(sv.spec, sv.root, sv.images); err != nil {
		return err
	}
	return sv.readOrigin(scan)
}

// readOrigin collects what the clones of the memory must know. Any saved memory can become that of a snapshot.
func (sv *saving) readOrigin(scan runtime.Scan) error {
	s := sv.spec
	pids, err := sv.cgroups.PIDs(s.ID)
	if err != nil {
		return err
	}
	sv.processes, sv.reseed = sv.criu.Identify(pids)
	databases := map[int][]runtime.Database{}
	for _, p := range scan.Processes {
		databases[p.PID] = p.Databases
	}
	mayHaveTUN := s.Nesting || slices.Contains(s.Devices, runtime.TUNDevice)
	for i, p := range sv.processes {
		sv.processes[i].Databases = databases[p.PID]
		sv.processes[i].HasTUN = mayHaveTUN && hasTUN(p.PID)
	}
	sv.origin = runtime.NewOrigin(s, sv.processes)
	sv.origin.Aliases = findAliases(sv.root, sv.origin.Services)
	if sv.origin.Nested, err = sv.criu.HasNested(scan.Init, pids); err != nil {
		return err
	}

	needs, err := checkpoint.KernelNeeds.Read(sv.images)
	if err != nil {
		return err
	}
	sv.origin.WireGuard = slices.Contains(needs, runtime.WireGuardFeature)
	if len(s.Mounts) > 0 {
		sv.origin.SharedFile, err = openfiles.FirstExclusive(pids, mountsOf(s, sv.root), s.IsSharedWithClones)
	}
	return err
}

// compress also prepares the memory for being restored several times. Limit is that of pages.Pack.
func (sv *saving) compress(ctx context.Context, limit int64) error {
	defer stall.Exempt(ctx)() // it does not depend on the container
	if err := sv.reseed(ctx, sv.images); err != nil {
		return err
	}
	return pages.Pack(ctx, sv.images, limit)
}

// prove completes the checkpoint, and syncs it during a trial restore.
func (sv *saving) prove(ctx context.Context, restore func(trial.Source) error) error {
	defer stall.Exempt(ctx)() // CRIU has its own watchdog
	s := sv.spec
	sv.origin.Generators = runtime.NewOrigin(s, sv.processes).Generators
	if err := checkpoint.Origin.Write(sv.images, sv.origin); err != nil {
		return err
	}
	synced := wait.Async(func() error { return sv.sync(ctx) })
	from := trial.Source{Root: sv.root, Mounts: s.Mounts, Images: sv.images, UID: s.UIDBase}
	if err := restore(from); err != nil {
		return err
	}
	return synced()
}

func (sv *saving) sync(ctx context.Context) error {
	defer stall.Exempt(ctx)() // it does not depend on the container
	return atomicfile.SyncFS(sv.images)
}

// Complete implements runtime.Saving.
func (sv *saving) Complete(ctx context.Context, disks runtime.DiskCopies, temporary bool) error {
	sv.Close()
	template, err := sv.rootFS.templates.Path(sv.spec.Template)
	if err != nil {
		return err
	}
	limit := int64(pages.All)
	if temporary {
		limit = pages.None
	}
	// The disk works while the CPU reads the pages. The work is wasted on those that are then compressed, so a limit
	// bounds it.
	const headStart = 4 * time.Second
	early, cancel := context.WithTimeout(ctx, headStart)
	var writing sync.WaitGroup
	writing.Go(func() { pages.WriteBack(early, sv.images) })
	err = sv.compress(ctx, limit)
	cancel()
	writing.Wait()
	if err != nil {
		return err
	}
	pages.WriteBack(ctx, sv.images)
	return sv.prove(ctx, func(from trial.Source) error {
		return sv.prover.proveOnCopies(ctx, sv.spec, template, disks, from)
	})
}

// Suspend implements runtime.Saving.
func (sv *saving) Suspend(ctx context.Context) error {
	skipReseed := func() error { // it would read all memory; a clone is warned if this memory stays after all
		for i := range sv.processes {
			sv.processes[i].Generator = "memory that was saved for a move between storage pools"
		}
		return nil
	}
	proved := func(images string) error { return allowHostWrites(sv.spec, images) }
	return sv.suspend(ctx, func() error { return nil }, skipReseed, proved)
}

// suspend calls frozen before the dump, dumped after it, and proved after the trial restore. An error of any of them
// lets the container run.
func (sv *saving) suspend(ctx context.Context, frozen, dumped func() error, proved func(images string) error) error {
	s := sv.spec
	restore := func(from trial.Source) error {
		defer stall.LiftIO(ctx)()
		return sv.prover.prove(ctx, s, from)
	}
	finish := context.WithoutCancel(ctx) // the end of ctx must not leave the container frozen
	for _, step := range []func() error{
		func() error { return sv.Freeze(ctx, s.ID) },
		frozen,
		func() error { return sv.Dump(ctx) },
		dumped,
		func() error { return sv.prove(ctx, restore) },
		func() error { return checkpoint.MarkSuspended(sv.images) },
		func() error { return proved(sv.images) },
		func() error { return renameSynced(sv.images, sv.MemoryDir(s.ID)) },
	} {
		if err := step(); err != nil {
			return errors.Join(err, sv.Thaw(finish, s), sv.ClearImages(finish, sv.images))
		}
	}
	defer sv.Close() // its mappings of shared memory would keep that memory charged
	return sv.resources.release(finish, s.ID)
}

// Close implements runtime.Saving.
func (sv *saving) Close() {
	sv.criu.ReleaseTmpfs(sv.images)
	if sv.precopy != nil {
		sv.precopy.Close()
	}
}
