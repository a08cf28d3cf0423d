package cluster

import (
	"path"
	"slices"
)

func (c BeginTask) apply(s *State) (any, error) {
	op := c.Operation
	if op.Task == nil {
		return nil, Refuse(ErrInvalid, "an operation of kind %q needs task parameters", op.Kind)
	}
	if err := s.checkNewOperation(&op, localKinds()...); err != nil {
		return nil, err
	}
	old, err := s.owned(op.Container, op.From, op.Generation)
	if err != nil {
		return nil, err
	}
	switch {
	case old.Desired == WantDestroyed:
		return nil, Refuse(ErrConflict, "%s is being destroyed", old.Ref())
	case old.InTrash():
		return nil, errInTrash(old)
	case old.AwaitsImport():
		return nil, old.CheckImported(string(op.Kind))
	}
	if err := s.checkUnlocked(old); err != nil {
		return nil, err
	}
	task := *op.Task
	op.Task, op.To = &task, ""
	if err := s.checkTask(old, op.Kind, &task); err != nil {
		return nil, err
	}
	if op.Kind == OpClone {
		if err := s.beginClone(old, &op, c.Clone, c.IP); err != nil {
			return nil, err
		}
	}
	ct := *old
	ct.Operation = op.ID
	put(s, &s.operations, op.ID, &op)
	s.putContainer(&ct)
	return &op, nil
}

// checkTask validates a task and fills in the fields that follow from the state.
func (s *State) checkTask(ct *Container, kind OperationKind, t *Task) (err error) {
	switch kind {
	case OpSnapshot:
		if err := CheckName("snapshot", t.Snapshot); err != nil {
			return err
		}
		if ct.Snapshot(t.Snapshot) != nil {
			return Refuse(ErrConflict, "%s already has a snapshot %q; choose another name", ct.Ref(), t.Snapshot)
		}
		if len(ct.Snapshots) >= MaxSnapshots {
			return Refuse(ErrConflict, "%s has the maximum of %d snapshots; delete one first", ct.Ref(), MaxSnapshots)
		}
		if t.Memory && ct.Desired == WantStopped {
			return Refuse(ErrConflict, "cannot save the memory of %s: it is not running", ct.Ref())
		}
	case OpSwitch, OpDropSnapshot, OpClone:
		if kind == OpClone && t.Snapshot == "" {
			return nil
		}
		snap := ct.Snapshot(t.Snapshot)
		if snap == nil {
			return Refuse(ErrNotFound, "%s has no snapshot %q; 'vzcluster snapshot ls %s' lists its snapshots", ct.Ref(), t.Snapshot, ct.Key())
		}
		if kind == OpSwitch && snap.Memory && !t.DiscardMemory && ct.Disabled { // restoring the memory would run it
			return errDisabled(ct)
		}
		if kind == OpSwitch {
			t.Bytes, err = s.checkSwitch(ct, snap)
		}
	case OpReinstall:
		for _, p := range t.Keep {
			if !path.IsAbs(p) || path.Clean(p) != p || p == "/" {
				return Refuse(ErrInvalid, "cannot keep %q; use an absolute path inside the container, such as /var/www", p)
			}
		}
		from := Container{Project: ct.Project, Template: t.Template, Digest: t.Digest}
		if t.Template == "" {
			from.Template, from.Digest = ct.Template, ct.Digest
			if newer := s.NewerTemplate(ct); newer != nil {
				from.Digest = newer.Digest
			}
		}
		if err := s.resolveTemplate(&from); err != nil {
			return err
		}
		t.Template, t.Digest = from.Template, from.Digest
	}
	return err
}

// beginClone creates the target container of a clone, and locks it until the copy is complete.
func (s *State) beginClone(from *Container, op *Operation, as Container, ip string) error {
	as.Project, as.Host, as.Template, as.Digest = from.Project, from.Host, from.Template, from.Digest
	as.Network = ExactNetwork(as.Network)
	if snap := from.Snapshot(op.Task.Snapshot); snap != nil {
		hostname := as.Hostname
		as = *as.AtSnapshot(snap)
		as.Hostname = hostname
	}
	created, err := CreateContainer{Container: as, IP: ip}.apply(s)
	if err != nil {
		return err
	}
	ct := *created.(*Container)
	if ct.Operation = op.ID; from.LayerSpace() > from.Limits.DiskSpace() { // it gets the larger disk image
		ct.FormerSpace = from.LayerSpace()
	}
	op.Task.Clone = ct.ID
	s.putContainer(&ct)
	return nil
}

func (c EndTask) apply(s *State) (any, error) {
	if op := s.operations[c.Operation]; op != nil && op.Backup != nil {
		return s.Backups().endTask(op, c)
	}
	old, err := s.mustOperation(c.Operation, localKinds()...)
	if err != nil {
		return nil, err
	}
	if old.Final() {
		return old, nil
	}
	op := *old
	op.Status, op.Error, op.Ended = OpDone, c.Error, c.At
	if c.Error != "" {
		op.Status = OpFailed
	}
	digests := []string{op.Task.Digest} // templates that may now be unused
	s.unlock(&op, func(ct *Container) {
		if c.Error != "" {
			ct.recordFailure(c.CheckpointFailure)
			return
		}
		digests = append(digests, ct.Digest)
		if snap := ct.Snapshot(op.Task.Snapshot); snap != nil {
			digests = append(digests, snap.Digest)
		}
		ct.endTask(&op, c)
	})
	if created := s.containers.get(op.Task.Clone); op.Kind == OpClone && created != nil && created.Operation == op.ID {
		ct := *created
		ct.Operation = ""
		if c.Error != "" {
			ct.Desired = WantDestroyed // discard the partial copy
			ct.Epoch++
		}
		s.putContainer(&ct)
	}
	s.finishOperation(&op)
	for _, d := range digests {
		s.dropUnused(d)
	}
	return &op, nil
}

// endTask applies the result of a successful task to the container.
func (c *Container) endTask(op *Operation, end EndTask) {
	t := op.Task
	switch op.Kind {
	case OpSnapshot:
		c.Snapshots = append(slices.Clone(c.Snapshots), Snapshot{
			Name: t.Snapshot, Text: t.Text, Memory: t.Memory, Bytes: end.Bytes, Digest: c.Digest, Created: end.At,
			Settings:    c.fileSettings(),
			FormerSpace: c.FormerSpace,
		})
	case OpDropSnapshot:
		c.Snapshots = slices.DeleteFunc(slices.Clone(c.Snapshots), func(s Snapshot) bool { return s.Name == t.Snapshot })
	case OpSwitch:
		snap := c.Snapshot(t.Snapshot)
		*c = *c.AtSnapshot(snap)
		c.FormerSpace = snap.FormerSpace
		c.resetAfterLayerChange(snap.Memory && !t.DiscardMemory)
	case OpReinstall:
		c.Template, c.Digest = t.Template, t.Digest
		c.resetAfterLayerChange(false)
	}
}

// resetAfterLayerChange prepares a container whose layer was replaced. With memory, it resumes from the saved memory;
// otherwise it starts if it was requested to run.
func (c *Container) resetAfterLayerChange(memory bool) {
	c.Epoch++
	c.Detail, c.Preflight, c.State = "", nil, Stopped
	switch {
	case memory:
		c.Desired, c.State = WantRunning, Suspended
	case c.Desired == WantSuspended:
		c.Desired = WantStopped
	}
}

func errDisabled(c *Container) error {
	return Refuse(ErrConflict, "%s is disabled; enable it with 'vzcluster set %s --disabled=false'", c.Ref(), c.Key())
}
