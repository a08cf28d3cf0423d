package ownership

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

var reasonTakeover = cluster.Ruling{Reason: "a takeover needed its directory"}

// InstallLayer renames the image of a standby copy to the layer of a container that has failed over to this host. Call
// SetAside first. Other data under the CTID becomes an orphan, unless an interrupted migration has left it.
func (g *Guard) InstallLayer(
	ctx context.Context, c *cluster.Container, version cluster.Version, from, to string,
) error {
	defer g.containers.Lock(c.ID)()
	want := g.Cluster.State().ContainerRecord(c)
	want.Version = version
	r, present, err := g.readContainer(c.ID)
	switch {
	case err != nil || !present:
	case r.Same(want.Stamp) && !exists(to): // only the record is here
	case r.Incoming && r.SupersededBy(want.Stamp):
		if err = g.Engine.Destroy(ctx, c.ID); err == nil {
			err = g.Removed(c.ID)
		}
	default:
		err = g.orphanContainer(ctx, r, reasonTakeover)
	}
	if err == nil {
		err = g.Store.install(want)
	}
	if err != nil {
		return err
	}
	return g.moveImage(from, to)
}

// InstallVolume is InstallLayer for one of the container's volumes. It leaves the image where it is if the volume no
// longer exists, or if another container has already brought it to this host.
func (g *Guard) InstallVolume(c *cluster.Container, source string, version cluster.Version, from, to string) error {
	g.volumes.Lock()
	defer g.volumes.Unlock()
	s := g.Cluster.State()
	v := s.VolumeBySource(source)
	if v == nil {
		return nil
	}
	want := s.VolumeRecord(v)
	want.Version = version
	r, err := g.Store.read(want.Stamp)
	shares := func(o *cluster.Container) bool { return o.ID != c.ID && slices.Contains(o.ReplicatedVolumes(), source) }
	current := r.Same(want.Stamp) && !r.Incoming && r.Generation+1 >= v.Generation
	noOwnWrites := r.Incoming || want.Covers(r.Stamp)
	switch {
	case err != nil || !exists(to):
	case current && slices.ContainsFunc(s.On(g.Host), shares):
		return nil
	case r.SupersededBy(want.Stamp) && noOwnWrites:
		err = g.Engine.RemoveImages(to) // cached for a migration, or left by one
	default:
		err = g.orphanVolume(r, reasonTakeover)
	}
	if err == nil {
		err = g.Store.install(want)
	}
	if err != nil {
		return err
	}
	return g.moveImage(from, to)
}

// OrphanImage makes an orphan of an image of a standby copy or a cached one. Name is the file name that such an image
// has when in use.
func (g *Guard) OrphanImage(r cluster.OwnerRecord, reason, image, name string) error {
	id, err := g.Store.addOrphan(cluster.Orphan{Record: r, Reason: reason}, func(to string) error {
		return g.moveImage(image, filepath.Join(to, name))
	})
	if err != nil {
		return err
	}
	g.Log.Warn("kept a copy as an orphan", "container", r.Container, "volume", r.Volume, "orphan", id, "reason", reason)
	g.OrphansChanged()
	return nil
}

// moveImage renames an image durably, and creates the directory that it goes to.
func (g *Guard) moveImage(from, to string) error {
	err := makeDir(filepath.Dir(to))
	if err == nil {
		err = g.Engine.RenameImage(from, to)
	}
	if err != nil {
		return fmt.Errorf("failed to move a copy: %w", err)
	}
	return nil
}
