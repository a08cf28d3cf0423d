package pools

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/sys/reserve"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Local watches the storage pool in the data directory. Its fault is that of the host, because every disk has an entry
// there. The fault is not committed, since the replicated log may lie on the same disk.
type Local struct {
	Trials   worker.PoolTrials // nil: it has no faults
	Reserve  reserve.Dir       // is refilled whenever there is space
	Interval time.Duration

	fault atomic.Value // string
}

// Run watches until ctx is done.
func (l *Local) Run(ctx context.Context) error {
	if l.Trials == nil {
		return nil
	}
	d := pool.Definition{Name: cluster.LocalStorage}
	_ = l.Trials.Clean(ctx, d) // otherwise the next trial does that
	wait.Every(ctx.Done(), l.Interval, func() {
		fault := ""
		// A full disk is no cluster.LocalFault, because its containers can still migrate live.
		switch err := l.Trials.Probe(ctx, d); {
		case errors.Is(err, reserve.ErrNoInodes):
			fault = "its disk is full: the data directory has no free inodes; delete files there"
		case errors.Is(err, unix.ENOSPC):
			fault = "its disk is full: the data directory has no space left"
		case err != nil:
			fault = cluster.LocalFault + unwritable(err).Error()
		}
		l.fault.Store(fault)
		if fault != "" {
			return
		}
		for l.Reserve.Grow() {
		}
		l.Reserve.GrowInodes()
	})
	return nil
}

// Fault returns why the storage pool could not be written at the last check, or "". It does not access the disk.
func (l *Local) Fault() string {
	fault, _ := l.fault.Load().(string)
	return fault
}
