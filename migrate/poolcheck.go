package migrate

import (
	"fmt"
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// DiskNeed is the part of runtime.Requirements that one disk accounts for, in bytes.
type DiskNeed struct {
	Files     int64 `json:"files"`
	Snapshots int64 `json:"snapshots,omitempty"`
	Shared    int64 `json:"shared,omitempty"` // of Snapshots: not needed if blocks are shared
}

// PoolInfo describes a storage pool of the target, other than runtime.LocalPool, with respect to one container.
type PoolInfo struct {
	Disks        []string // that go there; see SourceInfo.Disks
	Free         int64    // bytes
	Reserved     int64    // as in TargetInfo
	SharesBlocks bool
	Cloned       bool // the disks are there already, and the target only clones them
}

// AddFree counts more bytes as free in a storage pool.
func (p *TargetInfo) AddFree(pool string, bytes int64) {
	if pool == runtime.LocalPool {
		p.Free.Disk += bytes
	} else if other := p.Pools[pool]; other != nil {
		other.Free += bytes
	}
}

// checkPools checks the space in each storage pool. It returns the requirements that remain for the data directory.
func checkPools(o SourceInfo, p TargetInfo) (local runtime.Requirements, found []Blocker) {
	local = o.Need
	if o.Host == p.Host { // only the disks are copied, so the rest needs no space in a full data directory
		local.Disk = 0
		local.Saved = 0
		for _, disk := range o.Disks {
			local.Disk += disk.Files + disk.Snapshots
			local.Saved += disk.Snapshots
		}
	}
	for _, name := range slices.Sorted(maps.Keys(p.Pools)) {
		pool := p.Pools[name]
		var sum DiskNeed
		for _, key := range pool.Disks {
			sum.Files += o.Disks[key].Files
			sum.Snapshots += o.Disks[key].Snapshots
			sum.Shared += o.Disks[key].Shared
		}
		local.Disk -= sum.Files + sum.Snapshots
		local.Saved -= sum.Snapshots
		local.Shared = max(local.Shared-sum.Shared, 0)

		need := max(sum.Files, pool.Reserved) + sum.Snapshots
		if pool.SharesBlocks {
			need -= sum.Shared
		}
		if pool.Free < need && !pool.Cloned {
			found = append(found, Blocker{
				What: fmt.Sprintf("the container needs %s in storage pool %s and %s has %s free there",
					cluster.Bytes(need), name, p.Host, cluster.Bytes(pool.Free)),
				Remedy: "free space in that storage pool, or choose another host",
			})
		}
	}
	return local, found
}
