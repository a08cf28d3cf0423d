package pools

import (
	"errors"
	"fmt"
	"strings"
	"syscall"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
)

const (
	// capacityPercent leaves a part of a storage pool to snapshots and temporary copies, as in the data directory.
	capacityPercent = 90
	// changePercent is the share of a storage pool by which its space must change before the log gets an entry.
	changePercent = 1
)

// describe returns the record of a storage pool after a measurement. With an error, it keeps the former sizes.
func describe(was cluster.HostStorage, shared bool, l pool.Listing, err error) cluster.HostStorage {
	if err != nil {
		was.Fault = cluster.Shorten(strings.TrimPrefix(err.Error(), pool.Unavailable(was.Name, "").Error()))
		was.Warning = ""
		was.Full = false
		was.ReadOnly = errors.Is(err, syscall.EROFS)
		return was
	}
	usable := min(l.Size, l.Available+taken(l)) // other programs may use a part, and clones share their blocks
	if shared {                                 // the listing lacks the disks of the other hosts
		usable = l.Size
	}
	if l.NearlyFull() && l.Warning == "" {
		l.Warning = fmt.Sprintf("less than %d%% of it is free; enlarge it, or delete snapshots or move containers",
			pool.LowPercent)
	}
	return cluster.HostStorage{
		Name: was.Name, Size: l.Size, Capacity: usable / 100 * capacityPercent, Available: l.Available,
		Reserves: l.Reserves, Clones: l.Clones, Warning: cluster.Shorten(l.Warning), Full: l.NearlyFull() && !shared,
	}
}

// unwritable returns the fault for a failed write. It leaves out the names of scratch files, since each new text would
// be reported again.
func unwritable(err error) error {
	if errors.Is(err, pool.ErrUnavailable) {
		return err
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		err = errno
	}
	return fmt.Errorf("it cannot be written (%w); repair its disk, or migrate its containers", err)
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
