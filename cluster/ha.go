package cluster

import (
	"slices"
	"strings"
	"time"
)

// Seconds formats the time whose writes a copy lacks. It rounds up, because that time is an upper bound.
func Seconds(d time.Duration) string { return (d + time.Second - 1).Truncate(time.Second).String() }

// UnsyncedLost is part of the error for missing data that a standby still has. A failover then sends no last sync.
const UnsyncedLost = "the writes since the last sync are lost"

// HA holds the status of the standby of a highly available container.
type HA struct {
	Standby string `json:"standby,omitempty"` // the host that keeps a copy of the disks; empty: none
	// Serial identifies the assignment of Standby. It is incremented whenever Standby changes, and is never reset.
	Serial uint64 `json:"serial,omitempty"`
	// Ready means that Standby has a complete copy of the current disks, and that the owner runs the container only
	// under a lease. Only then can a failover begin.
	Ready   bool `json:"ready,omitempty"`
	Lagging bool `json:"lagging,omitempty"` // the owner last reported a lag above the RPO
	// Stale means that the lag exceeded the maximum when the owner last reported it, or when the owner's disk failed.
	Stale bool `json:"stale,omitempty"`
	// Synced holds recent versions of the disks that the standby has confirmed. It exposes a copy on either host that
	// was restored from a backup, also while the other host is down.
	Synced Tips `json:"synced,omitempty"`
	// CopyLost means that Standby was ready, and has since reported that it has no usable copy. Ready is then false,
	// but the owner still runs the container only under a lease.
	CopyLost bool `json:"copy_lost,omitempty"`
	// LostSerial is the last assignment that ended with CopyLost. A copy from it may reappear, and is never deleted.
	LostSerial uint64 `json:"lost_serial,omitempty"`
	// Replaced is the host of the last standby that was ready, until another one is. It keeps its copy meanwhile.
	Replaced string `json:"replaced,omitempty"`

	Failover Failover `json:"failover,omitzero"`  // zero: none is pending
	Attempts uint64   `json:"attempts,omitempty"` // number of failovers that were begun
	// TakenOver is the generation that the last committed failover created. While it is the container's generation, the
	// owner's standby copy, if it still has one, is the container's data.
	TakenOver uint64 `json:"taken_over,omitempty"`
	// Reassigned is the last generation that was taken over on shared storage without a standby.
	Reassigned uint64 `json:"reassigned,omitempty" since:"3"`
	// Left describes the old copy of the last failover; zero: that failover lost no writes.
	Left LeftBehind `json:"left_behind,omitzero"`
}

// LeftBehind describes the writes that a failover has left on the former owner.
type LeftBehind struct {
	Host   string    `json:"host"`
	LossMS int64     `json:"loss_ms"` // upper bound for the time whose writes only that host has
	At     time.Time `json:"at"`      // of the failover
}

// Leased reports whether the owner has promised to run the container only under a lease from this standby.
func (h HA) Leased() bool { return h.Ready || h.CopyLost }

// Failover is a takeover that was begun and is neither committed nor aborted. The quorum grants no lease meanwhile.
type Failover struct {
	Attempt uint64    `json:"attempt"`          // HA.Attempts when it was begun
	Forced  bool      `json:"forced,omitempty"` // the owner gives way instead of aborting it
	Started time.Time `json:"started"`          // when the owner was first missed
	// AcceptLoss means that the user has accepted any lag, and DiskFailed that the owner has reported a DiskFault. With
	// either, the owner gives way even if its last sync fails.
	AcceptLoss bool `json:"accept_loss,omitempty"`
	DiskFailed bool `json:"disk_failed,omitempty"`
	// NetworkFault means that the leader has forced it for a network fault of the owner. Otherwise a user has.
	NetworkFault bool `json:"network_fault,omitzero"`
	// Blocked says why the standby does not take over. The container then waits for its owner.
	Blocked string `json:"blocked,omitempty"`
	// Expired and PoweredOff are used only if the container writes to shared storage. Expired means that the standby
	// would take over, and PoweredOff that the leader has since switched the owner off.
	Expired    bool `json:"expired,omitempty"`
	PoweredOff bool `json:"powered_off,omitempty"`
}

// Pending reports whether f is a failover and not the zero value.
func (f Failover) Pending() bool { return f.Attempt != 0 }

// ReplicatedVolumes returns the sorted sources of the container's managed volumes.
func (c *Container) ReplicatedVolumes() (sources []string) {
	for _, m := range c.Mounts {
		if m.Managed() {
			sources = append(sources, m.Source)
		}
	}
	slices.Sort(sources)
	return slices.Compact(sources)
}

// WritesShared reports whether the container has a writable mount of shared storage, which no fence can cut off.
func (c *Container) WritesShared() bool {
	return slices.ContainsFunc(c.Mounts, Mount.SharedWritable)
}

// DiskLayout identifies the template, the volumes and the storage pools of a container. A copy is usable only with the
// same layout.
func (c *Container) DiskLayout() string {
	var pools []string
	if c.Storage != "" {
		pools = append(pools, "@"+c.Storage)
	}
	for _, m := range c.Mounts {
		if m.Storage != "" {
			pools = append(pools, m.Source+"@"+m.Storage)
		}
	}
	slices.Sort(pools)
	return strings.Join(slices.Concat([]string{c.Digest}, c.ReplicatedVolumes(), slices.Compact(pools)), " ")
}

// CheckFailover returns ErrConflict unless the container's standby could take over.
func (c *Container) CheckFailover() error {
	switch {
	case !c.HighlyAvailable():
		return Refuse(ErrConflict, "%s has no standby; create one with 'vzcluster set %s --ha'", c.Ref(), c.Key())
	case c.HA.Standby == "":
		return Refuse(ErrConflict, "%s has no standby, because no other host can take it; see 'vzcluster show %s'",
			c.Ref(), c.Key())
	case c.HA.CopyLost:
		return Refuse(ErrConflict,
			"the standby of %s on %s has lost its copy; "+
				"mount the disk that holds it, or wait until %s has sent a new one",
			c.Ref(), c.HA.Standby, c.Host)
	case !c.HA.Ready:
		return Refuse(ErrConflict, "the standby of %s on %s has no complete copy yet; wait for the first sync", c.Ref(),
			c.HA.Standby)
	}
	return nil
}
