package containers

import (
	"context"
	"net/url"
	"strconv"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

// measureLayer returns the bytes in a container's private layer, or its limit if the host does not tell.
func (cc *Controller) measureLayer(ctx context.Context, c *cluster.Container) int64 {
	if c.Waiting() {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, rpc.DefaultWait)
	defer cancel()
	var disks []api.Disk
	route := api.RoutePeerDisk.Query(url.Values{"ct": {strconv.Itoa(c.ID)}})
	if cc.Peers.Down(ctx, c.Host) || cc.Peers.Call(ctx, c.Host, route, nil, &disks) != nil || len(disks) != 1 {
		return c.Limits.Disk
	}
	return disks[0].Layer
}

// snapshotSize estimates the bytes of a new snapshot, if the container's project has a disk quota.
func (cc *Controller) snapshotSize(ctx context.Context, c *cluster.Container, memory bool) int64 {
	switch {
	case !cc.Store.State().HasDiskQuota(c.Project):
		return 0
	case memory:
		return cc.measureLayer(ctx, c) + c.Limits.RAM
	}
	return cc.measureLayer(ctx, c)
}

// checkDiskShrink refuses a disk limit below the data that the container has or can get back from a snapshot. The
// disk quota counts the limit, so that data would no longer count.
func (cc *Controller) checkDiskShrink(ctx context.Context, c *cluster.Container, limit int64) error {
	if limit == 0 || limit >= c.Limits.Disk || !cc.Store.State().HasDiskQuota(c.Project) {
		return nil
	}
	need := cc.measureLayer(ctx, c)
	for _, snap := range c.Snapshots {
		need = max(need, snap.Bytes)
	}
	if need > limit {
		return api.Errorf(api.CodeQuota, "delete files or snapshots first",
			"cannot lower --disk of %s to %s: "+
				"its files or one of its snapshots need %s, which must count against the disk quota",
			c.Ref(), cluster.Bytes(limit), cluster.Bytes(need))
	}
	return nil
}
