package migrate

import (
	"context"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

// A service that is being started is in the way for some milliseconds: systemd gives it namespaces, mounts and descriptors that are
// gone when it runs. So what only new processes are in the way with is looked at again for a while.
const (
	lookEvery = 100 * time.Millisecond
	lookFor   = time.Second
)

// Look names what is in the way of moving a container live that is to be as want says. It freezes and changes nothing.
// An open SQLite database is a blocker unless keeps reports that the operation keeps its identity.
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

// settled is a container without what has just begun in it.
func settled(s runtime.Scan) runtime.Scan {
	s.Processes = slices.DeleteFunc(slices.Clone(s.Processes), func(p runtime.Process) bool { return p.New })
	s.Mounts = slices.DeleteFunc(slices.Clone(s.Mounts), func(m runtime.Mount) bool { return m.New })
	return s
}
