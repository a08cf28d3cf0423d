// Package preflight finds what blocks the checkpoint of a running container, and names a remedy for each blocker.
//
// It owns the knowledge of what CRIU cannot dump. It only evaluates a runtime.Scan, and never freezes or changes a
// container.
//
// The one rule for callers: the container runs during the scan, so a clean result does not guarantee a successful dump.
package preflight

import (
	"context"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// A starting service can block a migration for a few milliseconds, because systemd gives it temporary namespaces,
// mounts and descriptors. Run therefore repeats the scan for a while if only new processes and mounts block.
const (
	rescanInterval = 100 * time.Millisecond
	rescanTimeout  = time.Second
)

// Run scans a container and returns what blocks its live migration. Want is the container's configured
// specification. An open SQLite database is a blocker unless keeps reports that the operation keeps its identity.
func Run(
	ctx context.Context, scan func() (runtime.Scan, error), want runtime.Spec, keeps runtime.KeepsIdentity,
) ([]cluster.Blocker, error) {
	for started := time.Now(); ; {
		s, err := scan()
		if err != nil {
			return nil, err
		}
		s.Processes = keeps.Filter(s.Processes, want.Mounts)
		found := allBlockers(s, want)
		if len(found) == 0 || len(allBlockers(withoutNew(s), want)) > 0 || time.Since(started) >= rescanTimeout {
			return found, nil
		}
		if wait.Sleep(ctx, rescanInterval) != nil {
			return nil, ctx.Err()
		}
	}
}

// Passes reports whether Run would find no blocker in a scan.
func Passes(s runtime.Scan, want runtime.Spec, keeps runtime.KeepsIdentity) bool {
	s.Processes = keeps.Filter(s.Processes, want.Mounts)
	return len(allBlockers(s, want)) == 0
}

func allBlockers(s runtime.Scan, want runtime.Spec) []cluster.Blocker {
	return append(Check(s, want.Mounts...), pendingChanges(s, want)...)
}

// withoutNew returns s without the processes and mounts that have just appeared.
func withoutNew(s runtime.Scan) runtime.Scan {
	s.Processes = slices.DeleteFunc(slices.Clone(s.Processes), func(p runtime.Process) bool { return p.New })
	s.Mounts = slices.DeleteFunc(slices.Clone(s.Mounts), func(m runtime.Mount) bool { return m.New })
	return s
}
