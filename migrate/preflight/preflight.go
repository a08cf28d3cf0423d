// Package preflight finds what blocks the checkpoint of a running container, and names a remedy for each blocker.
//
// It owns the knowledge of what CRIU cannot dump. It only evaluates a runtime.Scan, and never freezes or changes a
// container.
//
// The one rule for callers: the container runs during the scan, so a clean result does not guarantee a successful dump.
package preflight

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// A starting service can block a migration for a few milliseconds, because systemd gives it temporary namespaces,
// mounts and descriptors. Run therefore repeats the scan for a while if only new processes and mounts block.
const (
	rescanInterval = 100 * time.Millisecond
	rescanTimeout  = time.Second
	runtimeTimeout = 15 * time.Second // for runc or crun, which also runs each step of "docker build"
)

// Run scans a container and returns what blocks its live migration. Want is the container's configured
// specification. An open SQLite database is a blocker unless keeps reports that the operation keeps its identity.
func Run(
	ctx context.Context, scan func() (runtime.Scan, error), want runtime.Spec, keeps runtime.KeepsIdentity,
) ([]cluster.Blocker, error) {
	timeout := rescanTimeout
	for started := time.Now(); ; {
		s, err := scan()
		if errors.Is(err, budget.ErrExceeded) || errors.Is(err, stall.ErrStalled) {
			return []cluster.Blocker{unreadable(err)}, nil
		}
		if err != nil {
			return nil, err
		}
		s.Processes = keeps.Filter(s.Processes, want.Mounts)
		found := allBlockers(s, want)
		if s.RuntimeIsBusy {
			timeout = runtimeTimeout
		}
		mayPass := s.RuntimeIsBusy || len(allBlockers(withoutNew(s), want)) == 0
		if len(found) == 0 || !mayPass || time.Since(started) >= timeout {
			return shorten(found), nil
		}
		if wait.Sleep(ctx, rescanInterval) != nil {
			return nil, ctx.Err()
		}
	}
}

// unreadable returns the blocker of a container that is too large for a scan, or that blocks it.
func unreadable(err error) cluster.Blocker {
	what, remedy, _ := strings.Cut(err.Error(), "; ")
	return cluster.Blocker{
		What:   "it cannot be checked: " + what,
		Remedy: cmp.Or(remedy, "reduce their number or the length of their paths") + ", or migrate it with --offline",
	}
}

// Limits of a result, which a container could otherwise make as large as a scan.
const (
	maxListed = 100     // blockers
	maxText   = 1 << 10 // bytes of one field
)

// shorten applies those limits. A last blocker stands for the omitted ones.
func shorten(found []cluster.Blocker) []cluster.Blocker {
	listed := slices.Clone(found[:min(len(found), maxListed)])
	for i, b := range listed {
		listed[i].What = shortenText(b.What)
		listed[i].Remedy = shortenText(b.Remedy)
	}
	omitted := found[len(listed):]
	if len(omitted) == 0 {
		return listed
	}
	return append(listed, cluster.Blocker{
		What:    fmt.Sprintf("it has %d more blockers", len(omitted)),
		Remedy:  "remove the listed ones and check again, or migrate the container with --offline",
		Session: !slices.ContainsFunc(omitted, func(b cluster.Blocker) bool { return !b.Session }),
	})
}

// shortenText cuts out the middle of a long text, which is a path.
func shortenText(text string) string {
	if len(text) <= maxText {
		return text
	}
	return strings.ToValidUTF8(text[:maxText/2]+"..."+text[len(text)-maxText/4:], "")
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
