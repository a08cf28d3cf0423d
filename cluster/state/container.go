package state

import (
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
)

// chooseID validates the requested CTID, or assigns the next free one.
func (s *State) chooseID(ct *cluster.Container) error {
	if ct.ID != 0 {
		if ct.ID < cluster.FirstCTID || ct.ID > cluster.MaxCTID {
			return cluster.Refuse(cluster.ErrInvalid,
				"invalid CTID %d; choose one from %d to %d, or omit it to get the next free one", ct.ID,
				cluster.FirstCTID, cluster.MaxCTID)
		}
		if o := s.containers.get(ct.ID); o != nil {
			return cluster.Refuse(cluster.ErrConflict,
				"the CTID is taken by %s; choose another CTID, or omit it to get the next free one", describeAsOwner(o))
		}
		return nil
	}
	for range 2*s.containers.len() + 1 {
		if s.nextID > cluster.MaxCTID {
			s.nextID = cluster.FirstCTID
		}
		ct.ID = s.nextID
		s.nextID++
		if s.containers.get(ct.ID) != nil {
			continue
		}
		if ct.Name != "" || s.containers.named(ct.Project, defaultName(ct.ID)) == nil {
			return nil
		}
	}
	return cluster.Refuse(cluster.ErrConflict, "all CTIDs are taken")
}

func defaultName(id int) string { return fmt.Sprintf("ct%d", id) }

func (s *State) nameContainer(ct *cluster.Container) error {
	if ct.Name == "" {
		ct.Name = defaultName(ct.ID)
	}
	if err := s.checkContainerName(ct); err != nil {
		return err
	}
	if ct.Hostname == "" {
		ct.Hostname = ct.Name
	}
	return cluster.CheckHostname(ct.Hostname)
}

// checkContainerName checks that a name is valid and not used by another container of the project.
func (s *State) checkContainerName(ct *cluster.Container) error {
	if err := cluster.CheckName("container", ct.Name); err != nil {
		return err
	}
	if o := s.containers.named(ct.Project, ct.Name); o != nil && o.ID != ct.ID {
		return cluster.Refuse(cluster.ErrConflict, "the name %q is taken by container %d on %s; choose another name",
			ct.Name, o.ID, o.Host)
	}
	return nil
}

// resolveTemplate pins the container to a digest that its project may use.
func (s *State) resolveTemplate(ct *cluster.Container) error {
	t := s.TemplateFor(ct.Project, ct.Template)
	if ct.Digest != "" {
		t = s.TemplateOf(ct, ct.Digest)
	}
	if t == nil {
		name := ct.Template
		if ct.Digest != "" {
			name = ct.Digest
		}
		return cluster.ErrNoTemplate(name)
	}
	ct.Template = t.Name
	ct.Digest = t.Digest
	return nil
}

// checkFits checks that a host can accept a container from elsewhere.
func (s *State) checkFits(host string, c *cluster.Container) error {
	return s.checkAdmits(host, c, false)
}

// checkAdmits is checkFits, also for a migration that relieves a host.
func (s *State) checkAdmits(host string, c *cluster.Container, relief bool) error {
	h, err := s.mustHost(host)
	if err != nil {
		return err
	}
	if err := s.CheckRunsContainers(host); err != nil {
		return err
	}
	if h.State != cluster.HostActive {
		return cluster.Refuse(cluster.ErrNoFit,
			"host %q is %s and accepts no new containers; activate it with 'vzcluster host activate %s'", host,
			h.State, host)
	}
	site := s.candidate(h, c)
	if relief {
		site = site.ForRelief()
	}
	if why := cluster.Admit(site, new(s.Constrained(c).PlacementRules()), c.Need()); why != "" {
		return cluster.Refuse(cluster.ErrNoFit,
			"container %d does not fit on host %q: %s; choose another host, lower limits or other rules", c.ID,
			host, why)
	}
	return nil
}

// SetDesired sets a container's desired state and returns the *Container. A change or a Restart (only with WantRunning)
// increments the epoch. A change fails with ErrConflict if the container is being destroyed, and with ErrLocked during
// an operation.
type SetDesired struct {
	ID      int             `json:"id"`
	Desired cluster.Desired `json:"desired"`
	Restart bool            `json:"restart"`
	GraceMS int64           `json:"grace_ms,omitempty"` // stop timeout before it is killed; 0: the default
	// TrashAt, if it is set, also moves the container to the trash, so that no interruption can come between the two.
	TrashAt time.Time `json:"trash_at,omitzero" since:"3"`
	Volumes bool      `json:"volumes,omitempty" since:"3"` // with WantDestroyed; see Container.DropsVolumes
	// IfTrashed makes the command fail with ErrConflict unless the container is in the trash.
	IfTrashed bool `json:"if_trashed,omitempty" since:"3"`
	// UnlessSuspending makes the command fail with ErrConflict during a suspend. A host that has not saved the memory
	// would take the new epoch for a restart.
	UnlessSuspending bool `json:"unless_suspending,omitempty" since:"3"`
	// IfFailed ignores Restart unless the container has failed. Its host may have begun another attempt since the
	// caller looked, and would take the new epoch for a restart of the processes that it has just resumed.
	IfFailed bool `json:"if_failed,omitempty" since:"3"`
}

func (c SetDesired) apply(s *State) (any, error) {
	ct, err := c.set(s)
	if err != nil || c.TrashAt.IsZero() {
		return ct, err
	}
	return TrashContainer{ID: c.ID, At: c.TrashAt}.apply(s)
}

func (c SetDesired) set(s *State) (*cluster.Container, error) {
	old, err := s.mustContainer(c.ID)
	if err != nil {
		return nil, err
	}
	if c.IfFailed && old.State != cluster.Failed {
		c.Restart = false
	}
	switch {
	case !slices.Contains([]cluster.Desired{
		cluster.WantRunning, cluster.WantStopped, cluster.WantSuspended, cluster.WantDestroyed,
	}, c.Desired):
		return nil, cluster.Refuse(cluster.ErrInvalid, "the desired state must be %s, %s, %s or %s, not %q",
			cluster.WantRunning, cluster.WantStopped, cluster.WantSuspended, cluster.WantDestroyed, c.Desired)
	case c.Restart && c.Desired != cluster.WantRunning:
		return nil, cluster.Refuse(cluster.ErrInvalid, "cannot combine a restart with the desired state %s", c.Desired)
	case c.GraceMS < 0:
		return nil, cluster.Refuse(cluster.ErrInvalid, "the stop timeout cannot be negative")
	case c.IfTrashed && !old.InTrash():
		return nil, ErrLeftTrash(old)
	case c.UnlessSuspending && old.IsSuspending():
		return nil, ErrSuspending(old)
	case c.Desired == old.Desired && !c.Restart && old.Held != cluster.WantRunning:
		return old, nil
	case old.Desired == cluster.WantDestroyed:
		return nil, cluster.Refuse(cluster.ErrConflict, "%s is being destroyed; this cannot be undone", old.Ref())
	case old.InTrash() && c.Desired != cluster.WantDestroyed:
		return nil, errInTrash(old)
	case c.Desired == cluster.WantRunning && s.checkMayRun(old) != nil:
		return nil, s.checkMayRun(old)
	case c.Desired == cluster.WantRunning && old.AwaitsImport():
		return nil, old.CheckImported("start")
	case c.Desired == cluster.WantSuspended && old.Desired != cluster.WantRunning:
		return nil, cluster.Refuse(cluster.ErrConflict, "cannot suspend %s: it is not running", old.Ref())
	}
	holds := operation.Change(old.ID)
	if c.Desired == cluster.WantDestroyed {
		holds = operation.Removal(old.ID)
	}
	if err := s.checkFree(old, holds, ""); err != nil {
		return nil, err
	}

	ct := *old
	ct.Desired = c.Desired
	ct.GraceMS = c.GraceMS
	ct.Held = "" // resuming its project must not undo a stop
	if c.Desired == cluster.WantDestroyed {
		ct.MarkVolumes(c.Volumes)
	}

	if c.Desired == cluster.WantDestroyed && old.Waiting() { // it has no data and no host to report the removal
		s.remove(old)
		return &ct, nil
	}
	ct.Epoch++
	s.putContainer(&ct)
	return &ct, nil
}

// ErrSuspending refuses a request that must wait for the end of a suspend.
func ErrSuspending(c *cluster.Container) error {
	return cluster.Refuse(cluster.ErrConflict, "%s is being suspended; try again when that has finished", c.Ref())
}

// owned returns a container if host and generation are its owner's.
func (s *State) owned(id int, host string, generation uint64) (*cluster.Container, error) {
	ct, err := s.mustContainer(id)
	if err != nil {
		return nil, err
	}
	if ct.Waiting() || ct.Host != host || ct.Generation != generation {
		return nil, cluster.Refuse(cluster.ErrStale,
			"container %d belongs to host %q with generation %d, not to %q with %d",
			id, ct.Host, ct.Generation, host, generation)
	}
	return ct, nil
}

// desiredAfter returns the container's desired state after the report.
func (c ReportContainer) desiredAfter(old *cluster.Container) cluster.Desired {
	wantedDown := old.Desired == cluster.WantStopped || old.Desired == cluster.WantSuspended
	wasStopped := old.Desired == cluster.WantStopped && old.State == cluster.Stopped
	haltedWithMemory := c.Halted && c.State == cluster.Suspended
	notSuspended := c.Resumed && old.Desired == cluster.WantSuspended

	switch {
	case notSuspended && old.InTrash(): // nobody could stop it there
		return cluster.WantStopped
	case notSuspended:
		return cluster.WantRunning
	case c.CannotShutDown && old.Desired == cluster.WantStopped:
		return cluster.WantSuspended
	case c.Booted && wantedDown && old.Startable():
		return cluster.WantRunning
	case haltedWithMemory && old.Desired == cluster.WantRunning:
		return cluster.WantSuspended
	case haltedWithMemory && wasStopped:
		return cluster.WantSuspended
	case c.Halted && old.Desired == cluster.WantRunning:
		return cluster.WantStopped
	}
	return old.Desired
}

// ReportContainer stores the state that the owner observed, and returns the *Container. It fails with ErrStale if Host
// or Generation is not the owner's.
type ReportContainer struct {
	ID         int                    `json:"id"`
	Host       string                 `json:"host"`
	Generation uint64                 `json:"generation"`
	State      cluster.ContainerState `json:"state"`
	Detail     string                 `json:"detail"`
	Restarted  bool                   `json:"restarted"` // it must be restarted from disk after a fault
	Resumed    bool                   `json:"resumed"`   // suspending failed; the desired state returns to running
	// it exited by itself or must not start at boot; the desired state becomes stopped
	Halted bool `json:"halted,omitempty"`
	Booted bool `json:"booted,omitempty"` // its host booted and must start it
	// the migration that hit the fault, so that the restart counts once; empty: the host failed
	Operation string `json:"operation"`
	Earlier   int    `json:"earlier,omitempty"` // with Restarted: restarts before this one that could not be reported
	// CheckpointFailure describes the dump or restore that failed, if one did; see Blocker.Failed.
	CheckpointFailure string `json:"checkpoint_failure,omitempty"`
	// LayerSpace is the Limits.DiskSpace that a boot has resized the private layer to; 0: it has not, or has no limit.
	LayerSpace int64 `json:"layer_space,omitempty"`
	// SavedMemory is the size of the memory of a suspended container, in bytes; 0: unknown.
	SavedMemory int64 `json:"saved_memory,omitempty"`
	// SavedCPUClass is the CPU class of that memory; empty: there is none, or it is unknown.
	SavedCPUClass string `json:"saved_cpu_class,omitempty"`
	// Ended is when the init of a container with Spec.Remove has ended for good. The container goes to the trash.
	Ended time.Time `json:"ended,omitzero" since:"3"`
	// StaysAwake turns off its automatic sleep.
	StaysAwake bool `json:"stays_awake,omitempty" since:"3"`
	// CannotShutDown turns a stop into a suspend, because the container sleeps and cannot wake at present.
	CannotShutDown bool `json:"cannot_shut_down,omitempty" since:"3"`
}

func (c ReportContainer) apply(s *State) (any, error) {
	old, err := s.owned(c.ID, c.Host, c.Generation)
	if err != nil {
		return nil, err
	}
	reportable := []cluster.ContainerState{
		cluster.Pending, cluster.Stopped, cluster.Starting, cluster.Running, cluster.Migrating, cluster.Stopping,
		cluster.Failed, cluster.Destroying, cluster.Suspended,
	}
	if !slices.Contains(reportable, c.State) {
		return nil, cluster.Refuse(cluster.ErrInvalid, "a host cannot report the container state %q", c.State)
	}

	count := c.Restarted && old.Lost == "" // otherwise a migration already counted this restart
	if c.Operation == "" && c.State == cluster.Starting {
		// Count repeated reports once.
		firstReport := old.State == cluster.Running || old.State == cluster.Failed || old.State == cluster.Sleeping
		count = count && firstReport
	}
	if op := s.operations[c.Operation]; c.Restarted && op != nil {
		count = count && !op.Restarted
		now := *op
		now.Restarted = true
		s.putOperation(&now)
	}

	lost := old.Lost
	switch {
	case count && c.State == cluster.Starting: // Operation is empty after a host failure; the host then starts it
		lost = c.Operation
	case c.Restarted && c.State == cluster.Running,
		c.Operation == "" && c.State == cluster.Starting,
		c.Operation == "" && c.State == cluster.Stopped:
		lost = "" // other reports may describe the aftermath of the fault
	}

	want := c.desiredAfter(old)
	former, memory := c.spaceAfter(old)
	keepDetail := c.State == cluster.Running && c.Detail == "" // the restart reason stays until the next start
	sameDetail := old.Detail == c.Detail || keepDetail
	sameState := old.State == c.State && want == old.Desired && sameDetail
	sameRestarts := old.Lost == lost && !count
	sameStorage := former == old.FormerSpace && memory == old.SavedMemory && c.SavedCPUClass == old.SavedCPUClass
	if sameState && sameRestarts && sameStorage && !c.StaysAwake {
		return old, nil
	}

	if c.State == cluster.Stopped { // its disks may change from now on
		s.withdrawMemory(old)
	}
	ct := *old
	ct.FormerSpace = former
	ct.SavedMemory = memory
	ct.SavedCPUClass = c.SavedCPUClass
	ct.State = c.State
	ct.Detail = c.Detail
	ct.Lost = lost
	if c.StaysAwake {
		ct.SleepAfter = 0
	}
	if c.State != cluster.Running {
		ct.Preflight = nil
	}
	recordFailure(&ct, c.CheckpointFailure)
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
	if mayTrash := ct.Remove && ct.Desired == cluster.WantStopped && ct.Operation == ""; mayTrash && !c.Ended.IsZero() {
		return TrashContainer{ID: ct.ID, At: c.Ended}.apply(s)
	}
	return &ct, nil
}

// RemoveContainer records that the owner deleted a container that was being destroyed.
type RemoveContainer struct {
	ID         int    `json:"id"`
	Host       string `json:"host"`
	Generation uint64 `json:"generation"`
}

func (c RemoveContainer) apply(s *State) (any, error) {
	ct, err := s.owned(c.ID, c.Host, c.Generation)
	if err != nil {
		return nil, err
	}
	if ct.Desired != cluster.WantDestroyed {
		return nil, cluster.Refuse(cluster.ErrConflict,
			"cannot remove container %d: its desired state is %s, not destroyed", c.ID, ct.Desired)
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
func (s *State) remove(ct *cluster.Container) {
	s.generation = max(s.generation, ct.Generation)
	s.dropContainer(ct)
	s.moves.drop(uint32Key(uint32(ct.ID)))
	s.dropUnused(ct.Digest)
	for _, snap := range ct.Snapshots {
		s.dropUnused(snap.Digest)
	}
	s.dropOwnVolumes(ct)
	s.dropCreatedFor(ct)
}

// describeAsOwner names the container in an error about a CTID or address that it uses.
func describeAsOwner(c *cluster.Container) string {
	text := fmt.Sprintf("container %d", c.ID)
	if c.InTrash() {
		text += fmt.Sprintf(" in the trash (delete it with 'vzcluster trash empty %d')", c.ID)
	}
	return text
}

// maxEvents limits the events in a container's history.
const maxEvents = 8

// recordEvent appends an event and drops the oldest beyond maxEvents. A lag that recurs must not push out the moves, so
// an earlier event about the standby goes first.
func recordEvent(c *cluster.Container, e cluster.Event) {
	history := append(slices.Clone(c.History), e)
	recurs := func(e cluster.Event) bool {
		return e.What == cluster.EventLagging || e.What == cluster.EventCopyLost || e.What == cluster.EventBlocked
	}
	if i := slices.IndexFunc(c.History, recurs); i >= 0 && len(history) > maxEvents {
		history = slices.Delete(history, i, i+1)
	}
	c.History = history[max(0, len(history)-maxEvents):]
}

// ReportNetworkFault stores what a running container lacks of its network configuration, and returns the *Container. An
// empty Fault means that it lacks nothing. It fails with ErrStale if Host or Generation is not the owner's, and is
// ignored if the container is not running.
type ReportNetworkFault struct {
	ID         int    `json:"id"`
	Host       string `json:"host"`
	Generation uint64 `json:"generation"`
	Fault      string `json:"fault,omitempty"`
}

func (c ReportNetworkFault) apply(s *State) (any, error) {
	old, err := s.owned(c.ID, c.Host, c.Generation)
	if err != nil {
		return nil, err
	}
	if old.State != cluster.Running || old.NetworkFault == cluster.Shorten(c.Fault) {
		return old, nil
	}
	ct := *old
	ct.NetworkFault = cluster.Shorten(c.Fault)
	s.putContainer(&ct)
	return &ct, nil
}

// withFailure returns a copy of v that records this failure instead of an earlier one. An empty failure records none.
func withFailure(v *cluster.PreflightResult, failure string) *cluster.PreflightResult {
	if v == nil && failure == "" {
		return nil
	}
	out := cluster.PreflightResult{Blockers: []cluster.Blocker{}}
	if v != nil {
		out.More = v.More
		out.Blockers = slices.DeleteFunc(slices.Clone(v.Blockers), func(b cluster.Blocker) bool { return b.Failed })
	}
	if failure != "" {
		out.Blockers = append(out.Blockers, cluster.Blocker{
			What: cluster.Shorten("on the last attempt, " + failure), Failed: true,
			Remedy: "restart the container, migrate it with --mode auto, or remove the cause and migrate it live",
		})
	}
	return &out
}

// recordFailure records a failed dump or restore of a running container. It ignores an empty failure.
func recordFailure(c *cluster.Container, failure string) {
	if failure != "" && c.State == cluster.Running {
		c.Preflight = withFailure(c.Preflight, failure)
	}
}

// ReportPreflight stores the owner's preflight result for a running container, and returns the *Container. It fails
// with ErrStale if Host or Generation is not the owner's, and is ignored if the container is not running.
type ReportPreflight struct {
	ID         int                     `json:"id"`
	Host       string                  `json:"host"`
	Generation uint64                  `json:"generation"`
	Result     cluster.PreflightResult `json:"verdict"`
}

func (c ReportPreflight) apply(s *State) (any, error) {
	old, err := s.owned(c.ID, c.Host, c.Generation)
	if err != nil {
		return nil, err
	}
	if len(c.Result.Blockers) > cluster.MaxBlockers {
		return nil, cluster.Refuse(cluster.ErrInvalid, "a preflight result can have at most %d blockers, not %d",
			cluster.MaxBlockers, len(c.Result.Blockers))
	}
	for _, b := range c.Result.Blockers {
		if max(len(b.Process), len(b.Unit), len(b.What), len(b.Remedy)) > cluster.MaxText {
			return nil, cluster.Refuse(cluster.ErrInvalid,
				"the description of a blocker of container %d is too long", c.ID)
		}
	}
	ct := *old
	v := c.Result
	v.Blockers = append(slices.Clip(v.Blockers), old.Preflight.Failures()...)
	unchanged := old.Preflight != nil && reflect.DeepEqual(*old.Preflight, v)
	if old.State != cluster.Running || unchanged {
		return old, nil
	}
	ct.Preflight = &v
	s.putContainer(&ct)
	return &ct, nil
}
