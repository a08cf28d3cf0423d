package storage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Shared implements runtime.SharedDisks. Its images need a Catalog.
type Shared struct{ Images Images }

var _ runtime.SharedDisks = Shared{}

// Ref implements runtime.SharedDisks.
func (s Shared) Ref(image string) (string, error) {
	if _, err := os.Lstat(image); err != nil {
		return "", err
	}
	p, err := s.Images.locate(image)
	if err != nil || !p.shared {
		return "", err
	}
	return p.Ref.String(), nil
}

// find returns the place of a disk that any host may have created.
func (s Shared) find(ref string) (place, error) {
	name, id, _ := strings.Cut(ref, "/")
	p, err := s.Images.at(pool.Ref{Pool: name, ID: id})
	valid := p.shared && pool.ValidID(id)
	if err == nil && !valid {
		err = fmt.Errorf("%.80q does not name a disk in a shared storage pool", ref)
	}
	return p, err
}

// Check implements runtime.SharedDisks.
func (s Shared) Check(ctx context.Context, ref string) error {
	p, err := s.find(ref)
	if err != nil {
		return err
	}
	if fencer, ok := p.unwrapped().(pool.Fencer); ok {
		return fencer.Exists(ctx, p.ID)
	}
	_, err = p.lastChange()
	return err
}

// maxClones limits the clones that one call makes at the same time.
const maxClones = 8

// Clone implements runtime.SharedDisks.
func (s Shared) Clone(ctx context.Context, refs map[string]string) error {
	return s.cloneAll(refs, func(from, to place) error {
		clone := to.pool.Clone
		if chained, ok := to.unwrapped().(pool.Chained); ok {
			clone = chained.HandOver
		}
		if err := clone(ctx, from.ID, to.ID); err != nil {
			return err
		}
		return to.createNode()
	})
}

// cloneAll makes the images of refs with a function that clones one disk.
func (s Shared) cloneAll(refs map[string]string, cloneDisk func(from, to place) error) error {
	var all errgroup.Group
	all.SetLimit(maxClones)
	for image, ref := range refs {
		all.Go(func() error {
			from, err := s.find(ref)
			if err != nil {
				return err
			}
			clone := func(to place) error { return cloneDisk(from, to) }
			if err := s.Images.in(from.Pool).replace(image, clone); err != nil {
				return fmt.Errorf("failed to clone the disk %s: %w", ref, err)
			}
			return nil
		})
	}
	return all.Wait()
}

const (
	// clockTick is more than the resolution of a file's times, so a write that begins later changes them.
	clockTick = 20 * time.Millisecond
	// seizeTimeout is how long Seize looks for a gap between the writes of a host that it cannot cut off.
	seizeTimeout = 30 * time.Second
)

// Seize implements runtime.SharedDisks.
func (s Shared) Seize(ctx context.Context, refs map[string]string) error {
	unfenced, err := s.fence(ctx, refs)
	if err != nil {
		return err
	}
	clone := func(from, to place) error { return to.cloneFrom(ctx, from.ID) }
	if len(refs) == 1 || len(unfenced) == 0 { // each clone by itself is of one instant
		return s.cloneAll(refs, clone)
	}
	for deadline := time.Now().Add(seizeTimeout); time.Now().Before(deadline); {
		before, err := lastChanges(unfenced)
		if err = errors.Join(err, wait.Sleep(ctx, clockTick)); err != nil {
			return err
		}
		if now, err := lastChanges(unfenced); err == nil && now != before {
			continue
		}
		if err := s.cloneAll(refs, clone); err != nil {
			return err
		}
		if after, err := lastChanges(unfenced); err != nil || after == before {
			return err
		}
	}
	return errors.New("the former host keeps writing to the disks, so they have no state of one instant; " +
		"switch that host off")
}

// fence cuts the former host off from the disks, and returns those for which their pool cannot.
func (s Shared) fence(ctx context.Context, refs map[string]string) (unfenced []place, _ error) {
	var all errgroup.Group
	for _, ref := range slices.Sorted(maps.Values(refs)) {
		p, err := s.find(ref)
		if err != nil {
			return nil, errors.Join(err, all.Wait())
		}
		if fencer, ok := p.unwrapped().(pool.Fencer); ok {
			all.Go(func() error { return fencer.Fence(ctx, p.ID) })
		} else {
			unfenced = append(unfenced, p)
		}
	}
	return unfenced, all.Wait()
}

// lastChanges returns a text that changes with every write to one of some image files.
func lastChanges(files []place) (all string, _ error) {
	for _, p := range files {
		changed, err := p.lastChange()
		if err != nil {
			return "", err
		}
		all += fmt.Sprint(changed)
	}
	return all, nil
}

// lastChange asks the server of an image file when that was last changed.
func (p place) lastChange() (unix.StatxTimestamp, error) {
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, p.path(), unix.AT_STATX_FORCE_SYNC, unix.STATX_CTIME, &st); err != nil {
		return st.Ctime, &os.PathError{Op: "stat", Path: p.path(), Err: err}
	}
	return st.Ctime, nil
}

// DisksOf implements runtime.SharedDisks.
func (s Shared) DisksOf(ctx context.Context, name, host string) (refs []string, _ error) {
	pools := s.Images.pools()
	d := pools.Definition(name)
	if !d.Shared {
		return nil, pool.Unavailable(name, "this host does not have it")
	}
	d.Host = host
	listing, err := pools.List(ctx, d)
	for id := range listing.Disks {
		refs = append(refs, pool.Ref{Pool: name, ID: id}.String())
	}
	return refs, err
}

// Delete implements runtime.SharedDisks.
func (s Shared) Delete(ctx context.Context, ref string) error {
	p, err := s.find(ref)
	if err != nil {
		return err
	}
	if _, err := s.fence(ctx, map[string]string{"": ref}); err != nil { // Ceph deletes no image that is still mapped
		return err
	}
	return p.pool.Remove(ctx, p.ID)
}

// SetRelease implements runtime.SharedDisks.
func (s Shared) SetRelease(release func(ref string) error) { s.Images.Catalog.release.Store(&release) }
