package migrator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/agent/worker/disks/cache"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/migrate/preflight"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
)

// SourceInfo implements Preflight.
func (mv *manager) SourceInfo(id int, live bool) (migrate.SourceInfo, error) {
	facts, err := mv.engine.Facts.Facts()
	if err != nil {
		return migrate.SourceInfo{}, err
	}
	s := mv.host.Store.State()
	if s.Container(id) == nil {
		return migrate.SourceInfo{}, fmt.Errorf("container %d: %w", id, cluster.ErrNotFound)
	}
	if err := mv.host.Guard.Check(s.Container(id), ownership.Migrating); err != nil {
		return migrate.SourceInfo{}, err
	}
	spec, err := mv.host.Spec(s.Container(id))
	if err != nil {
		return migrate.SourceInfo{}, err
	}
	need, err := mv.engine.Facts.Requirements(spec, s.MigratingVolumes(s.Container(id))...)
	disks := diskNeeds(mv.host, s.Container(id), &need)
	if saved, unknown := blockcopy.Occupied(mv.engine.Containers.Snapshots.SavedDir(id)); unknown == nil {
		need.Shared = max(0, need.Saved-saved)
	}
	return migrate.SourceInfo{
		Level: cluster.CurrentLevel, Host: mv.host.Config.Name, Live: live, Facts: facts, Need: need, Disks: disks,
	}, err
}

// CheckTarget implements Preflight.
func (mv *manager) CheckTarget(ctx context.Context, c *cluster.Container, o migrate.SourceInfo) []migrate.Blocker {
	return mv.checkTarget(ctx, c, o, mv.host.Cache.List())
}

// admit is CheckTarget for an actual incoming migration: it evicts cached copies if the container needs their space.
func (mv *manager) admit(ctx context.Context, c *cluster.Container, o migrate.SourceInfo) (found []migrate.Blocker) {
	own := slices.DeleteFunc(mv.host.Cache.List(), func(k cache.Copy) bool { return k.Container != c.ID })
	if found = mv.checkTarget(ctx, c, o, own); len(found) == 0 {
		return nil
	}
	if found = mv.CheckTarget(ctx, c, o); len(found) > 0 { // no eviction would help
		return found
	}
	mv.host.Cache.Evict(c.ID, func() bool { return len(mv.checkTarget(ctx, c, o, own)) == 0 })
	return mv.checkTarget(ctx, c, o, own)
}

// checkTarget counts some cached copies as free space.
func (mv *manager) checkTarget(
	ctx context.Context, c *cluster.Container, o migrate.SourceInfo, free []cache.Copy,
) []migrate.Blocker {
	p, err := mv.targetInfo(ctx, c, o)
	if err != nil {
		return []migrate.Blocker{{
			What:   fmt.Sprintf("failed to check the container's requirements on %s: %v", p.Host, err),
			Remedy: "run 'vzcluster doctor' on that host",
		}}
	}
	for _, k := range free {
		for pool, bytes := range k.Pools {
			p.AddFree(pool, bytes)
		}
	}
	mv.host.Keeper.Space(c, p.AddFree) // the migration takes the standby copy over
	return migrate.CheckTarget(o, p)
}

// targetInfo describes this host as a target for c.
func (mv *manager) targetInfo(
	ctx context.Context, c *cluster.Container, o migrate.SourceInfo,
) (p migrate.TargetInfo, err error) {
	p.Host = mv.host.Config.Name
	spec, err := mv.host.Spec(c)
	if err != nil {
		return p, err
	}
	if p.Facts, err = mv.engine.Facts.Facts(); err != nil {
		return p, err
	}
	if p.Free, err = mv.engine.Facts.FreeCapacity(); err != nil {
		return p, err
	}
	data := mv.host.Config.DataDir
	if p.SeparateDisk, p.CheckpointSpace, err = dataDiskInfo(data); err != nil {
		return p, err
	}
	p.SharesBlocks = blockcopy.Sharing(mv.host.Config.ContainersDir()) != ""
	if err := mv.host.describeSpace(ctx, &p, spec); err != nil {
		return p, err
	}
	if want := o.Need.Identity.ForMigration(p.Facts.Kernel); want != nil && o.Live {
		if err := cmp.Or(mv.checkMajors(want, spec), mv.engine.Facts.CheckIdentity(c.ID, *want, c.Digest)); err != nil {
			p.Identity = runtime.Explain(err, p.Host)
		}
	}
	p.Template = mv.host.Templates.Unavailable(c.Digest)
	p.Network, err = mv.engine.Facts.Ready(ctx, spec.NICs)
	return p, err
}

// checkMajors refuses volumes with open databases that would get another major device number on this host.
func (mv *manager) checkMajors(want *runtime.Identity, spec runtime.Spec) error {
	layer := runtime.DirMount{Source: runtime.EngineData, Storage: spec.Storage}
	for _, f := range append([]runtime.DirMount{layer}, spec.Mounts...) {
		major := uint32(runtime.LoopMajor)
		if p := mv.host.Store.State().StoragePool(f.Storage); p != nil && p.Kind == cluster.StorageLVM {
			major = kernel.MapperMajor()
		}
		if err := want.CheckMajor(f.Source, major); err != nil {
			return err
		}
	}
	return nil
}

// dataDiskInfo reports whether containers are on a separate file system, and the free bytes in the data directory.
func dataDiskInfo(data string) (bool, int64, error) {
	var here, containers unix.Statfs_t
	err := unix.Statfs(data, &here)
	if err == nil {
		err = unix.Statfs(filepath.Join(data, "containers"), &containers)
	}
	if err != nil {
		return false, 0, fmt.Errorf("failed to read free disk space: %w", err)
	}
	return here.Fsid != containers.Fsid, int64(here.Bavail) * here.Bsize, nil
}

// Check implements Preflight.
func (mv *manager) Check(ctx context.Context, id int, to string) (api.PreflightResult, error) {
	var want runtime.Spec
	if c := mv.host.Store.State().Container(id); c != nil {
		want.Mounts = spec.Mounts(c)
		want.Nesting = slices.Contains(c.Features, cluster.FeatureNesting)
	}
	var warnings []string
	var needs cluster.KernelFeatures
	scan := func() (runtime.Scan, error) {
		s, err := mv.engine.Containers.Scan(id, want.Mounts...)
		if err == nil {
			mv.host.recent.scanned(id, s, time.Now())
		}
		warnings = preflight.Warnings(s)
		needs = cluster.NewKernelFeatures(s.KernelNeeds)
		return s, err
	}
	checked := want
	if to == mv.host.Config.Name {
		checked.Mounts = preflight.OnSameHost(want.Mounts)
	}
	found, err := preflight.Run(ctx, scan, checked, mv.host.keepsIdentity(to))
	if errors.Is(err, runtime.ErrNotRunning) {
		return api.PreflightResult{OK: true, Blockers: []api.Blocker{}}, nil // nothing blocks a stopped container
	}
	if err != nil {
		return api.PreflightResult{}, err
	}
	blockers := append([]api.Blocker{}, found...)
	return api.PreflightResult{OK: len(found) == 0, Blockers: blockers, Warnings: warnings, KernelNeeds: needs}, nil
}
