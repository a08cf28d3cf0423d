package innernet

import (
	"errors"
	"slices"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/tcp"
)

// SYNHolds is a tcp.SYNHold in each namespace whose connections a checkpoint saves.
type SYNHolds []*tcp.SYNHold

// HoldSYNs starts the holds in a running container, if the kernel needs them.
func HoldSYNs(init int, pids []int) (SYNHolds, error) {
	if tcp.CanRequeue() {
		return nil, nil
	}
	first, err := tcp.HoldSYNs(init)
	if err != nil {
		return nil, err
	}
	holds := SYNHolds{first}
	s, err := Open(init, pids)
	if err != nil { // the dump reports that, if it lasts
		return holds, nil
	}
	defer s.Close()
	for _, n := range s.saved {
		hold, _ := tcp.HoldSYNs(n.pid) // it may have exited
		holds = append(holds, hold)
	}
	return holds, nil
}

// Pending implements runtime.ConnectionHold.
func (all SYNHolds) Pending() bool { return slices.ContainsFunc(all, (*tcp.SYNHold).Pending) }

// Release implements runtime.ConnectionHold.
func (all SYNHolds) Release() (err error) {
	for _, h := range all {
		err = errors.Join(err, h.Release())
	}
	return err
}
