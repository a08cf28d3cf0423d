package cluster

import (
	"errors"
	"fmt"
	"maps"
	"slices"
)

// chooseID validates the requested CTID, or assigns the next free one.
func (s *State) chooseID(ct *Container) error {
	if ct.ID != 0 {
		if ct.ID < FirstCTID || ct.ID > maxCTID {
			return Refuse(ErrInvalid, "invalid CTID %d; choose one from %d to %d, or omit it to get the next free one", ct.ID, FirstCTID, maxCTID)
		}
		if o := s.containers.get(ct.ID); o != nil {
			return Refuse(ErrConflict, "the CTID is taken by %s; choose another CTID, or omit it to get the next free one", o.describeAsOwner())
		}
		return nil
	}
	for range 2*s.containers.len() + 1 {
		if s.nextID > maxCTID {
			s.nextID = FirstCTID
		}
		ct.ID = s.nextID
		s.nextID++
		if s.containers.get(ct.ID) == nil && (ct.Name != "" || s.containers.named(ct.Project, defaultName(ct.ID)) == nil) {
			return nil
		}
	}
	return Refuse(ErrConflict, "all CTIDs are taken")
}

func defaultName(id int) string { return fmt.Sprintf("ct%d", id) }

func (s *State) nameContainer(ct *Container) error {
	if ct.Name == "" {
		ct.Name = defaultName(ct.ID)
	}
	if err := s.checkContainerName(ct); err != nil {
		return err
	}
	if ct.Hostname == "" {
		ct.Hostname = ct.Name
	}
	return checkHostname(ct.Hostname)
}

// checkContainerName checks that a name is valid and not used by another container of the project.
func (s *State) checkContainerName(ct *Container) error {
	if err := CheckName("container", ct.Name); err != nil {
		return err
	}
	if o := s.containers.named(ct.Project, ct.Name); o != nil && o.ID != ct.ID {
		return Refuse(ErrConflict, "the name %q is taken by container %d on %s; choose another name", ct.Name, o.ID, o.Host)
	}
	return nil
}

// resolveTemplate pins the container to a digest that its project may use.
func (s *State) resolveTemplate(ct *Container) error {
	t := s.TemplateFor(ct.Project, ct.Template)
	if ct.Digest != "" {
		t = s.TemplateOf(ct, ct.Digest)
	}
	if t == nil {
		name := ct.Template
		if ct.Digest != "" {
			name = ct.Digest
		}
		return ErrNoTemplate(name)
	}
	ct.Template, ct.Digest = t.Name, t.Digest
	return nil
}

// checkFits checks that a host can accept a container from elsewhere.
func (s *State) checkFits(host string, c *Container) error {
	h, err := s.mustHost(host)
	if err != nil {
		return err
	}
	if err := s.CheckRunsContainers(host); err != nil {
		return err
	}
	if h.State != HostActive {
		return Refuse(ErrNoFit, "host %q is %s and accepts no new containers; activate it with 'vzcluster host activate %s'", host, h.State, host)
	}
	if why := Admit(s.candidate(h, c), new(c.PlacementRules()), c.Need()); why != "" {
		return Refuse(ErrNoFit, "container %d does not fit on host %q: %s; choose another host, lower limits or other rules", c.ID, host, why)
	}
	return nil
}

// unlocked returns a container, or an error if an operation locks it.
func (s *State) unlocked(id int) (*Container, error) {
	ct, err := s.mustContainer(id)
	if err != nil {
		return nil, err
	}
	return ct, s.checkUnlocked(ct)
}

// checkUnlocked returns ErrLocked if an operation locks the container.
func (s *State) checkUnlocked(c *Container) error {
	if c.Operation == "" {
		return nil
	}
	if op := s.operations[c.Operation]; op != nil && op.Kind.Local() {
		return Refuse(ErrLocked, "a %s of %s is in progress (operation %s); try again when it has finished", op.Kind, c.Ref(), c.Operation)
	}
	return Refuse(ErrLocked, "%s is being migrated (operation %s); try again when it has finished", c.Ref(), c.Operation)
}

func (c SetDesired) apply(s *State) (any, error) {
	old, err := s.mustContainer(c.ID)
	if err != nil {
		return nil, err
	}
	switch {
	case !slices.Contains([]Desired{WantRunning, WantStopped, WantSuspended, WantDestroyed}, c.Desired):
		return nil, Refuse(ErrInvalid, "the desired state must be %s, %s, %s or %s, not %q", WantRunning, WantStopped, WantSuspended, WantDestroyed, c.Desired)
	case c.Restart && c.Desired != WantRunning:
		return nil, Refuse(ErrInvalid, "cannot combine a restart with the desired state %s", c.Desired)
	case c.GraceMS < 0:
		return nil, Refuse(ErrInvalid, "the stop timeout cannot be negative")
	case c.Desired == old.Desired && !c.Restart:
		return old, nil
	case old.Desired == WantDestroyed:
		return nil, Refuse(ErrConflict, "%s is being destroyed; this cannot be undone", old.Ref())
	case old.InTrash() && c.Desired != WantDestroyed:
		return nil, errInTrash(old)
	case c.Desired == WantRunning && old.Disabled:
		return nil, errDisabled(old)
	case c.Desired == WantRunning && old.AwaitsImport():
		return nil, old.CheckImported("start")
	case c.Desired == WantSuspended && old.Desired != WantRunning:
		return nil, Refuse(ErrConflict, "cannot suspend %s: it is not running", old.Ref())
	}
	if err := s.checkUnlocked(old); err != nil {
		return nil, err
	}
	ct := *old
	ct.Desired, ct.GraceMS = c.Desired, c.GraceMS
	if c.Desired == WantDestroyed && old.Waiting() { // it has no data and no host to report the removal
		s.remove(old)
		return &ct, nil
	}
	ct.Epoch++
	s.putContainer(&ct)
	return &ct, nil
}

func (c SetContainer) apply(s *State) (any, error) {
	old, err := s.unlocked(c.ID)
	if err != nil {
		return nil, err
	}
	if old.Desired == WantDestroyed {
		return nil, Refuse(ErrConflict, "%s is being destroyed; it can no longer be changed", old.Ref())
	}
	if old.InTrash() {
		return nil, errInTrash(old)
	}
	ct := *old
	if c.Text != nil {
		ct.Text = *c.Text
	}
	if c.RPOMS != nil {
		ct.HA.RPOMS = *c.RPOMS
	}
	if c.MaxLagMS != nil {
		ct.HA.MaxLagMS = *c.MaxLagMS
	}
	if c.OnBoot != nil {
		ct.OnBoot = *c.OnBoot
	}
	if c.Restart != nil {
		ct.Restart = *c.Restart
	}
	if c.BootOrder != nil {
		ct.BootOrder = *c.BootOrder
	}
	if err := checkBoot(&ct); err != nil {
		return nil, err
	}
	if c.Disabled != nil {
		if *c.Disabled && old.Desired != WantStopped {
			return nil, Refuse(ErrConflict, "cannot disable %s while its desired state is %s; stop it first with 'vzcluster stop %s'", old.Ref(), old.Desired, old.Key())
		}
		ct.Disabled = *c.Disabled
	}
	if c.Name != nil {
		ct.Name = *c.Name
		if err := s.checkContainerName(&ct); err != nil {
			return nil, err
		}
	}
	if c.Hostname != nil {
		ct.Hostname = *c.Hostname
		if err := checkHostname(ct.Hostname); err != nil {
			return nil, err
		}
	}
	if c.Limits != nil {
		ct.setLimits(*c.Limits, c.Rollback)
	}
	if c.Rules != nil {
		ct.Rules = *c.Rules
	}
	if err := c.setMounts(s, &ct); err != nil {
		return nil, err
	}
	if c.Limits != nil || c.Rules != nil || len(c.MountAdd) > 0 {
		if err := s.checkChange(old, &ct); err != nil {
			return nil, err
		}
	}
	if err := c.setNetwork(s, &ct); err != nil {
		return nil, err
	}
	ct.Scripts = old.Scripts.with(c.Scripts)
	if err := errors.Join(c.setFeatures(&ct), ct.Scripts.check()); err != nil {
		return nil, err
	}
	if ct.Application = old.Application.With(c.Application); !ct.Application.Equal(old.Application) {
		if err := s.CheckApplication(&ct, old.Application); err != nil {
			return nil, err
		}
	}
	ct.Labels = mergeLabels(old.Labels, c.Labels)
	if err := c.setHA(s, old, &ct); err != nil {
		return nil, err
	}
	if ct.Application.Equal(old.Application) && ct.HA == old.HA && ct.Name == old.Name && ct.Text == old.Text && ct.OnBoot == old.OnBoot && ct.Restart == old.Restart && ct.BootOrder == old.BootOrder && ct.Disabled == old.Disabled && ct.Hostname == old.Hostname && ct.Limits == old.Limits && ct.Rules.Equal(old.Rules) && maps.Equal(ct.Labels, old.Labels) && ct.sameNetwork(old) && slices.Equal(ct.Features, old.Features) && maps.Equal(ct.Scripts, old.Scripts) && slices.Equal(ct.Mounts, old.Mounts) {
		return old, nil
	}
	s.putContainer(&ct)
	return &ct, nil
}

// checkChange checks that the host has capacity for increased limits and satisfies new rules. Shrinking always
// succeeds, even on an overcommitted host.
func (s *State) checkChange(old, ct *Container) error {
	if err := ct.Limits.Check(); err != nil {
		return err
	}
	if err := checkRules(&ct.Rules, ct.Limits); err != nil {
		return err
	}
	if err := ct.checkMounts(); err != nil {
		return err
	}
	pinned := ct.Rules.Pinned
	if err := s.MountVolumes(ct); err != nil { // a waiting container could be pinned to a host without its volume
		return err
	}
	if ct.Rules.Pinned != pinned {
		return Refuse(ErrConflict, "%s must stay on %s, because it shares a volume with other containers; unbind the volume first", ct.Ref(), ct.Rules.Pinned)
	}
	if old.Waiting() {
		return nil // capacity is checked when it is placed
	}
	more := ct.Need().Sub(old.Need()).Positive()
	if free := s.Free(ct.Host).Positive(); !free.Fits(more) {
		return Refuse(ErrNoFit, "host %q lacks capacity to raise the limits of %s: %s; choose lower limits or migrate it first",
			ct.Host, ct.Ref(), free.Lacks(more))
	}
	h := s.hosts[ct.Host]
	if h == nil || ct.Rules.Equal(old.Rules) {
		return nil
	}
	why := ct.Rules.HostViolation(h)
	if why == "" {
		why = ct.Rules.GroupViolation(s.groupTallies(ct, h))
	}
	if why != "" {
		return Refuse(ErrNoFit, "%s is on host %q, which its new rules do not allow: %s; migrate it first or choose other rules", ct.Ref(), ct.Host, why)
	}
	return nil
}

// mergeLabels returns old with the changes; an empty value removes a label.
func mergeLabels(old, change map[string]string) map[string]string {
	if len(change) == 0 {
		return old
	}
	labels := map[string]string{}
	maps.Copy(labels, old)
	maps.Copy(labels, change)
	maps.DeleteFunc(labels, func(_, v string) bool { return v == "" })
	return labels
}

// owned returns a container if host and generation are its owner's.
func (s *State) owned(id int, host string, generation uint64) (*Container, error) {
	ct, err := s.mustContainer(id)
	if err != nil {
		return nil, err
	}
	if ct.Waiting() || ct.Host != host || ct.Generation != generation {
		return nil, Refuse(ErrStale, "container %d belongs to host %q with generation %d, not to %q with %d",
			id, ct.Host, ct.Generation, host, generation)
	}
	return ct, nil
}

// desiredAfter returns the container's desired state after the report.
func (c ReportContainer) desiredAfter(old *Container) Desired {
	switch {
	case c.Resumed && old.Desired == WantSuspended, c.Booted && (old.Desired == WantStopped || old.Desired == WantSuspended) && !old.InTrash() && !old.Disabled:
		return WantRunning
	case c.Halted && c.State == Suspended && (old.Desired == WantRunning || old.Desired == WantStopped && old.State == Stopped):
		return WantSuspended
	case c.Halted && old.Desired == WantRunning:
		return WantStopped
	}
	return old.Desired
}

func (c ReportContainer) apply(s *State) (any, error) {
	old, err := s.owned(c.ID, c.Host, c.Generation)
	if err != nil {
		return nil, err
	}
	reportable := []ContainerState{Pending, Stopped, Starting, Running, Migrating, Stopping, Failed, Destroying, Suspended}
	if !slices.Contains(reportable, c.State) {
		return nil, Refuse(ErrInvalid, "a host cannot report the container state %q", c.State)
	}
	count := c.Restarted && old.Lost == "" // otherwise a migration already counted this restart
	if c.Operation == "" && c.State == Starting {
		count = count && (old.State == Running || old.State == Failed) // count repeated reports once
	}
	if op := s.operations[c.Operation]; c.Restarted && op != nil {
		count = count && !op.Restarted
		now := *op
		now.Restarted = true
		put(s, &s.operations, op.ID, &now)
	}
	lost := old.Lost
	switch {
	case count && c.State == Starting: // Operation is empty after a host failure; the host then starts it
		lost = c.Operation
	case c.Restarted && c.State == Running, c.Operation == "" && (c.State == Starting || c.State == Stopped):
		lost = "" // other reports may describe the aftermath of the fault
	}
	want := c.desiredAfter(old)
	same := old.Detail == c.Detail || c.State == Running && c.Detail == "" // keep the restart reason until the next start
	former, memory := c.spaceAfter(old)
	same = same && former == old.FormerSpace && memory == old.SavedMemory && c.SavedCPUClass == old.SavedCPUClass
	if old.State == c.State && same && old.Lost == lost && !count && want == old.Desired {
		return old, nil
	}
	ct := *old
	ct.FormerSpace, ct.SavedMemory, ct.SavedCPUClass = former, memory, c.SavedCPUClass
	ct.State, ct.Detail, ct.Lost = c.State, c.Detail, lost
	if c.State != Running {
		ct.Preflight = nil
	}
	ct.recordFailure(c.CheckpointFailure)
	if want != old.Desired {
		ct.Desired = want
		if !c.Resumed { // a failed suspend is not a new start
			ct.Epoch++
		}
	}
	if count {
		ct.Restarted += 1 + c.Earlier
	}
	s.putContainer(&ct)
	return &ct, nil
}

func (c RemoveContainer) apply(s *State) (any, error) {
	ct, err := s.owned(c.ID, c.Host, c.Generation)
	if err != nil {
		return nil, err
	}
	if ct.Desired != WantDestroyed {
		return nil, Refuse(ErrConflict, "cannot remove container %d: its desired state is %s, not destroyed", c.ID, ct.Desired)
	}
	if err := s.checkUnlocked(ct); err != nil {
		return nil, err
	}
	if ct.HasLayer {
		s.addTombstone(s.ContainerStamp(ct))
	}
	s.remove(ct)
	return nil, nil
}

// remove deletes a container and the records that only it used.
func (s *State) remove(ct *Container) {
	s.generation = max(s.generation, ct.Generation)
	s.dropContainer(ct)
	if s.moves[ct.ID] != nil {
		drop(s, &s.moves, ct.ID)
	}
	s.dropUnused(ct.Digest)
	for _, snap := range ct.Snapshots {
		s.dropUnused(snap.Digest)
	}
}
