package cluster

// DiskFault says why a container's disks cannot be used on its host: they return errors, are missing, or are older than
// the standby's copy. It lasts until the container runs again or has another owner.
type DiskFault struct {
	Reason string `json:"reason"`
	Epoch  uint64 `json:"epoch"`  // of the container when the fault was found
	LagMS  int64  `json:"lag_ms"` // of the standby at that time
}

// DiskFailed reports whether the container is down because of its DiskFault, and nobody has tried to start it since.
func (c *Container) DiskFailed() bool {
	return c.DiskFault != nil && c.DiskFault.Epoch == c.Epoch && c.State == Failed
}

// ReportDiskFault makes a container failed because of its disks, and returns the *Container. The leader then begins a
// failover if there is a standby. It is idempotent, and fails with ErrStale unless Host, Generation and Fault.Epoch are current.
type ReportDiskFault struct {
	ID         int       `json:"id"`
	Host       string    `json:"host"`
	Generation uint64    `json:"generation"`
	Fault      DiskFault `json:"fault"`
}

func (c ReportDiskFault) apply(s *State) (any, error) {
	old, err := s.owned(c.ID, c.Host, c.Generation)
	if err != nil {
		return nil, err
	}
	if old.Epoch != c.Fault.Epoch {
		return nil, Refuse(ErrStale, "%s was stopped or restarted", old.Ref())
	}
	if old.DiskFailed() {
		return old, nil
	}
	ct, fault := *old, c.Fault
	if old.DiskFault != nil { // it has not run since, so the standby lacks no more than it did then
		fault.LagMS = min(fault.LagMS, old.DiskFault.LagMS)
	}
	ct.DiskFault, ct.State, ct.Detail, ct.Preflight = &fault, Failed, fault.Reason, nil
	if old.DiskFault == nil || old.HA.Stale { // a sync may have succeeded after the first fault
		ct.HA.Stale = ct.HA.Leased() && fault.LagMS > ct.HA.MaxLag().Milliseconds()
	}
	s.putContainer(&ct)
	return &ct, nil
}

// updateDiskFault ends the fault, and the failover that it has caused, after any change from old to c that disproves it.
// Old is nil for a record from a snapshot of the state.
func (c *Container) updateDiskFault(old *Container) {
	if old != nil && c.Host != old.Host || c.State == Running {
		c.DiskFault = nil
	}
	if f := c.HA.Failover; f.DiskFailed && !f.Forced && !c.DiskFailed() {
		c.HA.Failover = Failover{}
	}
}
