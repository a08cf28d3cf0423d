package migrate

import (
	"context"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

// A starting service can block a migration for a few milliseconds, because systemd gives it temporary namespaces,
// mounts and descriptors. Run therefore repeats the scan for a while if only new processes and mounts block.
const (
	lookEvery = 100 * time.Millisecond
	lookFor   = time.Second
)

// Run scans a container and returns what blocks its live migration, together with the last scan. Want is the
// container's configured specification. An open SQLite database is a blocker unless keeps reports that the operation
// keeps its identity.
func Look(
	ctx context.Context, scan func() (runtime.Scan, error), want runtime.Spec, keeps runtime.KeepsIdentity,
) ([]Blocker, runtime.Scan, error) {
	for began := time.Now(); ; {
		s, err := scan()
		if err != nil {
			return nil, s, err
		}
		s.Processes = keeps.Filter(s.Processes, want.Folders)
		found := inTheWay(s, want)
		if len(found) == 0 || len(inTheWay(settled(s), want)) > 0 || time.Since(began) >= lookFor {
			return found, s, nil
		}
		select {
		case <-ctx.Done():
			return nil, s, ctx.Err()
		case <-time.After(lookEvery):
		}
	}
}

func inTheWay(s runtime.Scan, want runtime.Spec) []Blocker {
	return append(Preflight(s, want.Folders...), Pending(s, want)...)
}

// withoutNew returns s without the processes and mounts that have just appeared.
func settled(s runtime.Scan) runtime.Scan {
	s.Processes = slices.DeleteFunc(slices.Clone(s.Processes), func(p runtime.Process) bool { return p.New })
	s.Mounts = slices.DeleteFunc(slices.Clone(s.Mounts), func(m runtime.Mount) bool { return m.New })
	return s
}
