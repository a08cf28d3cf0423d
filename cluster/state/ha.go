package state

import (
	"cmp"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// ReportDiskFault makes a container failed because of its disks, and returns the *Container. The leader then begins a
// failover if there is a standby. It is idempotent, and fails with ErrStale unless Host, Generation and Fault.Epoch are
// current.
type ReportDiskFault struct {
	ID         int               `json:"id"`
	Host       string            `json:"host"`
	Generation uint64            `json:"generation"`
	Fault      cluster.DiskFault `json:"fault"`
}

func (c ReportDiskFault) apply(s *State) (any, error) {
	old, err := s.owned(c.ID, c.Host, c.Generation)
	if err != nil {
		return nil, err
	}
	if old.Epoch != c.Fault.Epoch {
		return nil, cluster.Refuse(cluster.ErrStale, "%s was stopped or restarted", old.Ref())
	}
	if old.DiskFailed() {
		return old, nil
	}
	ct := *old
	fault := c.Fault
	if old.DiskFault != nil { // it has not run since, so the standby lacks no more than it did then
		fault.LagMS = min(fault.LagMS, old.DiskFault.LagMS)
	}
	ct.DiskFault = &fault
	ct.State = cluster.Failed
	ct.Detail = fault.Reason
	ct.Preflight = nil
	if old.DiskFault == nil || old.HA.Stale { // a sync may have succeeded after the first fault
		ct.HA.Stale = ct.HA.Leased() && fault.LagMS > ct.MaxLag().Milliseconds()
	}
	s.putContainer(&ct)
	return &ct, nil
}

// updateDiskFault ends the fault, and the failover that it has caused, after any change from old to c that disproves
// it. Old is nil for a record from a snapshot of the state.
func updateDiskFault(c *cluster.Container, old *cluster.Container) {
	moved := old != nil && c.Host != old.Host
	if moved || c.State == cluster.Running {
		c.DiskFault = nil
	}
	if f := c.HA.Failover; f.DiskFailed && !f.Forced && !c.DiskFailed() {
		c.HA.Failover = cluster.Failover{}
	}
}

// setStandby replaces the standby. The new one has no copy, so a pending failover ends.
func setStandby(h *cluster.HA, host string) {
	if h.Leased() {
		h.Replaced = h.Standby
	}
	if h.CopyLost {
		h.LostSerial = h.Serial
	}
	h.Standby = host
	h.Serial++
	h.Ready = false
	h.Lagging = false
	h.CopyLost = false
	h.Failover = cluster.Failover{}
	h.Stale = false
	h.Synced = ""
}

// updateHA keeps the standby consistent with any other change from old, which may be nil, to c. The standby of a
// container in the trash stays until the leader has seen that the owner is up.
func updateHA(c *cluster.Container, old *cluster.Container) {
	switch {
	case old == nil || c.HA.Standby == "":
	case !c.HighlyAvailable() || c.Host == c.HA.Standby || c.Desired == cluster.WantDestroyed:
		setStandby(&c.HA, "")
	case c.HA.Leased() && c.DiskLayout() != old.DiskLayout():
		c.HA.Ready = false
		c.HA.CopyLost = false
		c.HA.Failover = cluster.Failover{}
		c.HA.Stale = false
		c.HA.Synced = ""
	case c.Host != old.Host: // a migration was committed, so the host that was suspected no longer matters
		c.HA.Failover = cluster.Failover{}
	}
	if !c.AwaitsStandby() || c.HA.Replaced == c.Host {
		c.HA.Replaced = ""
	}
}

// AssignStandby chooses the host of a container's standby, or none, and returns the *Container. It fails with ErrStale
// unless Serial is that of the current assignment, with ErrConflict during a failover, and with ErrNoFit.
type AssignStandby struct {
	ID     int    `json:"id"`
	Serial uint64 `json:"serial"`
	Host   string `json:"host"`
}

func (c AssignStandby) apply(s *State) (any, error) {
	old, err := s.mustContainer(c.ID)
	switch {
	case err != nil:
		return nil, err
	case old.HA.Serial != c.Serial:
		return nil, cluster.Refuse(cluster.ErrStale, "the standby of %s has changed", old.Ref())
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

// ReportStandby is the owner's report that the standby has a complete copy and that the container runs only under a
// lease. It returns the *Container, and fails with ErrStale if the owner, the standby or the disk layout has changed.
// It fails with ErrLocked if the standby would become ready during a migration.
type ReportStandby struct {
	ID         int       `json:"id"`
	Host       string    `json:"host"`
	Generation uint64    `json:"generation"`
	Serial     uint64    `json:"serial"`
	Layout     string    `json:"layout"`            // Container.DiskLayout of the copy
	Lagging    bool      `json:"lagging,omitempty"` // the lag exceeds the RPO
	Why        string    `json:"why,omitempty"`     // why it lags
	At         time.Time `json:"at"`
}

func (c ReportStandby) apply(s *State) (any, error) {
	old, err := s.owned(c.ID, c.Host, c.Generation)
	if err != nil {
		return nil, err
	}
	if old.HA.CopyLost { // the owner may not know of the loss yet
		return nil, cluster.Refuse(cluster.ErrStale, "the standby of %s has lost its copy", old.Ref())
	}
	if old.HA.Standby == "" || old.HA.Serial != c.Serial || old.DiskLayout() != c.Layout {
		return nil, cluster.Refuse(cluster.ErrStale, "the standby or the disks of %s have changed", old.Ref())
	}
	if !old.HA.Ready && s.ActiveMigration(c.ID) != nil { // the target may hold no lease from this standby
		return nil, s.checkUnlocked(old)
	}
	ct := *old
	ct.HA.Ready = true
	ct.HA.Lagging = c.Lagging
	if ct.HA == old.HA {
		return old, nil
	}
	if c.Lagging {
		recordEvent(&ct, cluster.Event{
			At: c.At, What: cluster.EventLagging, From: ct.Host, To: ct.HA.Standby, Why: c.Why,
		})
	}
	s.putContainer(&ct)
	return &ct, nil
}

// ReportLag is the owner's report of HA.Stale and HA.Synced, and returns the *Container. It fails with ErrStale if the
// owner, the standby or the disk layout has changed.
type ReportLag struct {
	ID         int          `json:"id"`
	Host       string       `json:"host"`
	Generation uint64       `json:"generation"`
	Serial     uint64       `json:"serial"`
	Layout     string       `json:"layout"`
	Stale      bool         `json:"stale,omitempty"`
	Synced     cluster.Tips `json:"synced,omitempty"` // empty: unchanged
}

func (c ReportLag) apply(s *State) (any, error) {
	old, err := s.owned(c.ID, c.Host, c.Generation)
	if err != nil {
		return nil, err
	}
	if !old.HA.Leased() || old.HA.Serial != c.Serial || old.DiskLayout() != c.Layout {
		return nil, cluster.Refuse(cluster.ErrStale, "the standby or the disks of %s have changed", old.Ref())
	}

	ct := *old
	mayBeStale := old.DiskFault == nil || old.HA.Stale // nothing is written after a fault
	ct.HA.Stale = c.Stale && mayBeStale
	ct.HA.Synced = cmp.Or(c.Synced, old.HA.Synced)
	if ct.HA == old.HA {
		return old, nil
	}
	s.putContainer(&ct)
	return &ct, nil
}

// ReportCopy is the report of a standby that was ready: it has no usable copy, or it has one again. A loss clears
// HA.Ready and ends a pending failover, and ReportStandby fails with ErrStale until the copy is back. ReportCopy
// returns the *Container, and fails like ReportStandby.
type ReportCopy struct {
	ID         int       `json:"id"`
	Host       string    `json:"host"` // the standby
	Generation uint64    `json:"generation"`
	Serial     uint64    `json:"serial"`
	Layout     string    `json:"layout"`
	Usable     bool      `json:"usable,omitempty"`
	At         time.Time `json:"at"`
	// Lent means that a migration to Host takes the copy. That is no fault, so it is not recorded as an event.
	Lent bool `json:"lent,omitzero" since:"3"`
}

// LentCopiesLevel is the feature level of ReportCopy.Lent.
const LentCopiesLevel cluster.Level = 3

func (c ReportCopy) apply(s *State) (any, error) {
	old, err := s.mustContainer(c.ID)
	if err != nil {
		return nil, err
	}

	sameStandby := old.HA.Standby == c.Host && old.HA.Serial == c.Serial
	switch {
	case !sameStandby || old.Generation != c.Generation || old.DiskLayout() != c.Layout:
		return nil, cluster.Refuse(cluster.ErrStale, "the owner, the standby or the disks of %s have changed",
			old.Ref())
	case !old.HA.Leased() || old.HA.Ready == c.Usable: // only the owner can make a standby ready for the first time
		return old, nil
	case c.Usable && s.ActiveMigration(c.ID) != nil:
		return nil, s.checkUnlocked(old)
	}
	ct := *old
	ct.HA.Ready = c.Usable
	ct.HA.CopyLost = !c.Usable
	ct.HA.Lagging = false
	ct.HA.Failover = cluster.Failover{}
	if !c.Usable && !c.Lent {
		recordEvent(&ct, cluster.Event{At: c.At, What: cluster.EventCopyLost, From: ct.Host, To: c.Host})
	}
	s.putContainer(&ct)
	return &ct, nil
}

// BeginFailover stops the quorum from granting leases for a container, and returns the *Container. Host and Generation
// are the owner's. It is idempotent, and fails with ErrConflict unless the standby is ready.
type BeginFailover struct {
	ID         int       `json:"id"`
	Host       string    `json:"host"`
	Generation uint64    `json:"generation"`
	Forced     bool      `json:"forced,omitempty"`
	AcceptLoss bool      `json:"accept_loss,omitempty"` // only with Forced
	At         time.Time `json:"at"`

	NetworkFault bool `json:"network_fault,omitzero"` // only with Forced
}

func (c BeginFailover) apply(s *State) (any, error) {
	old, err := s.owned(c.ID, c.Host, c.Generation)
	if err != nil {
		return nil, err
	}
	if err := old.CheckFailover(); err != nil {
		return nil, err
	}

	f := old.HA.Failover
	newlyForced := c.Forced && !f.Forced
	newlyAcceptsLoss := c.AcceptLoss && !f.AcceptLoss
	if f.Pending() && !newlyForced && !newlyAcceptsLoss {
		return old, nil
	}

	ct := *old
	ct.HA.Attempts++
	ct.HA.Failover = cluster.Failover{
		Attempt: ct.HA.Attempts, Forced: c.Forced, AcceptLoss: c.AcceptLoss, DiskFailed: old.DiskFailed(),
		Started: cmp.Or(old.HA.Failover.Started, c.At), NetworkFault: c.NetworkFault,
	}
	s.putContainer(&ct)
	return &ct, nil
}

// failingOver returns the container if attempt is its pending failover.
func (s *State) failingOver(id int, attempt uint64) (*cluster.Container, error) {
	ct, err := s.mustContainer(id)
	if err != nil {
		return nil, err
	}
	if !ct.HA.Failover.Pending() || ct.HA.Failover.Attempt != attempt {
		return nil, cluster.Refuse(cluster.ErrStale, "the failover of %s has already ended", ct.Ref())
	}
	return ct, nil
}

// AbortFailover ends a pending failover without a takeover, and returns the *Container. Host is the owner or the
// standby. The state accepts only the first of AbortFailover and CommitFailover; the other fails with ErrStale.
type AbortFailover struct {
	ID      int    `json:"id"`
	Host    string `json:"host"`
	Attempt uint64 `json:"attempt"`
}

func (c AbortFailover) apply(s *State) (any, error) {
	old, err := s.failingOver(c.ID, c.Attempt)
	if err != nil {
		return nil, err
	}
	if c.Host != old.Host && c.Host != old.HA.Standby {
		return nil, cluster.Refuse(cluster.ErrStale, "host %q is neither the owner nor the standby of %s", c.Host,
			old.Ref())
	}
	ct := *old
	ct.HA.Failover = cluster.Failover{}
	s.putContainer(&ct)
	return &ct, nil
}

// BlockFailover is the report of Host, the standby, that it cannot or must not take over. It returns the *Container. A
// forced failover ends. Any other stays pending, until the owner aborts it or the standby commits it after all.
type BlockFailover struct {
	ID      int       `json:"id"`
	Host    string    `json:"host"`
	Attempt uint64    `json:"attempt"`
	Why     string    `json:"why"`
	At      time.Time `json:"at"`
}

func (c BlockFailover) apply(s *State) (any, error) {
	old, err := s.failingOver(c.ID, c.Attempt)
	switch {
	case err != nil:
		return nil, err
	case old.HA.Standby != c.Host:
		return nil, cluster.Refuse(cluster.ErrStale, "host %q is not the standby of %s", c.Host, old.Ref())
	case old.HA.Failover.Blocked == c.Why:
		return old, nil
	}
	ct := *old
	ct.HA.Failover.Blocked = c.Why
	if ct.HA.Failover.Forced {
		ct.HA.Failover = cluster.Failover{}
	}
	recordEvent(&ct, cluster.Event{At: c.At, What: cluster.EventBlocked, From: ct.Host, To: c.Host, Why: c.Why})
	s.putContainer(&ct)
	return &ct, nil
}

// failedOverFrom starts the Detail of a container that has failed over.
const failedOverFrom = "failed over from "

// CommitFailover makes Host, the standby, the owner of a container and its volumes, and returns the *Container. It ends
// a migration or task of the container. The sender must have waited for all grants to expire. If the container writes
// to shared storage, it only sets Failover.Expired, and must be repeated after ReportPowerOff.
type CommitFailover struct {
	ID      int       `json:"id"`
	Host    string    `json:"host"`
	Attempt uint64    `json:"attempt"`
	Why     string    `json:"why,omitempty"`
	LossMS  int64     `json:"loss_ms,omitempty"` // see LeftBehind
	At      time.Time `json:"at"`
}

func (c CommitFailover) apply(s *State) (any, error) {
	old, err := s.failingOver(c.ID, c.Attempt)
	if err != nil {
		return nil, err
	}
	if old.HA.Standby != c.Host {
		return nil, cluster.Refuse(cluster.ErrStale, "host %q is not the standby of %s", c.Host, old.Ref())
	}
	if old.WritesShared() && !old.HA.Failover.PoweredOff {
		ct := *old
		ct.HA.Failover.Expired = true
		s.putContainer(&ct)
		return &ct, nil
	}
	return s.takeOver(old, c)
}

// takeOver makes c.Host the owner of a container, without the consent of its former owner.
func (s *State) takeOver(old *cluster.Container, c CommitFailover) (*cluster.Container, error) {
	if err := s.interruptOperation(old, c.At); err != nil {
		return nil, err
	}
	s.abandon(old, c)
	if lost := s.LostInTakeover(old); s.OnSharedStorage(old) && len(lost) > 0 {
		c.Why += "; the storage pool lacked " + cluster.Shorten(strings.Join(lost, ", "))
	}
	resumes := s.CanResumeElsewhere(old)
	if !resumes {
		s.withdrawMemory(old)
	}
	ct := *s.containers.get(c.ID)
	ct.Host = c.Host
	ct.Generation++
	ct.HA.TakenOver = ct.Generation
	setStandby(&ct.HA, "")
	ct.HA.Left = cluster.LeftBehind{}
	if c.LossMS > 0 {
		ct.HA.Left = cluster.LeftBehind{Host: old.Host, LossMS: c.LossMS, At: c.At}
	}
	ct.State = cluster.Stopped
	ct.Detail = failedOverFrom + old.Host
	ct.Lost = ""
	ct.Preflight = nil
	ct.Snapshots = s.sharedSnapshots(old) // the others are part of the former owner's copy only
	switch {
	case resumes && ct.Desired == cluster.WantSuspended:
		ct.State = cluster.Suspended
	case resumes && old.State == cluster.Sleeping:
		ct.State = cluster.Sleeping
	case resumes:
		ct.State = cluster.Starting
	case ct.Desired == cluster.WantRunning:
		ct.State = cluster.Starting
		ct.Restarted++
	case ct.Desired == cluster.WantSuspended:
		ct.Desired = cluster.WantStopped
	}
	recordEvent(&ct, cluster.Event{
		At: c.At, What: cluster.EventFailedOver, From: old.Host, To: c.Host, Why: c.Why,
		DiskFailed: old.DiskFault != nil,
	})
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

// ReportPowerOff records that the leader switched the owner off after it saw Failover.Expired, and returns the
// *Container. It fails with ErrStale if the attempt has ended.
type ReportPowerOff struct {
	ID      int    `json:"id"`
	Attempt uint64 `json:"attempt"`
}

func (c ReportPowerOff) apply(s *State) (any, error) {
	old, err := s.failingOver(c.ID, c.Attempt)
	if err != nil {
		return nil, err
	}
	if !old.HA.Failover.Expired { // the owner could start again under a grant of the standby
		return nil, cluster.Refuse(cluster.ErrConflict, "the lease of %s has not expired yet", old.Ref())
	}
	ct := *old
	ct.HA.Failover.PoweredOff = true
	s.putContainer(&ct)
	return &ct, nil
}

// interruptOperation ends the migration or task that locks a container whose owner is being replaced.
func (s *State) interruptOperation(ct *cluster.Container, at time.Time) (err error) {
	const why = "the container failed over to its standby"
	switch op := s.lockingOperation(ct.ID); {
	case op == nil:
	case op.Kind != cluster.OpMigrate:
		_, err = EndTask{Operation: op.ID, Error: why, At: at}.apply(s)
	case op.Status == cluster.OpRunning:
		_, err = AbortMigration{Operation: op.ID, Reason: why, At: at}.apply(s)
	default:
		_, err = FinishMigration{Operation: op.ID, At: at}.apply(s)
	}
	return err
}
