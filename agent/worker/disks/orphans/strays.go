package orphans

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// strayInterval is the time between two looks at the storage pools. Most of them read only two small directories.
const strayInterval = 10 * time.Second

// Strays makes orphans of the disks in storage pools that nothing in the data directory refers to.
type Strays struct {
	Find func(context.Context) ([]runtime.StrayDisk, error) // also finishes deletions; nil: there are no pools
	// Collect works on the disks of removed hosts. It may be nil.
	Collect func(context.Context) error
	Guard   *ownership.Guard
	Log     *slog.Logger
}

// Run works until ctx ends.
func (st Strays) Run(ctx context.Context) error {
	var previous error
	for st.Find != nil {
		var uncollected error
		if st.Collect != nil {
			uncollected = st.Collect(ctx)
		}
		found, err := st.Find(ctx)
		err = errors.Join(err, uncollected)
		for _, disk := range found {
			err = errors.Join(err, st.keep(disk))
		}
		if err != nil && previous == nil && ctx.Err() == nil {
			st.Log.Warn("failed to clean up the storage pools", "error", err)
		}
		previous = err
		if wait.Sleep(ctx, wait.Aligned(strayInterval)) != nil {
			break
		}
	}
	return nil
}

func (st Strays) keep(disk runtime.StrayDisk) error {
	record := cluster.OwnerRecord{Storage: disk.Pool}
	name := entry.Layer("")
	if disk.IsVolume {
		record.Volume = "volume." + disk.Image[len(disk.Image)-8:] // the ID of a shared disk begins with its host
		name = entry.Volume("")
	}
	reason := "the storage pool " + disk.Pool + " has this disk, and the data directory has no record of it"
	return st.Guard.OrphanImage(record, reason, disk.Image, name)
}
