package ownership

import (
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// SetAside makes orphans of the layer and volumes that a failover of a container left on this host, and kills the
// processes of that copy. It does nothing if there is no such copy, and needs no leader. Call it before you put other
// data into the directories of the container or its volumes.
func (g *Guard) SetAside(ctx context.Context, c *cluster.Container) error {
	defer g.containers.Lock(c.ID)()
	return g.setAside(ctx, c.ID, c.ReplicatedVolumes())
}

// setAside is SetAside for a locked container. It also covers the volumes that the old copy had mounted.
func (g *Guard) setAside(ctx context.Context, id int, volumes []string) error {
	s := g.Cluster.State()
	r, present, err := g.readContainer(id)
	if err != nil {
		return err
	}
	if ruling, abandoned := s.Abandoned(g.Host, r.Stamp); abandoned && present {
		if err := g.orphanContainer(ctx, r, ruling); err != nil {
			return err
		}
		volumes = slices.Concat(volumes, r.Settings.ReplicatedVolumes())
	}
	g.volumes.Lock()
	defer g.volumes.Unlock()
	for _, source := range volumes {
		r, err := g.Store.read(cluster.Stamp{Volume: source})
		if ruling, abandoned := s.Abandoned(g.Host, r.Stamp); abandoned && exists(g.Store.volumeDir(source)) {
			err = g.orphanVolume(r, ruling)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// mountedByOldCopy reports whether a container that failed over, and is not set aside yet, mounts a volume.
func (g *Guard) mountedByOldCopy(source string) bool {
	ids, _ := g.Store.Containers() // the reconciler logs such errors
	return slices.ContainsFunc(ids, func(id int) bool {
		r, _ := g.Store.read(cluster.Stamp{Container: id})
		_, abandoned := g.Cluster.State().Abandoned(g.Host, r.Stamp)
		return abandoned && slices.Contains(r.Settings.ReplicatedVolumes(), source)
	})
}

// Seeds sets aside what a failover of a container left on this host, and returns the paths of the newest such images:
// the layer under the key "", and each volume under its source. A disk without such an image has no entry. The images
// belong to the administrator, so the caller only reads them. They may be deleted or adopted at any time.
func (g *Guard) Seeds(ctx context.Context, c *cluster.Container) (map[string]string, error) {
	if err := g.SetAside(ctx, c); err != nil {
		return nil, err
	}
	orphans, err := g.Store.Orphans()
	slices.SortFunc(orphans, func(a, b cluster.Orphan) int { return int(a.Record.Generation - b.Record.Generation) })
	s := g.Cluster.State()
	seeds := map[string]string{}
	for _, o := range orphans {
		switch {
		case o.FailedOver.IsZero():
		case o.Record.Same(s.ContainerStamp(c)):
			seeds[""] = entry.Layer(g.Store.OrphanDir(o.ID))
		case slices.Contains(c.ReplicatedVolumes(), o.Record.Volume):
			seeds[o.Record.Volume] = entry.Volume(g.Store.OrphanDir(o.ID))
		}
	}
	return seeds, err
}

// orphanAge is the file, next to orphanFile, that holds the result of Store.Age.
const orphanAge = "age"

// Age returns the time that was counted for an orphan with AddAge. If the count was lost, it starts again at zero.
func (s Store) Age(orphan string) time.Duration {
	raw, _ := os.ReadFile(s.orphanPath(orphan, orphanAge))
	age, _ := time.ParseDuration(string(raw))
	return age
}

// AddAge counts time for an orphan. The count is not synced, because losing it only keeps the orphan longer.
func (s Store) AddAge(orphan string, d time.Duration) error {
	err := atomicfile.WriteFileNoSync(s.orphanPath(orphan, orphanAge), []byte((s.Age(orphan) + d).String()), 0o600)
	if errors.Is(err, os.ErrNotExist) { // it was deleted or adopted meanwhile
		return nil
	}
	return err
}
