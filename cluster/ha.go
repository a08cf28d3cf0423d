package cluster

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// Seconds formats the time whose writes a copy lacks. It rounds up, because that time is an upper bound.
func Seconds(d time.Duration) string { return (d + time.Second - 1).Truncate(time.Second).String() }

// UnsyncedLost is part of the error for missing data that a standby still has. A failover then sends no last sync.
const UnsyncedLost = "the writes since the last sync are lost"

// HA holds the high-availability settings and status of a container.
type HA struct {
	RPOMS int64 `json:"rpo_ms,omitempty"` // the lag that the standby should not exceed; 0: high availability is off
	// MaxLagMS is the lag above which a standby does not take over by itself; 0: MaxLagFactor times the RPO.
	MaxLagMS int64  `json:"max_lag_ms,omitempty"`
	Standby  string `json:"standby,omitempty"` // the host that keeps a copy of the disks; empty: none
	// Serial identifies the assignment of Standby. It is incremented whenever Standby changes, and is never reset.
	Serial uint64 `json:"serial,omitempty"`
	// Ready means that Standby has a complete copy of the current disks, and that the owner runs the container only
	// under a lease. Only then can a failover begin.
	Ready   bool `json:"ready,omitempty"`
	Lagging bool `json:"lagging,omitempty"` // the owner last reported a lag above the RPO
	// Stale means that the lag exceeded the maximum when the owner last reported it, or when the owner's disk failed.
	Stale bool `json:"stale,omitempty"`
	// Synced holds recent versions of the disks that the standby has confirmed. It exposes a copy on either host that was
	// restored from a backup, also while the other host is down.
	Synced Tips `json:"synced,omitempty"`
	// CopyLost means that Standby was ready, and has since reported that it has no usable copy. Ready is then false, but
	// the owner still runs the container only under a lease.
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
	// Left describes the old copy of the last failover; zero: that failover lost no writes.
	Left LeftBehind `json:"left_behind,omitzero"`
}

// LeftBehind describes the writes that a failover has left on the former owner.
type LeftBehind struct {
	Host   string    `json:"host"`
	LossMS int64     `json:"loss_ms"` // upper bound for the time whose writes only that host has
	At     time.Time `json:"at"`      // of the failover
}

// settings returns what the user has chosen.
func (h HA) settings() HA { return HA{RPOMS: h.RPOMS, MaxLagMS: h.MaxLagMS} }

// MaxLag returns the lag above which the standby takes over only if a user accepts the loss.
func (h HA) MaxLag() time.Duration {
	return time.Duration(cmp.Or(h.MaxLagMS, MaxLagFactor*h.RPOMS)) * time.Millisecond
}

// Enabled reports whether the container is to be kept highly available.
func (h HA) Enabled() bool { return h.RPOMS > 0 }

// Leased reports whether the owner has promised to run the container only under a lease from this standby.
func (h HA) Leased() bool { return h.Ready || h.CopyLost }

// RPO returns the recovery point objective.
func (h HA) RPO() time.Duration { return time.Duration(h.RPOMS) * time.Millisecond }

// Failover is a takeover that was begun and is neither committed nor aborted. The quorum grants no lease meanwhile.
type Failover struct {
	Attempt uint64    `json:"attempt"`          // HA.Attempts when it was begun
	Forced  bool      `json:"forced,omitempty"` // requested by a user: the owner gives way instead of aborting it
	Started time.Time `json:"started"`          // when the owner was first missed
	// AcceptLoss means that the user has accepted any lag, and DiskFailed that the owner has reported a DiskFault. With
	// either, the owner gives way even if its last sync fails.
	AcceptLoss bool `json:"accept_loss,omitempty"`
	DiskFailed bool `json:"disk_failed,omitempty"`
	// Blocked says why the standby does not take over. The container then waits for its owner.
	Blocked string `json:"blocked,omitempty"`
	// Expired and PoweredOff are used only if the container writes to shared storage. Expired means that the standby
	// would take over, and PoweredOff that the leader has since switched the owner off.
	Expired    bool `json:"expired,omitempty"`
	PoweredOff bool `json:"powered_off,omitempty"`
}

// Pending reports whether f is a failover and not the zero value.
func (f Failover) Pending() bool { return f.Attempt != 0 }

// setStandby replaces the standby. The new one has no copy, so a pending failover ends.
func (h *HA) setStandby(host string) {
	if h.Leased() {
		h.Replaced = h.Standby
	}
	if h.CopyLost {
		h.LostSerial = h.Serial
	}
	h.Standby = host
	h.Serial++
	h.Ready, h.Lagging, h.CopyLost, h.Failover = false, false, false, Failover{}
	h.Stale, h.Synced = false, ""
}

// ReplicatedVolumes returns the sorted sources of the container's managed volumes.
func (c *Container) ReplicatedVolumes() (sources []string) {
	for _, m := range c.Mounts {
		if m.managed() {
			sources = append(sources, m.Source)
		}
	}
	slices.Sort(sources)
	return slices.Compact(sources)
}

// WritesShared reports whether the container has a writable mount of shared storage, which no fence can cut off.
func (c *Container) WritesShared() bool {
	return slices.ContainsFunc(c.Mounts, Mount.sharedWritable)
}

// DiskLayout identifies the template and the volumes of a container. A copy is usable only with the same layout.
func (c *Container) DiskLayout() string {
	return strings.Join(append([]string{c.Digest}, c.ReplicatedVolumes()...), " ")
}

// updateHA keeps the standby consistent with any other change from old, which may be nil, to c. The standby of a container
// in the trash stays until the leader has seen that the owner is up.
func (c *Container) updateHA(old *Container) {
	switch {
	case old == nil || c.HA.Standby == "":
	case !c.HA.Enabled() || c.Host == c.HA.Standby || c.Desired == WantDestroyed:
		c.HA.setStandby("")
	case c.HA.Leased() && c.DiskLayout() != old.DiskLayout():
		c.HA.Ready, c.HA.CopyLost, c.HA.Failover = false, false, Failover{}
		c.HA.Stale, c.HA.Synced = false, ""
	case c.Host != old.Host: // a migration was committed, so the host that was suspected no longer matters
		c.HA.Failover = Failover{}
	}
	if !c.AwaitsStandby() || c.HA.Replaced == c.Host {
		c.HA.Replaced = ""
	}
}

func (c AssignStandby) apply(s *State) (any, error) {
	old, err := s.mustContainer(c.ID)
	switch {
	case err != nil:
		return nil, err
	case old.HA.Serial != c.Serial:
		return nil, Refuse(ErrStale, "the standby of %s has changed", old.Ref())
	case c.Host == old.HA.Standby:
		return old, nil
	}
	ct := *old
	if err := s.assignStandby(&ct, c.Host); err != nil {
		return nil, err
	}
	s.putContainer(&ct)
	return &ct, nil
}

func (c ReportStandby) apply(s *State) (any, error) {
	old, err := s.owned(c.ID, c.Host, c.Generation)
	if err != nil {
		return nil, err
	}
	if old.HA.CopyLost { // the owner may not know of the loss yet
		return nil, Refuse(ErrStale, "the standby of %s has lost its copy", old.Ref())
	}
	if old.HA.Standby == "" || old.HA.Serial != c.Serial || old.DiskLayout() != c.Layout {
		return nil, Refuse(ErrStale, "the standby or the disks of %s have changed", old.Ref())
	}
	if !old.HA.Ready && s.ActiveMigration(c.ID) != nil { // the target may hold no lease from this standby
		return nil, s.checkUnlocked(old)
	}
	ct := *old
	ct.HA.Ready, ct.HA.Lagging = true, c.Lagging
	if ct.HA == old.HA {
		return old, nil
	}
	if c.Lagging {
		ct.recordEvent(Event{At: c.At, What: EventLagging, From: ct.Host, To: ct.HA.Standby, Why: c.Why})
	}
	s.putContainer(&ct)
	return &ct, nil
}

func (c ReportLag) apply(s *State) (any, error) {
	old, err := s.owned(c.ID, c.Host, c.Generation)
	if err != nil {
		return nil, err
	}
	if !old.HA.Leased() || old.HA.Serial != c.Serial || old.DiskLayout() != c.Layout {
		return nil, Refuse(ErrStale, "the standby or the disks of %s have changed", old.Ref())
	}
	ct := *old
	ct.HA.Stale = c.Stale && (old.DiskFault == nil || old.HA.Stale) // nothing is written after a fault
	if ct.HA.Synced = cmp.Or(c.Synced, old.HA.Synced); ct.HA == old.HA {
		return old, nil
	}
	s.putContainer(&ct)
	return &ct, nil
}

func (c ReportCopy) apply(s *State) (any, error) {
	old, err := s.mustContainer(c.ID)
	switch {
	case err != nil:
		return nil, err
	case old.HA.Standby != c.Host || old.HA.Serial != c.Serial || old.Generation != c.Generation || old.DiskLayout() != c.Layout:
		return nil, Refuse(ErrStale, "the owner, the standby or the disks of %s have changed", old.Ref())
	case !old.HA.Leased() || old.HA.Ready == c.Usable: // only the owner can make a standby ready for the first time
		return old, nil
	case c.Usable && s.ActiveMigration(c.ID) != nil:
		return nil, s.checkUnlocked(old)
	}
	ct := *old
	ct.HA.Ready, ct.HA.CopyLost, ct.HA.Lagging, ct.HA.Failover = c.Usable, !c.Usable, false, Failover{}
	if !c.Usable {
		ct.recordEvent(Event{At: c.At, What: EventCopyLost, From: ct.Host, To: c.Host})
	}
	s.putContainer(&ct)
	return &ct, nil
}

func (c BeginFailover) apply(s *State) (any, error) {
	old, err := s.owned(c.ID, c.Host, c.Generation)
	if err != nil {
		return nil, err
	}
	if err := old.CheckFailover(); err != nil {
		return nil, err
	}
	if f := old.HA.Failover; f.Pending() && (f.Forced || !c.Forced) && (f.AcceptLoss || !c.AcceptLoss) {
		return old, nil
	}
	ct := *old
	ct.HA.Attempts++
	ct.HA.Failover = Failover{
		Attempt: ct.HA.Attempts, Forced: c.Forced, AcceptLoss: c.AcceptLoss, DiskFailed: old.DiskFailed(), Started: cmp.Or(old.HA.Failover.Started, c.At),
	}
	s.putContainer(&ct)
	return &ct, nil
}

// CheckFailover returns ErrConflict unless the container's standby could take over.
func (c *Container) CheckFailover() error {
	switch {
	case !c.HA.Enabled():
		return Refuse(ErrConflict, "%s has no standby; create one with 'vzcluster set %s --ha'", c.Ref(), c.Key())
	case c.HA.Standby == "":
		return Refuse(ErrConflict, "%s has no standby, because no other host can take it; see 'vzcluster show %s'", c.Ref(), c.Key())
	case c.HA.CopyLost:
		return Refuse(ErrConflict, "the standby of %s on %s has lost its copy; mount the disk that holds it, or wait until %s has sent a new one",
			c.Ref(), c.HA.Standby, c.Host)
	case !c.HA.Ready:
		return Refuse(ErrConflict, "the standby of %s on %s has no complete copy yet; wait for the first sync", c.Ref(), c.HA.Standby)
	}
	return nil
}

// failingOver returns the container if attempt is its pending failover.
func (s *State) failingOver(id int, attempt uint64) (*Container, error) {
	ct, err := s.mustContainer(id)
	if err == nil && (!ct.HA.Failover.Pending() || ct.HA.Failover.Attempt != attempt) {
		return nil, Refuse(ErrStale, "the failover of %s has already ended", ct.Ref())
	}
	return ct, err
}

func (c AbortFailover) apply(s *State) (any, error) {
	old, err := s.failingOver(c.ID, c.Attempt)
	if err != nil {
		return nil, err
	}
	if c.Host != old.Host && c.Host != old.HA.Standby {
		return nil, Refuse(ErrStale, "host %q is neither the owner nor the standby of %s", c.Host, old.Ref())
	}
	ct := *old
	ct.HA.Failover = Failover{}
	s.putContainer(&ct)
	return &ct, nil
}

func (c BlockFailover) apply(s *State) (any, error) {
	old, err := s.failingOver(c.ID, c.Attempt)
	switch {
	case err != nil:
		return nil, err
	case old.HA.Standby != c.Host:
		return nil, Refuse(ErrStale, "host %q is not the standby of %s", c.Host, old.Ref())
	case old.HA.Failover.Blocked == c.Why:
		return old, nil
	}
	ct := *old
	if ct.HA.Failover.Blocked = c.Why; ct.HA.Failover.Forced {
		ct.HA.Failover = Failover{}
	}
	ct.recordEvent(Event{At: c.At, What: EventBlocked, From: ct.Host, To: c.Host, Why: c.Why})
	s.putContainer(&ct)
	return &ct, nil
}

// failedOverFrom starts the Detail of a container that has failed over.
const failedOverFrom = "failed over from "

func (c CommitFailover) apply(s *State) (any, error) {
	old, err := s.failingOver(c.ID, c.Attempt)
	if err != nil {
		return nil, err
	}
	if old.HA.Standby != c.Host {
		return nil, Refuse(ErrStale, "host %q is not the standby of %s", c.Host, old.Ref())
	}
	if old.WritesShared() && !old.HA.Failover.PoweredOff {
		ct := *old
		ct.HA.Failover.Expired = true
		s.putContainer(&ct)
		return &ct, nil
	}
	if err := s.interruptOperation(old, c.At); err != nil {
		return nil, err
	}
	s.abandon(old, c.Host, c.At)
	ct := *s.containers.get(c.ID)
	ct.Host = c.Host
	ct.Generation++
	ct.HA.TakenOver = ct.Generation
	ct.HA.setStandby("")
	if ct.HA.Left = (LeftBehind{}); c.LossMS > 0 {
		ct.HA.Left = LeftBehind{Host: old.Host, LossMS: c.LossMS, At: c.At}
	}
	ct.State, ct.Detail, ct.Lost, ct.Preflight = Stopped, failedOverFrom+old.Host, "", nil
	ct.Snapshots = nil // they are part of the former owner's copy only
	switch ct.Desired {
	case WantRunning:
		ct.State = Starting
		ct.Restarted++
	case WantSuspended:
		ct.Desired = WantStopped
	}
	ct.recordEvent(Event{At: c.At, What: EventFailedOver, From: old.Host, To: c.Host, Why: c.Why, DiskFailed: old.DiskFault != nil})
	for _, source := range ct.ReplicatedVolumes() {
		if v := s.VolumeBySource(source); v != nil {
			moved := *v
			moved.Generation++
			s.moveVolume(&moved, c.Host)
		}
	}
	s.putContainer(&ct)
	for _, snapshot := range old.Snapshots {
		s.dropUnused(snapshot.Digest)
	}
	return &ct, nil
}

func (c ReportPowerOff) apply(s *State) (any, error) {
	old, err := s.failingOver(c.ID, c.Attempt)
	if err != nil {
		return nil, err
	}
	if !old.HA.Failover.Expired { // the owner could start again under a grant of the standby
		return nil, Refuse(ErrConflict, "the lease of %s has not expired yet", old.Ref())
	}
	ct := *old
	ct.HA.Failover.PoweredOff = true
	s.putContainer(&ct)
	return &ct, nil
}

// interruptOperation ends the migration or task that locks a container whose owner is being replaced.
func (s *State) interruptOperation(ct *Container, at time.Time) (err error) {
	const why = "the container failed over to its standby"
	switch op := s.lockingOperation(ct.ID); {
	case op == nil:
	case op.Kind != OpMigrate:
		_, err = EndTask{Operation: op.ID, Error: why, At: at}.apply(s)
	case op.Status == OpRunning:
		_, err = AbortMigration{Operation: op.ID, Reason: why, At: at}.apply(s)
	default:
		_, err = FinishMigration{Operation: op.ID, At: at}.apply(s)
	}
	return err
}
