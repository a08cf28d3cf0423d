package pools

import (
	"fmt"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
)

const (
	// capacityPercent leaves a part of a storage pool to snapshots and temporary copies, as in the data directory.
	capacityPercent = 90
	// lowPercent is the free share below which a storage pool has a warning. Reservations alone do not reach it.
	lowPercent = 5
	// changePercent is the share of a storage pool by which its space must change before the log gets an entry.
	changePercent = 1
)

// describe returns the record of a storage pool after a measurement. With an error, it keeps the former sizes.
func describe(was cluster.HostStorage, shared bool, l pool.Listing, err error) cluster.HostStorage {
	if err != nil {
		was.Fault = cluster.Shorten(strings.TrimPrefix(err.Error(), pool.Unavailable(was.Name, "").Error()))
		was.Warning = ""
		return was
	}
	usable := min(l.Size, l.Available+taken(l)) // other programs may use a part, and clones share their blocks
	if shared {                                 // the listing lacks the disks of the other hosts
		usable = l.Size
	}
	low := l.Available < l.Size/100*lowPercent
	if low && l.Warning == "" {
		l.Warning = fmt.Sprintf("less than %d%% of it is free; enlarge it, or delete snapshots or move containers",
			lowPercent)
	}
	return cluster.HostStorage{
		Name: was.Name, Size: l.Size, Capacity: usable / 100 * capacityPercent, Available: l.Available,
		Reserves: l.Reserves, Clones: l.Clones, Warning: cluster.Shorten(l.Warning),
	}
}

// taken returns the bytes of all disks.
func taken(l pool.Listing) (total int64) {
	for _, bytes := range l.Disks {
		total += bytes
	}
	return total
}

// worthReporting reports whether two records differ by more than a little space.
func worthReporting(was, now cluster.HostStorage) bool {
	near := func(a, b int64) bool { return max(a-b, b-a) <= was.Size/100*changePercent }
	if !near(was.Size, now.Size) || !near(was.Capacity, now.Capacity) || !near(was.Available, now.Available) {
		return true
	}
	now.Size = was.Size
	now.Capacity = was.Capacity
	now.Available = was.Available
	return now != was
}
