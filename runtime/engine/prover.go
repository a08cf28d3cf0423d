package engine

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/pages"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/trial"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// trialsDir is the directory next to those of the containers that holds one trial.View for each trial restore.
const trialsDir = ".trials"

// trialCleanupTimeout bounds the wait for the processes of a trial restore.
const trialCleanupTimeout = time.Minute

// prover proves checkpoints by a trial restore. The copy has a cgroup of its own, reaches no network, changes no disk,
// and never runs.
type prover struct {
	dir     dataDir
	oci     runtime.OCI
	cgroups runtime.Cgroups
	network runtime.NetworkTransfer
	criu    runtime.Checkpointer
	roots   runtime.Roots

	running wait.Locks[int]
}

// trialID returns the ID of a trial's cgroup, which no container has.
func trialID(id int) int { return -id }

func (p *prover) view(id int) trial.View {
	return trial.View{Dir: filepath.Join(string(p.dir), trialsDir, strconv.Itoa(id))}
}

// prove restores the checkpoint of a frozen container. It returns runtime.ErrTrialFailed with the cause if that fails.
// When ctx ends it returns at once: the container may then run and its checkpoint may be deleted, while the trial ends
// in the background.
func (p *prover) prove(ctx context.Context, s runtime.Spec, from trial.Source) error {
	result := make(chan error, 1)
	go func() {
		defer p.running.Lock(s.ID)()
		result <- p.run(ctx, s, from)
	}()
	select {
	case err := <-result:
		return errors.Join(context.Cause(ctx), err)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// proveOnCopies is prove for a container that runs again. It returns only when the copies of its disks are unmounted.
func (p *prover) proveOnCopies(
	ctx context.Context, s runtime.Spec, template string, disks runtime.DiskCopies, from trial.Source,
) (err error) {
	defer p.running.Lock(s.ID)()
	if err := p.roots.UnmountCopies(s.ID); err != nil { // an earlier call has failed to
		return err
	}
	if from.Copies, err = p.roots.MountCopies(s, template, disks); err == nil {
		err = p.run(ctx, s, from)
	}
	return errors.Join(context.Cause(ctx), err, p.roots.UnmountCopies(s.ID))
}

// wait waits until no trial of a container uses its disks.
func (p *prover) wait(id int) { p.running.Lock(id)() }

func (p *prover) run(ctx context.Context, s runtime.Spec, from trial.Source) error {
	if err := p.remove(s.ID); err != nil { // an earlier call has failed to
		return err
	}
	failure := p.restore(ctx, s, from)
	if failure == nil || ctx.Err() != nil {
		return p.remove(s.ID)
	}
	failure = runtime.TrialError(failure)
	_ = checkpoint.KeepFailedRestore(p.dir.container(s.ID), p.view(s.ID).Images(), failure) // the error has the cause
	return errors.Join(failure, p.remove(s.ID))
}

// restore leaves the processes of the trial frozen.
func (p *prover) restore(ctx context.Context, s runtime.Spec, from trial.Source) error {
	ct, err := p.prepare(s, from)
	if err != nil {
		return err
	}
	id := trialID(s.ID)
	images := p.view(s.ID).Images()

	// The view has kept compressed pages only if the host has the memory for them.
	unpacker := pages.Unpacker{Available: func() int64 { return math.MaxInt64 }}
	unpacking := unpacker.Start(ctx, images)
	defer unpacking.Close()

	var ports *os.File
	defer func() { ports.Close() }() // it may be nil
	var plug errgroup.Group
	_, _, err = p.criu.Restore(ct, images, runtime.RestoreHooks{
		Namespaces: func(pid int) error {
			plug.Go(func() error {
				own, err := readNetworkState(images)
				if err == nil {
					ports, err = p.network.RestoreIsolated(s.ID, pid, s.NICs, own)
				}
				return err
			})
			return errors.Join(unpacking.WaitForSystemV(), ctx.Err())
		},
		Connected: func() error { return errors.Join(plug.Wait(), unpacking.Wait(), ctx.Err()) },
		Firewall: func(pid int) error {
			if err := ctx.Err(); err != nil {
				return err
			}
			return restoreFirewall(p.network, s.ID, pid, images, true)
		},
		Restored: func(int) error { return p.cgroups.Hold(id) },
	})
	err = errors.Join(err, plug.Wait())
	if u, _ := p.cgroups.Usage(id); u.OOMKills > 0 { // CRIU may not notice
		return errRestoreOOM
	}
	return err
}

// prepare creates the files and the cgroup of a trial, and describes them.
func (p *prover) prepare(s runtime.Spec, from trial.Source) (ct runtime.Checkpoint, err error) {
	view := p.view(s.ID)
	if err := view.Mount(from); err != nil {
		return ct, err
	}
	host, _ := p.cgroups.HostMemory() // without it, the trial takes as little memory as it can
	if err := view.Prepare(s.Limits.RAM, host.Available); err != nil {
		return ct, err
	}
	if err := p.oci.MountTerminals(s, view.Terminals()); err != nil {
		return ct, err
	}
	id := trialID(s.ID)
	limits := runtime.Limits{RAM: s.Limits.RAM, Swap: math.MaxInt64, PIDs: s.Limits.PIDs} // as in restoreFrozen
	if err := p.cgroups.Create(id, limits, s.UIDBase); err != nil {
		return ct, err
	}

	binds, masked := p.oci.Checkpoint(s, view.Root(), p.cgroups.Path(id))
	terminals := slices.IndexFunc(binds, func(b runtime.Bind) bool { return b.Path == runtime.TerminalsPath })
	binds[terminals].Source = view.Terminals()
	return runtime.Checkpoint{
		Root: view.Root(), Binds: binds, Masked: masked, Cgroup: p.cgroups.Path(id), Freezer: p.cgroups.Freezer(id),
		UID: s.UIDBase, Devices: anyDevices{}, Trial: true,
		PIDs: func() ([]int, error) { return p.cgroups.PIDs(id) },
		CPUs: func() ([]int, error) { return p.cgroups.CPUs(s.ID) },
	}, nil
}

// remove removes what a trial has created (idempotent). The view goes last, because it marks an unfinished trial.
func (p *prover) remove(id int) error {
	view := p.view(id)
	if !exists(view.Dir) {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), trialCleanupTimeout)
	defer cancel()
	for _, step := range []func() error{
		func() error { return p.criu.WaitForCRIU(ctx, view.Images()) },
		func() error { return p.cgroups.KillAll(ctx, trialID(id)) },
		func() error { return p.cgroups.Remove(trialID(id)) },
		view.Unmount,
	} {
		if err := step(); err != nil {
			return fmt.Errorf("failed to end the trial restore of container %d: %w", id, err)
		}
	}
	return nil
}

// removeAll removes the trials that a previous agent has left.
func (p *prover) removeAll() error {
	trials := dataDir(filepath.Join(string(p.dir), trialsDir))
	if !exists(string(trials)) {
		return nil
	}
	ids, err := trials.list()
	for _, id := range ids {
		err = errors.Join(err, p.remove(id))
	}
	return err
}

// anyDevices implements runtime.TmpfsDevices with the numbers that the kernel chooses.
type anyDevices struct{}

func (anyDevices) Lend() func()       { return func() {} }
func (anyDevices) Pin(tmpfs *os.File) { tmpfs.Close() }

func (anyDevices) Claim(_ uint32, create func() error) (bool, error) { return false, create() }
