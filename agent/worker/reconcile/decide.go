package reconcile

import (
	"time"

	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// observedState is the state of a container as this host sees it.
type observedState struct {
	Running     bool // according to the kernel
	Leftover    bool // not running, but not torn down
	Present     bool // processes, a cgroup or a layer exist here
	Watched     bool // a goroutine waits for its exit
	RootLocked  bool // a root lock is held
	Migrating   bool // this host takes part in its migration
	Task        bool // a task is pending
	Memory      runtime.Suspension
	Network     string // fingerprint of the desired NICs
	BootPending bool   // it was here at boot and is not handled yet
	BootUnknown bool   // the containers that were here at boot are not known yet
	Applied     applied.State
	Uptime      time.Duration

	Sleep   *runtime.Sleep // nil: its saved memory, if any, is not that of a sleep
	StandIn bool

	Unclaimed bool   // the directory under its CTID holds other data
	Missing   string // which of its data is absent; empty: none
}

// verb names one transition.
type verb string

const (
	doNothing       verb = "nothing"
	doAdopt         verb = "adopt"          // record a container that already runs
	doStart         verb = "start"          // fetch the template if needed, start, report
	doStop          verb = "stop"           // stop, then decide again
	doHandleExit    verb = "handle-exit"    // init exited: tear down and record why
	doUpdate        verb = "update"         // apply new limits
	doResize        verb = "resize"         // apply new sizes of its volumes
	doReportPending verb = "report-pending" // report the settings that are not in effect
	doConnect       verb = "connect"        // update its network interfaces
	doRename        verb = "rename"         // update its hostname
	doUpdateHosts   verb = "update hosts"   // update its addresses in /etc/hosts
	doResolve       verb = "resolve"        // update its name servers
	doReport        verb = "report"         // report the observed state
	doReportStart   verb = "report-start"   // report a start that happened without a leader
	doFail          verb = "fail"           // kill it, because its disk has failed
	doReportFault   verb = "report-fault"   // report that its disks cannot be used
	doDestroy       verb = "destroy"        // delete it, then its record
	doSuspend       verb = "suspend"        // write its memory to disk and stop it
	doCleanUp       verb = "clean-up"       // finish a teardown that a crashed agent started
	doDropMemory    verb = "drop-memory"    // delete its suspended memory
	doStartOnBoot   verb = "start-on-boot"  // request a start because its host booted
	doHalt          verb = "halt"           // report that it must no longer run
	doTask          verb = "task"           // run a task

	doStandIn       verb = "stand-in"       // answer for a sleeping container
	doEndStandIn    verb = "end-stand-in"   // it no longer sleeps here
	doWakeToStop    verb = "wake-to-stop"   // resume it, so that it can shut down
	doKeepSuspended verb = "keep-suspended" // turn its sleep into a suspension

	// Not this container's data: ask the leader, then delete it or keep it as an orphan.
	doRelease verb = "release"
)

// action is one transition, with the state and detail to report. A doStart with a detail is a restart after a fault.
type action struct {
	Do     verb
	State  cluster.ContainerState
	Detail string
	Ended  bool          // a doHalt moves it to the trash
	Wake   time.Duration // the uptime at which to decide again; 0: none
}

// decide returns the next transition for a container, from its record c (nil if there is none) and its observed state.
// It is called again after every transition until it returns doNothing.
func decide(host string, c *cluster.Container, l observedState) action {
	switch {
	case l.Migrating:
		return adoptMigrated(host, c, l)
	case l.Unclaimed:
		return action{Do: doRelease}
	case c != nil && c.Host == host && l.Applied.Newer(c):
		return action{Do: doNothing} // the replica is behind the leader's response and will catch up
	case c == nil || c.Host != host:
		if l.StandIn && !l.Running {
			return action{Do: doEndStandIn}
		}
		if l.Present || l.Running {
			return action{Do: doRelease}
		}
		return action{Do: doNothing}
	case l.Applied.Unreported.Pending && l.BootUnknown:
		return action{Do: doNothing} // findBooted enqueues it again
	case l.Applied.Unreported.Pending:
		return action{Do: doReportStart}
	case l.Task:
		return action{Do: doTask}
	case c.Operation != "":
		return adoptMigrated(host, c, l)
	case l.Sleep == nil && l.StandIn:
		return action{Do: doEndStandIn}
	case l.Sleep != nil && c.Desired != cluster.WantDestroyed:
		if a, failed := afterFault(c, l); failed && c.Desired == cluster.WantRunning {
			return a
		}
		return whileAsleep(c, l)
	}
	switch c.Desired {
	case cluster.WantDestroyed:
		if l.Running {
			return action{Do: doStop}
		}
		return action{Do: doDestroy}
	case cluster.WantRunning:
		if a, failed := afterFault(c, l); failed {
			return a
		}
		if l.Running {
			return keepRunning(c, l)
		}
		return getRunning(c, l)
	}
	if l.Leftover {
		return action{Do: doCleanUp}
	}
	wantedAtBoot := l.BootPending && c.OnBoot == cluster.BootYes && !c.AwaitsImport()
	if wantedAtBoot && !l.Running && c.Startable() {
		return action{Do: doStartOnBoot}
	}
	if c.Desired == cluster.WantSuspended {
		return getSuspended(c, l)
	}
	switch {
	case l.Running:
		return action{Do: doStop}
	case l.Memory == runtime.Suspended && c.State == cluster.Stopped:
		// The cluster does not know this memory, so nobody has asked to delete it. The state may have gone back.
		return action{Do: doHalt, State: cluster.Suspended, Detail: "its host has its suspended memory"}
	case l.Memory == runtime.Suspended && c.Held == cluster.WantRunning:
		// Its project was suspended after a failed resume. The case above then keeps the memory.
		return report(c, cluster.Stopped, "")
	case l.Memory != "":
		return action{Do: doDropMemory}
	}
	if c.State == cluster.Stopped { // keep the detail that says why
		return action{Do: doNothing}
	}
	return report(c, cluster.Stopped, "")
}

// stayOff halts a container that was running and must not start when its host boots.
func stayOff(l observedState) action {
	state := cluster.Stopped
	// The absent data may include memory, which a stop would delete.
	if l.Memory == runtime.Suspended || l.Missing != "" {
		state = cluster.Suspended
	}
	return action{Do: doHalt, State: state, Detail: "not started at its host's boot"}
}

// getSuspended decides for a container that should be suspended. One that exited first is reported as stopped.
func getSuspended(c *cluster.Container, l observedState) action {
	switch {
	case l.Running:
		return action{Do: doSuspend}
	case l.Missing != "":
		return report(c, cluster.Failed, l.Missing)
	case l.Memory == runtime.Suspended:
		return report(c, cluster.Suspended, "")
	case c.State == cluster.Stopping, c.State == cluster.Starting && !l.Applied.Current(c): // it has overtaken a start
		return action{Do: doStart}
	}
	return report(c, cluster.Stopped, "it exited before it could be suspended")
}

// adoptMigrated leaves a migrating container to the migration. It only records a container that a commit brought here.
func adoptMigrated(host string, c *cluster.Container, l observedState) action {
	switch {
	case c == nil || c.Host != host || l.Applied.Generation == c.Generation:
	case l.Running:
		return action{Do: doAdopt}
	case l.Sleep != nil && c.State == cluster.Sleeping: // its former host is about to stop answering for it
		return action{Do: doStandIn}
	}
	return action{Do: doNothing}
}

// adopted returns the applied state of a container that was found running. If a migration has brought it, it has the
// epoch of the commit, so that a restart that was requested since is still carried out.
func adopted(c *cluster.Container, before applied.State) applied.State {
	a := applied.State{Generation: c.Generation, Epoch: c.Epoch, Hostname: savedHostname(c, before)}
	if c.Arrival.Generation == c.Generation && before.Generation != c.Generation && c.State == cluster.Running {
		a.Epoch = min(c.Arrival.Epoch, c.Epoch)
		a.DNS = migratedDNS
	}
	return a
}

// savedHostname returns the hostname of processes that continue. If the host does not know it, that is the current one,
// so that a hostname which the guest has set itself stays. After a failed change, it differs from every valid one.
func savedHostname(c *cluster.Container, before applied.State) string {
	switch {
	case before.Generation != c.Generation, before.Hostname == "":
		return c.Hostname
	case before.HostnameError != "":
		return "?"
	}
	return before.Hostname
}

func keepRunning(c *cluster.Container, l observedState) action {
	switch {
	case l.Memory != "": // a resume was interrupted
		return resume(c, l)
	case l.Applied.Generation != c.Generation:
		return action{Do: doAdopt}
	case l.Applied.Epoch != c.Epoch: // restart
		return action{Do: doStop}
	case l.Applied.Asleep != nil: // an agent died while it woke the container
		return action{Do: doAdopt}
	case l.Applied.Backoff.Due != 0: // a migration that was rolled back started it during its back-off
		return action{Do: doAdopt}
	case l.Applied.Limits != c.Limits || l.Applied.Guarantee != c.Rules.Guarantee:
		return action{Do: doUpdate}
	case l.Applied.Volumes != spec.VolumesFingerprint(c):
		return action{Do: doResize}
	case l.Applied.Network != l.Network:
		return action{Do: doConnect}
	case l.Applied.DNS != spec.ResolverFingerprint(c):
		return action{Do: doResolve}
	case l.Applied.Hostname != c.Hostname:
		return action{Do: doRename}
	case l.Applied.Hosts != l.Applied.Network:
		return action{Do: doUpdateHosts}
	case c.State == cluster.Running: // keep the detail, which may describe an earlier fault
		return showPending(c, l)
	case c.State == cluster.Sleeping && l.Applied.Woke != nil: // package sleep reports it
		return action{Do: doNothing}
	}
	return report(c, cluster.Running, "")
}

// rollbackTime is how long the leader gets to undo a change that this host has refused.
const rollbackTime = 3 * time.Second

// resizeInterval is the time between two tries to resize a volume. Its storage pool may have been full.
const resizeInterval = time.Minute

// showPending reports the refused settings that nobody has undone, as after a change of the leader. It then repeats a
// failed resize.
func showPending(c *cluster.Container, l observedState) action {
	due := l.Applied.Updated + rollbackTime
	switch pending := l.Applied.Pending(); {
	case pending == c.Pending && l.Applied.VolumesError != "":
		if retry := l.Applied.Updated + resizeInterval; l.Uptime < retry {
			return action{Do: doNothing, Wake: retry}
		}
		return action{Do: doResize}
	case pending == c.Pending:
		return action{Do: doNothing}
	case pending != "" && l.Uptime < due:
		return action{Do: doNothing, Wake: due}
	}
	return action{Do: doReportPending}
}

func getRunning(c *cluster.Container, l observedState) action {
	switch {
	case l.BootPending && c.OnBoot == cluster.BootNo:
		return stayOff(l)
	case l.Memory == runtime.Suspended:
		return resume(c, l)
	case l.Memory == runtime.Resuming && l.Applied.Generation == 0:
		return action{Do: doStart, Detail: "restarted from disk: its host went down while it was resuming"}
	case c.State == cluster.Sleeping && l.Applied.Woke == nil:
		return action{Do: doStart, Detail: "restarted from disk: its host went down, and had no saved memory of it"}
	case l.Applied.Generation == 0 && c.State == cluster.Running: // nothing was applied since this host booted
		return action{Do: doStart, Detail: "restarted from disk: its host went down while it was running"}
	case !l.Applied.Current(c):
		return action{Do: doStart}
	case l.Applied.Failed == "":
		return action{Do: doHandleExit}
	case l.Applied.Backoff.Due != 0:
		return afterExit(c, l)
	}
	return report(c, cluster.Failed, l.Applied.Failed)
}

func report(c *cluster.Container, s cluster.ContainerState, detail string) action {
	if c.State == s && c.Detail == detail {
		return action{Do: doNothing}
	}
	return action{Do: doReport, State: s, Detail: detail}
}
