package state

import (
	"cmp"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
)

// BeginTask locks a container for a local operation and returns the *Operation. It fails with ErrStale if From or
// Generation is not the owner's. A clone also creates and locks the new container on the same host.
type BeginTask struct {
	Operation cluster.Operation `json:"operation"`
	Clone     cluster.Container `json:"clone"` // as in CreateContainer; host and template come from the source
	IP        string            `json:"ip"`
	RootLogin cluster.RootLogin `json:"root_login,omitzero"` // of a reinstall
}

func (c BeginTask) apply(s *State) (any, error) {
	op := c.Operation
	if op.Task == nil {
		return nil, cluster.Refuse(cluster.ErrInvalid, "an operation of kind %q needs task parameters", op.Kind)
	}
	if err := s.checkNewOperation(&op, operation.Tasks()...); err != nil {
		return nil, err
	}
	old, err := s.owned(op.Container, op.From, op.Generation)
	if err != nil {
		return nil, err
	}
	if err := checkHasFiles(old, op.Kind); err != nil {
		return nil, err
	}
	if err := s.checkMayBegin(old, &op); err != nil {
		return nil, err
	}
	if parent := s.operations[op.Parent]; parent != nil && parent.Final() {
		return nil, cluster.Refuse(cluster.ErrStale, "operation %s has ended", parent.ID)
	}
	if err := s.checkNotRestarting(op.From); err != nil {
		return nil, err
	}
	task := *op.Task
	op.Task = &task
	op.To = ""
	if err := s.checkTask(old, op.Kind, &task); err != nil {
		return nil, err
	}
	if op.Kind == cluster.OpClone {
		c.Clone.Project = old.Project
		c.Clone.Host = old.Host
		if err := s.beginClone(old, &op, c.Clone, c.IP); err != nil {
			return nil, err
		}
	}
	if op.Kind == cluster.OpMoveStorage {
		if err := s.beginStorageMove(old, &op); err != nil {
			return nil, err
		}
	}
	ct := *old
	ct.Operation = op.ID
	ct.NextRootLogin = c.RootLogin
	s.putOperation(&op)
	s.putContainer(&ct)
	return &op, nil
}

func checkHasFiles(c *cluster.Container, kind cluster.OperationKind) error {
	switch {
	case c.Desired == cluster.WantDestroyed:
		return cluster.Refuse(cluster.ErrConflict, "%s is being destroyed", c.Ref())
	case c.InTrash():
		return errInTrash(c)
	case c.AwaitsImport():
		return c.CheckImported(string(kind))
	}
	return nil
}

// checkTask validates a task and fills in the fields that follow from the state.
func (s *State) checkTask(ct *cluster.Container, kind cluster.OperationKind, t *cluster.Task) (err error) {
	if t.Schedule != "" && s.snapshotSchedules[t.Schedule] == nil {
		return cluster.Refuse(cluster.ErrStale, "schedule %s was removed", t.Schedule)
	}
	switch kind {
	case cluster.OpSnapshot:
		if err := cluster.CheckName("snapshot", t.Snapshot); err != nil {
			return err
		}
		if ct.Snapshot(t.Snapshot) != nil {
			return cluster.Refuse(cluster.ErrConflict, "%s already has a snapshot %q; choose another name", ct.Ref(),
				t.Snapshot)
		}
		if len(ct.Snapshots) >= cluster.MaxSnapshots {
			return cluster.Refuse(cluster.ErrConflict, "%s has the maximum of %d snapshots; delete one first", ct.Ref(),
				cluster.MaxSnapshots)
		}
		if t.Memory && ct.Desired == cluster.WantStopped {
			return cluster.Refuse(cluster.ErrConflict, "cannot save the memory of %s: it is not running", ct.Ref())
		}
	case cluster.OpSwitch, cluster.OpDropSnapshot, cluster.OpClone:
		if kind == cluster.OpClone && t.Snapshot == "" {
			return nil
		}
		snap := ct.Snapshot(t.Snapshot)
		if snap == nil {
			return cluster.Refuse(cluster.ErrNotFound,
				"%s has no snapshot %q; 'vzcluster snapshot ls %s' lists its snapshots", ct.Ref(), t.Snapshot, ct.Key())
		}
		if t.Schedule != "" && t.Schedule != snap.Schedule {
			return cluster.Refuse(cluster.ErrStale, "schedule %s did not take snapshot %q of %s", t.Schedule, snap.Name,
				ct.Ref())
		}
		if kind == cluster.OpSwitch && snap.Memory && !t.DiscardMemory { // restoring the memory would run it
			if err := s.checkMayRun(ct); err != nil {
				return err
			}
		}
		if kind == cluster.OpSwitch {
			t.Bytes, err = s.checkSwitch(ct, t)
		}
	case cluster.OpUnmount:
		return checkUnmount(ct, t.Paths)
	case cluster.OpReinstall:
		for _, p := range t.Keep {
			if !path.IsAbs(p) || path.Clean(p) != p || p == "/" {
				return cluster.Refuse(cluster.ErrInvalid,
					"cannot keep %q; use an absolute path inside the container, such as /var/www", p)
			}
		}
		from := cluster.Container{
			Project: ct.Project, Spec: cluster.Spec{Template: t.Template}, Status: cluster.Status{Digest: t.Digest},
		}
		if t.Template == "" {
			from.Template = ct.Template
			from.Digest = ct.Digest
			if named := s.TemplateFor(ct.Project, ct.Template); named != nil { // existing logs rely on this choice
				from.Digest = named.Digest
			}
		}
		if err := s.resolveTemplate(&from); err != nil {
			return err
		}
		t.Template = from.Template
		t.Digest = from.Digest
	}
	return err
}

// beginClone creates the target container of a clone, and locks it until the copy is complete.
func (s *State) beginClone(from *cluster.Container, op *cluster.Operation, as cluster.Container, ip string) error {
	as.Template = from.Template
	as.Digest = from.Digest
	sameProject := as.Project == from.Project
	if sameProject {
		as.Network = cluster.ExactNetwork(as.Network)
	}
	if snap := from.Snapshot(op.Task.Snapshot); snap != nil {
		hostname := as.Hostname
		as = *as.AtSnapshot(snap)
		as.Hostname = hostname
	}
	as.Digest = cmp.Or(op.Task.Digest, as.Digest)
	if as.Desired == cluster.WantRunning && from.Disabled {
		return s.checkMayRun(from)
	}
	as.Disabled = from.Disabled
	if err := s.addCopies(from, &as, op); err != nil {
		return err
	}
	as.Storage = s.storageOfCopy(as.Project, as.Storage, from.Storage)
	needsSimilar := from.DHCP || op.Task.Memory // a restored socket may be bound to any address
	if ip == "" && needsSimilar && sameProject {
		ip = strings.Join(s.similarAddresses(from.AllNICs()[0], false), ",")
	}
	as.NICs = nil
	for _, n := range from.NICs {
		if !sameProject { // it may not use those networks
			break
		}
		as.NICs = append(as.NICs, cluster.NIC{
			Index: n.Index, Name: n.Name, Network: cluster.ExactNetwork(n.Network),
			Addresses: s.similarAddresses(n, false),
		})
	}
	created, err := CreateContainer{Container: as, IP: ip}.apply(s)
	if err != nil {
		return err
	}
	ct := *created.(*cluster.Container)
	ct.Operation = op.ID
	if from.LayerSpace() > from.Limits.DiskSpace() { // it gets the larger disk image
		ct.FormerSpace = from.LayerSpace()
	}
	op.Task.Clone = ct.ID
	s.putContainer(&ct)
	return nil
}

// EndTask finishes a local operation, unlocks the container, and returns the *Operation. It is idempotent. A failed
// clone is destroyed, and so are its new volumes.
type EndTask struct {
	Operation string          `json:"operation"`
	Error     string          `json:"error"`
	Failure   cluster.Failure `json:"failure,omitempty" since:"3"` // the code of Error
	Bytes     int64           `json:"bytes"`                       // of a snapshot
	Notes     []string        `json:"notes,omitempty"`             // what a restore has dropped
	At        time.Time       `json:"at"`
	// CheckpointFailure describes the dump or restore that failed, if one did; see Blocker.Failed.
	CheckpointFailure string              `json:"checkpoint_failure,omitempty"`
	Result            *cluster.MoveResult `json:"result,omitempty" since:"3"`   // of a move to another storage pool
	PauseMS           int64               `json:"pause_ms,omitempty" since:"3"` // see cluster.Operation
	PredictedPauseMS  int64               `json:"predicted_pause_ms,omitempty" since:"3"`
}

// PausesLevel is the feature level of EndTask.PauseMS and of cluster.MoveResult.WriteWaitMS.
const PausesLevel cluster.Level = 3

func (c EndTask) apply(s *State) (any, error) {
	if op := s.operations[c.Operation]; op != nil && op.Backup != nil {
		return s.Backups().endTask(op, c)
	}
	old, err := s.mustOperation(c.Operation, operation.Tasks()...)
	if err != nil {
		return nil, err
	}
	if old.Final() {
		return old, nil
	}
	op := *old
	op.Status = cluster.OpDone
	op.Error = c.Error
	op.Failure = c.Failure
	op.Ended = c.At
	op.Result = c.Result
	op.PauseMS = c.PauseMS
	op.PredictedPauseMS = c.PredictedPauseMS
	op.Refused = c.Failure == cluster.FailureDowntime
	if c.Error != "" {
		op.Status = cluster.OpFailed
	}
	digests := []string{op.Task.Digest} // templates that may now be unused
	clone := s.containers.get(op.Task.Clone)
	isLockedClone := op.Kind == cluster.OpClone && clone != nil && clone.Operation == op.ID
	s.unlock(&op, func(ct *cluster.Container) {
		dropMounts(ct, &op)
		if c.Error != "" {
			recordFailure(ct, c.CheckpointFailure)
			return
		}
		digests = append(digests, ct.Digest)
		if snap := ct.Snapshot(op.Task.Snapshot); snap != nil {
			digests = append(digests, snap.Digest)
		}
		if op.Kind == cluster.OpSwitch {
			s.restoreVolumeSizes(ct, op.Task)
		}
		s.commitStorage(ct, &op)
		s.commitTaskDisks(ct, &op)
		applyTask(ct, &op, c)
	})
	if created := s.containers.get(op.Task.Clone); isLockedClone {
		ct := *created
		ct.Operation = ""
		if c.Error != "" {
			ct.Desired = cluster.WantDestroyed // discard the partial copy
			ct.Epoch++
			s.dropCopies(&ct, op.Task)
		}
		s.putContainer(&ct)
	}
	s.putOperation(&op)
	s.endScheduledTask(&op)
	for _, d := range digests {
		s.dropUnused(d)
	}
	return &op, nil
}

// applyTask applies the result of a successful task to the container.
func applyTask(c *cluster.Container, op *cluster.Operation, end EndTask) {
	t := op.Task
	switch op.Kind {
	case cluster.OpSnapshot:
		c.Snapshots = append(slices.Clone(c.Snapshots), cluster.Snapshot{
			Name: t.Snapshot, Text: t.Text, Memory: t.Memory, Bytes: end.Bytes, Digest: c.Digest, Created: end.At,
			Settings:    fileSettingsOf(c),
			FormerSpace: c.FormerSpace, Volumes: c.CopiedVolumes(t.Volumes), Schedule: t.Schedule, Expires: t.Expires,
		})
	case cluster.OpDropSnapshot:
		c.Snapshots = slices.DeleteFunc(slices.Clone(c.Snapshots),
			func(s cluster.Snapshot) bool { return s.Name == t.Snapshot })
	case cluster.OpSwitch:
		snap := c.Snapshot(t.Snapshot)
		*c = *c.AfterSwitch(t)
		c.FormerSpace = snap.FormerSpace
		resetAfterLayerChange(c, snap.Memory && !t.DiscardMemory)
	case cluster.OpReinstall:
		c.Template = t.Template
		c.Digest = t.Digest
		c.RootLogin = c.NextRootLogin
		c.NextRootLogin = cluster.RootLogin{}
		resetAfterLayerChange(c, false)
	}
}

// resetAfterLayerChange prepares a container whose layer was replaced. With memory, it resumes from the saved memory;
// otherwise it starts if it was requested to run.
func resetAfterLayerChange(c *cluster.Container, memory bool) {
	c.Epoch++
	c.Detail = ""
	c.Preflight = nil
	c.State = cluster.Stopped
	switch {
	case memory:
		c.Desired = cluster.WantRunning
		c.State = cluster.Suspended
	case c.Desired == cluster.WantSuspended:
		c.Desired = cluster.WantStopped
	}
}

func fileSettingsOf(c *cluster.Container) *cluster.FileSettings {
	return &cluster.FileSettings{
		Template: c.Template, Application: c.Application, Hostname: c.Hostname, RootLogin: c.RootLogin,
		Disk: c.Limits.Disk, Files: c.Limits.Files, SoftDisk: c.Limits.SoftDisk, SoftFiles: c.Limits.SoftFiles,
	}
}

// checkSwitch checks that the volumes of a snapshot can be restored, and that the hosts and the project of a container
// have capacity for the sizes of its disks. It returns the bytes by which the disks grow together.
func (s *State) checkSwitch(old *cluster.Container, t *cluster.Task) (growth int64, err error) {
	if err := s.checkRestoredVolumes(old, t); err != nil {
		return 0, err
	}
	ct := old.AfterSwitch(t)
	more := ct.Need().Sub(old.Need()).Positive()
	if why := s.Free(ct.Host).Positive().Lacks(more); why != "" {
		return 0, cluster.Refuse(cluster.ErrNoFit,
			"snapshot %q of %s has disks of %s, for which host %q lacks capacity: %s; "+
				"migrate the container first", t.Snapshot, ct.Ref(), cluster.Bytes(ct.Need().AllDisk()), ct.Host, why)
	}
	if err := s.checkStandbyChange(old, ct); err != nil {
		return 0, err
	}
	p := s.Project(ct.Project)
	if err := p.AdmitLimits(old, ct); err != nil {
		return 0, err
	}
	if p.Quota != (cluster.Quota{}) {
		after := *s
		after.restoreVolumeSizes(old, t)
		err = p.Admit(s.Usage(ct.Project), after.Usage(ct.Project).Plus(old.Usage(), -1).Plus(ct.Usage(), 1))
	}
	return more.AllDisk(), err
}

// failTasksOn ends the tasks of a host whose containers have been removed, and the jobs that clone those containers.
func (s *State) failTasksOn(host string, at time.Time) {
	why := "host " + host + " was removed"
	for _, op := range s.Operations() { // neither command can fail for an operation of its kind
		if slices.Contains(operation.Tasks(), op.Kind) && op.From == host {
			_, _ = EndTask{Operation: op.ID, Error: why, At: at}.apply(s)
		}
		if op.Kind == cluster.OpClones && s.containers.get(op.Container) == nil {
			_, _ = EndCloneJob{Operation: op.ID, Error: why, At: at}.apply(s)
		}
	}
}
