package state

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
)

// Active returns the operations on backups that have not ended, in the order in which they began.
func (b Backups) Active() (ops []*cluster.Operation) {
	for _, op := range b.s.operations {
		if op.Backup != nil && !op.Final() {
			ops = append(ops, op)
		}
	}
	slices.SortFunc(ops, func(a, b *cluster.Operation) int { return cmp.Compare(a.Backup.Serial, b.Backup.Serial) })
	return ops
}

// HasTurn reports whether an operation may use its repository. Backups and restores share it; a prune or a verification
// needs it alone. Operations get it in the order in which they began, and keep it until they end. YieldTurn
// changes that order.
func (b Backups) HasTurn(op *cluster.Operation) bool {
	return !slices.ContainsFunc(b.Active(), func(o *cluster.Operation) bool {
		ahead := o.Backup.Target == op.Backup.Target && o.Backup.Serial < op.Backup.Serial
		exclusive := alone(o) || alone(op)
		return ahead && usesRepository(o) && exclusive
	})
}

func alone(o *cluster.Operation) bool { return o.Kind == cluster.OpPrune || o.Kind == cluster.OpVerify }

func usesRepository(o *cluster.Operation) bool { return o.Status == cluster.OpRunning && !o.HasItems() }

// HoldsUpOthers reports whether an operation is a prune or a verification that waits for its turn, while a backup or a
// restore waits behind it.
func (b Backups) HoldsUpOthers(op *cluster.Operation) bool {
	if op.Final() || !alone(op) || b.HasTurn(op) {
		return false
	}
	return slices.ContainsFunc(b.Active(), func(o *cluster.Operation) bool {
		behind := o.Backup.Target == op.Backup.Target && o.Backup.Serial > op.Backup.Serial
		return behind && usesRepository(o) && !alone(o)
	})
}

// YieldTurn moves an operation behind all others, if Backups.HoldsUpOthers is true for it.
type YieldTurn struct {
	Operation string `json:"operation"`
}

// Since implements cluster.Leveled.
func (YieldTurn) Since() cluster.Level { return 3 }

func (c YieldTurn) apply(s *State) (any, error) {
	old, err := s.mustOperation(c.Operation, cluster.OpVerify, cluster.OpPrune)
	if err != nil || !s.Backups().HoldsUpOthers(old) {
		return nil, err
	}
	op := editOperation(old)
	op.Backup.Serial = s.Backups().nextSerial()
	s.putOperation(op)
	return nil, nil
}

func (b Backups) nextSerial() uint64 {
	if active := b.Active(); len(active) > 0 {
		return active[len(active)-1].Backup.Serial + 1
	}
	return 1
}

// editOperation returns a copy of an operation whose job and items may be changed.
func editOperation(o *cluster.Operation) *cluster.Operation {
	op := *o
	job := *o.Backup
	job.Items = slices.Clone(job.Items)
	job.Notes = slices.Clip(job.Notes)
	op.Backup = &job
	return &op
}

// prepare validates a new operation and returns its record, which is not stored yet.
func (b Backups) prepare(given *cluster.Operation, kinds ...cluster.OperationKind) (*cluster.Operation, error) {
	if given.Backup == nil {
		return nil, cluster.Refuse(cluster.ErrInvalid, "an operation of kind %q needs backup parameters", given.Kind)
	}
	op := editOperation(given)
	if err := b.s.checkNewOperation(op, kinds...); err != nil {
		return nil, err
	}
	isTask := operation.KindOf(op).RunsOn == operation.Owner
	if op.Backup.Target != "" || !isTask {
		t, err := b.ChooseTarget(op.Backup.Target)
		if err != nil {
			return nil, err
		}
		op.Backup.Target = t.Name
	}
	if isTask {
		op.Task = &cluster.Task{}
	}
	op.Backup.Serial = b.nextSerial()
	if op.Parent != "" {
		_, err := b.waitingItem(op.Parent, op.Backup.Item)
		return op, err
	}
	return op, nil
}

// waitingItem returns the operation of an item that has not started, or ErrStale.
func (b Backups) waitingItem(id string, item int) (*cluster.Operation, error) {
	op := b.s.operations[id]
	active := op != nil && op.HasItems() && !op.Final()
	hasItem := active && item >= 0 && item < len(op.Backup.Items)
	if !hasItem || op.Backup.Items[item].Status != "" {
		return nil, cluster.Refuse(cluster.ErrStale, "item %d of operation %s is not waiting", item, id)
	}
	return op, nil
}

// record stores an operation, and copies its status to its parent and its schedule.
func (b Backups) record(op *cluster.Operation) {
	job := op.Backup
	if op.Final() {
		job.Restore = nil
	}
	b.s.putOperation(op)
	if parent := b.s.operations[op.Parent]; parent != nil {
		b.setItem(parent, job.Item, op.Ended, cluster.BackupItem{
			Name: job.Name, Container: op.Container, Backup: job.ID, Operation: op.ID, Status: op.Status,
			Error: op.Error, Notes: job.Notes,
		})
		return
	}
	b.changeSchedule(job.Schedule, func(st *cluster.ScheduleStatus) {
		switch {
		case op.Kind == cluster.OpPrune:
			st.PruneDue = false
			st.Error = cmp.Or(st.Error, op.Error)
		case !op.Final():
			st.Started = op.Started
			st.Operation = op.ID
		case op.Status == cluster.OpDone:
			st.Succeeded = op.Ended
			st.Overdue = false
			st.Error = ""
			st.PruneDue = true
		default:
			st.Error = op.Error
			st.PruneDue = true
		}
	})
}

// setItem replaces an item, and ends its operation if it was the last to end.
func (b Backups) setItem(parent *cluster.Operation, index int, at time.Time, item cluster.BackupItem) {
	op := editOperation(parent)
	op.Backup.Items[index] = item
	b.s.putOperation(op)
	if !op.Final() {
		b.settle(editOperation(op), at)
	}
}

// settle ends an operation whose items have all ended.
func (b Backups) settle(op *cluster.Operation, at time.Time) {
	var failed []cluster.BackupItem
	for _, item := range op.Backup.Items {
		switch item.Status {
		case cluster.OpDone:
		case cluster.OpFailed:
			failed = append(failed, item)
		default:
			return
		}
	}

	op.Status = cluster.OpDone
	op.Ended = at
	if len(failed) > 0 {
		op.Status = cluster.OpFailed
		op.Error = fmt.Sprintf("%d of %d failed; %s: %s", len(failed), len(op.Backup.Items),
			cmp.Or(failed[0].Name, "the cluster's state"), failed[0].Error)
	}
	b.record(op)
}

// identityLevel is the feature level of BackupJob.Created and BackupItem.Created.
const identityLevel cluster.Level = 3

// Identity returns the value of BackupJob.Created and BackupItem.Created for a container. A backup must not raise the
// level of the cluster, so it is zero below identityLevel.
func (b Backups) Identity(c *cluster.Container) time.Time {
	if b.s.Level() < identityLevel {
		return time.Time{}
	}
	return c.Created
}

// BeginBackup starts an operation of kind OpBackup, OpBackupMany, OpVerify or OpPrune, and returns the *Operation. A
// backup of a container locks it. That fails with ErrLocked during another operation or backup, and with ErrStale if
// From or Generation is not the owner's.
type BeginBackup struct {
	Operation cluster.Operation `json:"operation"`
}

func (c BeginBackup) apply(s *State) (any, error) {
	b := s.Backups()
	op, err := b.prepare(&c.Operation, cluster.OpBackup, cluster.OpBackupMany, cluster.OpVerify, cluster.OpPrune)
	if err != nil {
		return nil, err
	}
	// A new backup would share the damaged data, and a retention would then delete intact backups in its favor.
	if t := b.Target(op.Backup.Target); op.Kind == cluster.OpBackup && t != nil && !t.Damaged.IsZero() {
		return nil, cluster.Refuse(cluster.ErrConflict,
			"backup target %s was found damaged at %s, so a new backup might not be restorable; "+
				"use another target, or repair this one and run 'vzcluster backup verify'", t.Name,
			t.Damaged.Format(time.RFC3339))
	}
	if op.Kind == cluster.OpBackup && op.Container != 0 {
		if err := b.lock(op); err != nil {
			return nil, err
		}
	}
	b.record(op)
	return op, nil
}

func (b Backups) lock(op *cluster.Operation) error {
	old, err := b.s.owned(op.Container, op.From, op.Generation)
	switch {
	case err != nil:
		return err
	case old.Desired == cluster.WantDestroyed:
		return cluster.Refuse(cluster.ErrConflict, "%s is being destroyed", old.Ref())
	case old.InTrash():
		return errInTrash(old)
	case old.AwaitsImport():
		return old.CheckImported("back up")
	}
	for _, o := range b.Active() {
		if o.Kind == cluster.OpBackup && o.Container == old.ID {
			return cluster.Refuse(cluster.ErrLocked,
				"a backup of %s is in progress (operation %s); try again when it has finished", old.Ref(), o.ID)
		}
	}
	if err := b.s.checkMayBegin(old, op); err != nil {
		return err
	}
	if err := b.s.checkNotRestarting(op.From); err != nil {
		return err
	}
	if err := b.admitCopy(op, old); err != nil {
		return err
	}
	job := op.Backup
	job.Project = cluster.ProjectName(old.Project)
	job.Name = old.Key()
	for _, m := range old.Mounts {
		if !m.Managed() {
			job.Notes = append(job.Notes,
				fmt.Sprintf("the files in %s are not included, because it is a directory of a host", m.Path))
		}
	}
	if len(old.Snapshots) > 0 {
		job.Notes = append(job.Notes, "its snapshots are not included")
	}
	op.Task.Digest = old.Digest // the host keeps the template, even if the container leaves
	ct := *old
	ct.Operation = op.ID
	b.s.putContainer(&ct)
	return nil
}

// EndBackup ends any operation on backups and returns the *Operation. It is idempotent. A restore cannot succeed this
// way, and cannot fail once it has moved the original to the trash.
type EndBackup struct {
	Operation string               `json:"operation"`
	Error     string               `json:"error,omitempty"`
	Failure   cluster.Failure      `json:"failure,omitempty" since:"3"` // the code of Error
	ID        string               `json:"id,omitempty"`                // of a new backup
	Result    cluster.BackupResult `json:"result,omitzero"`
	Notes     []string             `json:"notes,omitempty"`
	At        time.Time            `json:"at"`
}

func (c EndBackup) apply(s *State) (any, error) {
	old, err := s.mustOperation(c.Operation, cluster.OpBackup, cluster.OpRestore, cluster.OpBackupMany,
		cluster.OpRestoreCluster, cluster.OpVerify, cluster.OpPrune)
	if err != nil || old.Final() {
		return old, err
	}
	if old.Status == cluster.OpCommitted && old.Backup.Restore.Swapped {
		return old, nil
	}
	needsError := old.Kind == cluster.OpRestore || old.HasItems()
	if needsError && c.Error == "" {
		return nil, cluster.Refuse(cluster.ErrInvalid, "a %s can only be ended with an error", old.Kind)
	}

	b := s.Backups()
	op := editOperation(old)
	op.Status = cluster.OpDone
	op.Error = c.Error
	op.Failure = c.Failure
	op.Ended = c.At
	if c.Error != "" {
		op.Status = cluster.OpFailed
	}
	job := op.Backup
	job.ID = cmp.Or(c.ID, job.ID)
	job.Result = c.Result
	job.Notes = append(job.Notes, c.Notes...)
	if op.Kind == cluster.OpRestore {
		b.discardRestored(op)
	}
	s.unlock(op, func(*cluster.Container) {})
	if op.Kind == cluster.OpBackup && job.Target != "" {
		b.setStatus(op)
	}
	if op.Kind == cluster.OpVerify {
		b.setDamaged(op)
	}
	b.record(op)
	for _, item := range job.Items {
		if item.Status == cluster.OpRunning {
			if _, err := (EndBackup{Operation: item.Operation, Error: c.Error, At: c.At}).apply(s); err != nil {
				return nil, err
			}
		}
	}
	return s.operations[op.ID], nil
}

// setDamaged records the result of a verification in its target.
func (b Backups) setDamaged(op *cluster.Operation) {
	old := b.Target(op.Backup.Target)
	if old == nil {
		return
	}
	t := *old
	switch {
	case op.FailedWith(cluster.FailureDamaged):
		t.Damaged = op.Ended
	case op.Error == "" && op.Backup.ReadData:
		t.Damaged = time.Time{}
	}
	put(b.s, &b.s.backupTargets, t.Name, &t)
}

// setStatus records the result of a backup in its container.
func (b Backups) setStatus(op *cluster.Operation) {
	old := b.s.Container(op.Container)
	subject := cluster.BackupItem{Created: op.Backup.Created}
	if old == nil || !subject.IsOf(old, op.Started) {
		return
	}
	ct := *old
	ct.Backup.Failed = op.Ended
	ct.Backup.Error = op.Error
	if op.Error == "" {
		ct.Backup = cluster.BackupStatus{ID: op.Backup.ID, Target: op.Backup.Target, Time: op.Started}
	}
	b.s.putContainer(&ct)
}

// endTask is EndTask for a backup or a restore.
func (b Backups) endTask(old *cluster.Operation, end EndTask) (any, error) {
	switch {
	case end.Error != "":
		return EndBackup{Operation: old.ID, Error: end.Error, At: end.At}.apply(b.s)
	case old.Kind == cluster.OpBackup:
		b.s.unlock(old, func(*cluster.Container) {})
	case old.Status == cluster.OpRunning:
		op := editOperation(old)
		op.Status = cluster.OpCommitted
		op.Backup.Notes = append(op.Backup.Notes, end.Notes...)
		b.record(op)
	}
	return b.s.operations[old.ID], nil
}

// SkipBackupItem ends an item that cannot or need not start: with an error, or else successfully with a note. It fails
// with ErrStale if the item has started.
type SkipBackupItem struct {
	Operation string    `json:"operation"`
	Item      int       `json:"item"`
	Error     string    `json:"error,omitempty"`
	Note      string    `json:"note,omitempty"`
	At        time.Time `json:"at"`
}

func (c SkipBackupItem) apply(s *State) (any, error) {
	b := s.Backups()
	parent, err := b.waitingItem(c.Operation, c.Item)
	if err != nil {
		return nil, err
	}
	item := parent.Backup.Items[c.Item]
	item.Status = cluster.OpFailed
	item.Error = c.Error
	if c.Error == "" {
		item.Status = cluster.OpDone
		item.Notes = []string{c.Note}
	} else if ct := s.Container(item.Container); ct != nil && parent.Kind == cluster.OpBackupMany {
		job := cluster.BackupJob{Created: item.Created}
		b.setStatus(&cluster.Operation{Container: ct.ID, Backup: &job, Error: c.Error, Started: c.At, Ended: c.At})
		s.reported = append(s.reported, ct.NewEvent(cluster.TypeBackupFailed, "was not backed up", c.Error))
	}
	b.setItem(parent, c.Item, c.At, item)
	return nil, nil
}

// backupEvents describes the end of an operation on backups.
func backupEvents(op *cluster.Operation) []cluster.TimelineEvent {
	if !op.Final() {
		return nil
	}
	job := op.Backup
	e := cluster.TimelineEvent{
		Type: cluster.TypeBackupDone, Project: job.Project, Container: op.Container, Host: op.From, Operation: op.ID,
		Detail: op.Error,
	}
	_, e.Name = cluster.SplitName(job.Name, "")
	var done, failed string
	switch {
	case op.Kind == cluster.OpRestore:
		e.Type = cluster.TypeBackupRestored
		done = "was restored from backup " + cmp.Or(job.ID, "file")
		failed = "was not restored from backup " + cmp.Or(job.ID, "file")
	case op.Kind == cluster.OpRestoreCluster:
		e.Type = cluster.TypeBackupRestored
		done = "the cluster was restored from backup " + job.ID
		failed = "the cluster was not restored completely from backup " + job.ID
	case op.Kind == cluster.OpBackup && job.Target == "":
		done = "was exported to a file"
		failed = "was not exported to a file"
	case op.Kind == cluster.OpBackup && op.Container != 0:
		done = fmt.Sprintf("was backed up to %s as %s", job.Target, job.ID)
		failed = "was not backed up"
	case op.Kind == cluster.OpBackup:
		done = fmt.Sprintf("the cluster's state was backed up to %s as %s", job.Target,
			job.ID)
		failed = "the cluster's state was not backed up"
	case op.Kind == cluster.OpVerify:
		done = "backup target " + job.Target + " was verified"
		failed = "the verification of backup target " + job.Target + " failed"
	case op.Kind == cluster.OpPrune:
		done = fmt.Sprintf("backup target %s was pruned (backups deleted: %d)", job.Target,
			job.Result.Backups)
		failed = "the pruning of backup target " + job.Target + " failed"
	case job.Schedule != "" && op.Status != cluster.OpDone:
		failed = "a run of schedule " + job.Schedule + " failed"
	default: // each item has its own event
		return nil
	}

	e.Message = done
	if op.Status != cluster.OpDone {
		e.Type = cluster.TypeBackupFailed
		e.Message = failed
	}
	return []cluster.TimelineEvent{e}
}
