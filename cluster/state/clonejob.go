package state

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// CloneJob has what a leader needs to continue an operation of kind OpClones, and then its result. It is not part of
// the operation's record, because the settings of the clones hold secrets.
type CloneJob struct {
	Operation string            `json:"operation" since:"3"`
	Clone     cluster.Container `json:"clone" since:"3"` // as in BeginClones
	IP        string            `json:"ip,omitempty" since:"3"`
	Count     int               `json:"count" since:"3"`
	Host      string            `json:"host,omitempty" since:"3"` // of all clones; empty: the scheduler chooses
	// TakesSnapshot says that the job begins with a temporary snapshot. TriesTemplate says that it makes a template of
	// the snapshot, if it can.
	TakesSnapshot bool `json:"takes_snapshot,omitempty" since:"3"`
	TriesTemplate bool `json:"tries_template,omitempty" since:"3"`

	Steps []string `json:"steps,omitempty" since:"3"` // the IDs of the operations of kind OpClone, once they have begun
	Made  []int    `json:"made,omitempty" since:"3"`  // the CTIDs of their clones
	Notes []string `json:"notes,omitempty" since:"3"` // for the user

	// Code and Hint complete the Error of an operation that has failed, as in the errors of the API.
	Code string `json:"code,omitempty" since:"3"`
	Hint string `json:"hint,omitempty" since:"3"`
}

// CloneJob returns the job of an operation of kind OpClones, or nil. It is forgotten with its operation.
func (s *State) CloneJob(operation string) *CloneJob { return s.cloneJobs[operation] }

// CloneJobsInProgress returns the operations of kind OpClones that have not ended, in no particular order.
func (s *State) CloneJobsInProgress() (ops []*cluster.Operation) {
	for id := range s.cloneJobs {
		if op := s.operations[id]; !op.Final() {
			ops = append(ops, op)
		}
	}
	return ops
}

// maxCloneJobs bounds the jobs in progress in one project.
const maxCloneJobs = 64

// BeginCloneJob begins an operation of kind OpClones on the original, and returns the *Operation. It does not wait for
// other operations; its steps do.
type BeginCloneJob struct {
	Operation cluster.Operation `json:"operation" since:"3"`
	Job       CloneJob          `json:"job" since:"3"`
}

// Since implements cluster.Leveled.
func (BeginCloneJob) Since() cluster.Level { return 3 }

func (c BeginCloneJob) apply(s *State) (any, error) {
	op := c.Operation
	if op.Task == nil || op.Task.Snapshot == "" {
		return nil, cluster.Refuse(cluster.ErrInvalid, "clones need the name of a snapshot")
	}
	if err := s.checkNewOperation(&op, cluster.OpClones); err != nil {
		return nil, err
	}
	source, err := s.owned(op.Container, op.From, op.Generation)
	if err != nil {
		return nil, err
	}
	if err := checkHasFiles(source, cluster.OpClone); err != nil {
		return nil, err
	}
	if s.countCloneJobs(c.Job.Clone.Project) >= maxCloneJobs {
		return nil, cluster.Refuse(cluster.ErrConflict,
			"%d requests for clones are in progress in the project; try again when some have finished", maxCloneJobs)
	}
	op.From = "" // the leader runs it, and a migration that has begun earlier may still move the original
	job := c.Job
	job.Operation = op.ID
	put(s, &s.cloneJobs, op.ID, &job)
	s.putOperation(&op)
	return &op, nil
}

func (s *State) countCloneJobs(project string) (count int) {
	for _, op := range s.CloneJobsInProgress() {
		if s.cloneJobs[op.ID].Clone.Project == project {
			count++
		}
	}
	return count
}

// recordSteps adds the operations of a BeginClones to its job. It fails with ErrStale if the job has ended or has them.
func (s *State) recordSteps(c BeginClones, steps []*cluster.Operation) error {
	old := s.cloneJobs[c.Parent]
	if old == nil || s.operations[c.Parent].Final() || len(old.Steps) > 0 {
		return cluster.Refuse(cluster.ErrStale, "operation %s no longer waits for its clones", c.Parent)
	}
	job := *old
	job.Notes = c.Notes
	job.Steps = nil
	job.Made = nil
	for _, step := range steps {
		job.Steps = append(job.Steps, step.ID)
		job.Made = append(job.Made, step.Container)
	}
	put(s, &s.cloneJobs, job.Operation, &job)
	return nil
}

// EndCloneJob ends an operation of kind OpClones, and returns the *Operation. It is idempotent. The clones that do not
// have their disks yet are destroyed.
type EndCloneJob struct {
	Operation string    `json:"operation" since:"3"`
	Error     string    `json:"error,omitempty" since:"3"`
	Code      string    `json:"code,omitempty" since:"3"` // as in CloneJob
	Hint      string    `json:"hint,omitempty" since:"3"`
	At        time.Time `json:"at" since:"3"`
}

// Since implements cluster.Leveled.
func (EndCloneJob) Since() cluster.Level { return 3 }

func (c EndCloneJob) apply(s *State) (any, error) {
	old, err := s.mustOperation(c.Operation, cluster.OpClones)
	if err != nil || old.Final() {
		return old, err
	}
	job := *s.cloneJobs[old.ID]
	for _, id := range job.Steps {
		if s.operations[id].Final() {
			continue
		}
		if c.Error == "" {
			return nil, cluster.Refuse(cluster.ErrConflict, "the clone in operation %s is not complete", id)
		}
		if _, err := (EndTask{Operation: id, Error: c.Error, At: c.At}).apply(s); err != nil {
			return nil, err
		}
	}
	job.Code = c.Code
	job.Hint = c.Hint
	put(s, &s.cloneJobs, old.ID, &job)

	op := *old
	op.Status = cluster.OpDone
	op.Error = c.Error
	op.Ended = c.At
	if c.Error != "" {
		op.Status = cluster.OpFailed
	}
	s.putOperation(&op)
	return &op, nil
}
