package containers

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strconv"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

// Measure returns the bytes in a container's private layer and in the volumes that migrate with it, or their limits if
// the host does not tell.
func (cc *Controller) Measure(ctx context.Context, c *cluster.Container) (layer, volumes int64) {
	if c.Waiting() {
		return 0, 0
	}
	ctx, cancel := context.WithTimeout(ctx, rpc.DefaultWait)
	defer cancel()
	var disks []api.Disk
	route := api.RoutePeerDisk.Query(url.Values{"ct": {strconv.Itoa(c.ID)}})
	if cc.Peers.Down(ctx, c.Host) || cc.Peers.Call(ctx, c.Host, route, nil, &disks) != nil || len(disks) != 1 {
		return c.Limits.Disk, c.BackupSpace() - c.LayerSpace()
	}
	return disks[0].Layer, disks[0].Volumes
}

// SnapshotSize estimates the bytes of a new snapshot, if the container's project has a disk quota.
func (cc *Controller) SnapshotSize(ctx context.Context, c *cluster.Container, memory bool) int64 {
	s := cc.Store.State()
	if !s.CountsDisks(c.Project) {
		return 0
	}
	bytes, measured := cc.Measure(ctx, c)
	var limits, shared int64
	for _, m := range c.WrittenVolumes() {
		if slices.Contains(s.MigratingVolumes(c), m.Source) {
			limits += cmp.Or(m.Size, measured)
		} else {
			shared += m.Size
		}
	}
	bytes += min(measured, limits) + shared
	if memory {
		bytes += c.Limits.RAM
	}
	return bytes
}

// checkDiskShrink refuses a disk limit below the data that the container has or can get back from a snapshot. The
// disk quota counts the limit, so that data would no longer count.
func (cc *Controller) checkDiskShrink(ctx context.Context, c *cluster.Container, limit int64) error {
	if limit == 0 || limit >= c.Limits.Disk || !cc.Store.State().CountsDisks(c.Project) {
		return nil
	}
	need, _ := cc.Measure(ctx, c)
	for _, snap := range c.Snapshots {
		if len(snap.Volumes) == 0 { // otherwise the size of its layer is unknown, and only the switch checks the quota
			need = max(need, snap.Bytes)
		}
	}
	if need > limit {
		return api.Errorf(api.CodeQuota, "delete files or snapshots first",
			"cannot lower --disk of %s to %s: "+
				"its files or one of its snapshots need %s, which must count against the disk quota",
			c.Ref(), cluster.Bytes(limit), cluster.Bytes(need))
	}
	return nil
}
