package engine

import (
	"errors"
	"fmt"
	"math"

	"github.com/vzcluster/vzcluster/runtime"
)

// smallSharing is how many bytes of shared pages are not worth an exact count, where the number itself is used.
const smallSharing = 16 << 20

// Footprint predicts the memory that a running or frozen container needs after a restore. Its sizes are upper bounds
// if even those fit into the container's limit.
func (e *Engine) Footprint(id int) (runtime.Footprint, error) { return e.footprint(id, false) }

func (e *Engine) footprint(id int, exact bool) (runtime.Footprint, error) {
	u, err := e.Cgroups.Usage(id)
	if err != nil {
		return runtime.Footprint{}, err
	}
	pids, err := e.Cgroups.PIDs(id)
	if err != nil {
		return runtime.Footprint{}, err
	}
	tolerance := (u.Limit - u.Own) / 2 // Footprint.Required counts copies twice at most
	if u.Limit == 0 {
		tolerance = math.MaxInt64
	}
	if exact {
		tolerance = min(tolerance, smallSharing)
	}
	return runtime.Footprint{Limit: u.Limit, Used: u.Own, Sharing: e.Checkpoints.Sharing(pids, tolerance)}, nil
}

// memoryError explains why a restore would exceed the memory limit. It returns nil if the restore fits.
func memoryError(f runtime.Footprint) error {
	if what, remedy := f.Problem(false); what != "" {
		return fmt.Errorf("%s; %s", what, remedy)
	}
	return nil
}

var errRestoreOOM = errors.New("the restore ran out of memory; raise the limit of the container or of its services")

// oomKills returns 0 for a container without a cgroup.
func (e *Engine) oomKills(id int) int64 {
	u, _ := e.Cgroups.Usage(id)
	return u.OOMKills
}
