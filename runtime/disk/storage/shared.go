package storage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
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
	var st unix.Statx_t // the server must answer, and not the cache of this host
	if err := unix.Statx(unix.AT_FDCWD, p.path(), unix.AT_STATX_FORCE_SYNC, unix.STATX_CTIME, &st); err != nil {
		return &os.PathError{Op: "stat", Path: p.path(), Err: err}
	}
	return nil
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

// seizeTimeout is how long Seize repeats the clones of disks that it cannot cut their host off from.
const seizeTimeout = time.Minute

// Seize implements runtime.SharedDisks.
func (s Shared) Seize(ctx context.Context, refs map[string]string) error {
	unfenced, err := s.fence(ctx, refs)
	if err != nil {
		return err
	}
	fenced := maps.Clone(refs)
	maps.DeleteFunc(fenced, func(image, _ string) bool { _, found := unfenced[image]; return found })
	if len(unfenced) > 0 {
		if err := s.seizeFiles(ctx, unfenced); err != nil {
			return fmt.Errorf("failed to clone the disks of the former host: %w", err)
		}
	}
	return s.cloneAll(fenced, func(from, to place) error { return to.cloneFrom(ctx, from.ID) })
}

// seizeFiles replaces each image with a clone of the file that it maps to.
func (s Shared) seizeFiles(ctx context.Context, files map[string]place) error {
	ctx, cancel := context.WithTimeoutCause(ctx, seizeTimeout,
		errors.New("that host keeps writing to them, so they have no state of one instant; switch it off"))
	defer cancel()
	originals := map[string]string{}
	fill := func() error { return directory.CloneAtOneInstant(ctx, originals) }
	for image, from := range files { // the calls are nested, so that no clone gets its entry before all are complete
		inner := fill
		fill = func() error {
			return s.Images.in(from.Pool).replace(image, func(to place) error {
				originals[to.path()] = from.path()
				if err := to.pool.Create(ctx, to.ID, 0, false); err != nil {
					return err
				}
				return inner()
			})
		}
	}
	return fill()
}

// fence cuts the former host off from the disks. It returns those for which their pool cannot, with their keys in refs.
func (s Shared) fence(ctx context.Context, refs map[string]string) (map[string]place, error) {
	var all errgroup.Group
	unfenced := map[string]place{}
	for image, ref := range refs {
		p, err := s.find(ref)
		if err != nil {
			return nil, errors.Join(err, all.Wait())
		}
		if fencer, ok := p.unwrapped().(pool.Fencer); ok {
			all.Go(func() error { return fencer.Fence(ctx, p.ID) })
		} else {
			unfenced[image] = p
		}
	}
	return unfenced, all.Wait()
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
