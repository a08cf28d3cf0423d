package reconcile

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// StallWatcher reports the stops, and refuses the migrations, that a stalled disk holds up. Their own goroutines
// cannot, because nothing interrupts an unmount or a sync. The sync of a guest waits for every disk of the host.
//
// It examines the disks only while such work lasts. All exported fields must be set.
type StallWatcher struct {
	Host     string
	Store    *store.Store
	Disks    worker.Disks
	Stalls   worker.DiskStalls
	Log      *slog.Logger
	Interval time.Duration // between two checks

	stalled atomic.Pointer[[]hostDisk]
}

const (
	// Messages name a disk after some intervals without a response. Its container's work is given up only after more,
	// because a large flush or clone also holds up all requests.
	nameAfter   = 4
	giveUpAfter = 10

	maxNamed = 3 // disks in one message
)

// hostDisk is the private layer or a volume of a container.
type hostDisk struct {
	user              *cluster.Container
	image, what, pool string
	silent            time.Duration // for how long it has not responded
}

func (sw *StallWatcher) disksOf(c *cluster.Container) []hostDisk {
	disks := []hostDisk{{user: c, image: sw.Disks.ImagePaths(c.ID, nil)[0], what: "the private layer", pool: c.Storage}}
	for _, m := range c.WrittenVolumes() {
		image := sw.Disks.ImagePaths(c.ID, []string{m.Source})[1]
		disks = append(disks, hostDisk{user: c, image: image, what: "the volume on " + m.Path, pool: m.Storage})
	}
	return disks
}

// checkReleased returns an error while a disk of a container still has requests in flight. An unmount does not wait for
// them if something else has the disk open, and another host may take the disks of a stopped container.
func (sw *StallWatcher) checkReleased(c *cluster.Container) error {
	for _, d := range sw.disksOf(c) {
		if sw.Stalls.Busy(d.image) && !sw.hasOtherUser(d) {
			return fmt.Errorf("%s of %s is still being written", d.what, c.Ref())
		}
	}
	return nil
}

// hasOtherUser reports whether another running container mounts a disk. No other host can take such a volume.
func (sw *StallWatcher) hasOtherUser(d hostDisk) bool {
	for _, c := range sw.Store.State().On(sw.Host) {
		if c.ID == d.user.ID || c.State != cluster.Running {
			continue
		}
		if slices.Contains(sw.Disks.ImagePaths(c.ID, c.ReplicatedVolumes()), d.image) {
			return true
		}
	}
	return false
}

// isStopping reports whether the stop of a container is due or has begun.
func isStopping(c *cluster.Container) bool {
	unwanted := c.Desired == cluster.WantStopped || c.Desired == cluster.WantDestroyed
	return c.State == cluster.Stopping || c.State == cluster.Running && unwanted
}

// Run watches until ctx is done.
func (sw *StallWatcher) Run(ctx context.Context) error {
	var before map[int]time.Time // by CTID, when work on the container was first seen
	for wait.Sleep(ctx, wait.Aligned(sw.Interval)) == nil {
		s := sw.Store.State()
		began := map[int]time.Time{}
		var lasting []*cluster.Container
		for _, c := range s.On(sw.Host) {
			if !isStopping(c) && c.Operation == "" {
				continue
			}
			began[c.ID] = time.Now()
			if first, seen := before[c.ID]; seen {
				began[c.ID] = first
				lasting = append(lasting, c)
			}
		}
		before = began
		var stalled []hostDisk
		if len(lasting) > 0 {
			stalled = sw.findStalled(s)
		}
		sw.stalled.Store(&stalled)
		for _, c := range lasting {
			own := slices.ContainsFunc(stalled, func(d hostDisk) bool {
				return d.user == c && d.silent >= giveUpAfter*sw.Interval
			})
			sw.commit(ctx, sw.reaction(c, s.ActiveMigration(c.ID), own, time.Since(began[c.ID])))
		}
	}
	return nil
}

// findStalled examines the disks that may be mounted or in use.
func (sw *StallWatcher) findStalled(s *state.State) []hostDisk {
	var disks []hostDisk
	var images []string
	atRest := []cluster.ContainerState{cluster.Pending, cluster.Stopped, cluster.Suspended, cluster.Sleeping}
	for _, c := range s.On(sw.Host) {
		if c.Operation != "" || !slices.Contains(atRest, c.State) {
			disks = append(disks, sw.disksOf(c)...)
		}
	}
	for _, d := range disks {
		images = append(images, d.image)
	}
	silent := sw.Stalls.Check(images)
	for i, d := range disks {
		disks[i].silent = silent[d.image]
	}
	return slices.DeleteFunc(disks, func(d hostDisk) bool { return d.silent < nameAfter*sw.Interval })
}

// reaction returns the command for a container whose work has lasted for some time, or nil. With own, one of its own
// disks is stalled. Otherwise the work may succeed, and a migration has limits of its own.
func (sw *StallWatcher) reaction(
	c *cluster.Container, migration *cluster.Operation, own bool, lasted time.Duration,
) state.Command {
	cause := sw.Describe(c.ID)
	if own && migration != nil && migration.Status == cluster.OpRunning {
		return state.AbortMigration{Operation: migration.ID, Reason: cause, Refused: true, At: time.Now().UTC()}
	}
	if c.Operation != "" {
		return nil
	}
	report := state.ReportContainer{ID: c.ID, Host: sw.Host, Generation: c.Generation, State: cluster.Stopping}
	overdue := own || lasted > gracePeriod(c)+sw.Interval
	switch {
	case cause != "" && overdue && c.Detail != peer.NotStopped+cause:
		report.Detail = peer.NotStopped + cause
		return report
	case cause == "" && overdue && peer.WaitsForDisk(c):
		return report
	}
	return nil
}

func (sw *StallWatcher) commit(ctx context.Context, command state.Command) {
	if command == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, store.ReadTimeout)
	defer cancel()
	if _, err := sw.Store.Commit(ctx, command); err != nil { // the next check tries again
		sw.Log.Warn("failed to report a stalled disk", "error", err)
	}
}

// Describe names the stalled disks for a message about a container, or returns "". Of the containers of other projects
// it tells only the CTID.
func (sw *StallWatcher) Describe(id int) string {
	stalled := sw.stalled.Load()
	if stalled == nil || len(*stalled) == 0 {
		return ""
	}
	c := sw.Store.State().Container(id)
	var names []string
	for _, d := range *stalled {
		name := fmt.Sprint("a disk of container ", d.user.ID)
		if c != nil && c.Project == d.user.Project {
			name = d.what + " of " + d.user.Ref()
		}
		names = append(names, name+" in storage pool "+cluster.StorageName(d.pool))
	}
	if names = slices.Compact(names); len(names) > maxNamed {
		names = append(names[:maxNamed], fmt.Sprint(len(names)-maxNamed, " more"))
	}
	return fmt.Sprintf("%s waits for stalled disks: %s", sw.Host, strings.Join(names, ", "))
}
