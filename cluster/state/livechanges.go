package state

import (
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// LiveChangesLevel is the feature level of the commands in this file, of ReportContainer.StaysAwake, of
// SetDesired.UnlessSuspending and SetDesired.IfFailed, and of cluster.Migration.IfInactive.
const LiveChangesLevel cluster.Level = 3

// ReportPending replaces cluster.Status.Pending. It fails with ErrStale if Host or Generation is not the owner's.
type ReportPending struct {
	ID         int    `json:"id" since:"3"`
	Host       string `json:"host" since:"3"`
	Generation uint64 `json:"generation" since:"3"`
	Pending    string `json:"pending,omitempty" since:"3"`
}

// Since implements cluster.Leveled.
func (ReportPending) Since() cluster.Level { return LiveChangesLevel }

func (c ReportPending) apply(s *State) (any, error) {
	old, err := s.owned(c.ID, c.Host, c.Generation)
	if err != nil || old.Pending == c.Pending {
		return nil, err
	}
	ct := *old
	ct.Pending = c.Pending
	s.putContainer(&ct)
	return nil, nil
}

// BeginMount applies a change that adds mounts, and begins the task that gives them to the container's processes. It
// returns the *Container.
//
// A container's record names every mount that its processes may have, so that no volume gets a second writer. A mount
// is therefore recorded before its task of kind OpMount, and dropped only after one of kind OpUnmount.
type BeginMount struct {
	Set       SetContainer      `json:"set" since:"3"`
	Operation cluster.Operation `json:"operation" since:"3"` // its ID and its start
}

// Since implements cluster.Leveled.
func (BeginMount) Since() cluster.Level { return LiveChangesLevel }

func (c BeginMount) apply(s *State) (any, error) {
	if _, err := c.Set.apply(s); err != nil {
		return nil, err
	}
	ct := s.containers.get(c.Set.ID)
	op := cluster.Operation{
		ID: c.Operation.ID, Started: c.Operation.Started, Kind: cluster.OpMount, Task: &cluster.Task{},
		Container: ct.ID, From: ct.Host, Generation: ct.Generation,
	}
	for _, m := range c.Set.MountAdd {
		op.Task.Paths = append(op.Task.Paths, m.Path)
	}
	if _, err := (BeginTask{Operation: op}).apply(s); err != nil {
		return nil, err
	}
	return s.containers.get(ct.ID), nil
}

// NeedsMountTasks reports whether a change of the container's mounts must reach its processes.
func (s *State) NeedsMountTasks(c *cluster.Container) bool {
	mayRun := !isQuiescent(c) && !c.Waiting() && !c.AwaitsImport()
	return mayRun && s.MayUse(LiveChangesLevel)
}

// AfterUnmount returns the state that a successful task of kind OpUnmount would leave, for a dry run.
func (s *State) AfterUnmount(c *cluster.Container, paths []string) (*State, error) {
	op := cluster.Operation{
		ID: "dry-run", Kind: cluster.OpUnmount, Task: &cluster.Task{Paths: paths},
		Container: c.ID, From: c.Host, Generation: c.Generation,
	}
	begun, _, err := s.Apply(BeginTask{Operation: op})
	if err != nil {
		return nil, err
	}
	ended, _, err := begun.Apply(EndTask{Operation: op.ID})
	return ended, err
}

func checkUnmount(ct *cluster.Container, paths []string) error {
	for _, path := range paths {
		if !slices.ContainsFunc(ct.Mounts, func(m cluster.Mount) bool { return m.Path == path }) {
			return errNotMounted(ct, path)
		}
	}
	return checkNoSavedMemory(ct, "mounts")
}

func errNotMounted(ct *cluster.Container, path string) error {
	return cluster.Refuse(cluster.ErrInvalid,
		"%s has no directory mounted on %q; 'vzcluster show %s' lists its mounts, with symbolic links resolved",
		ct.Ref(), path, ct.Key())
}

// dropMounts removes the mounts that an ended task has taken from the processes, or has failed to give them.
func dropMounts(ct *cluster.Container, op *cluster.Operation) {
	removed := op.Kind == cluster.OpUnmount && op.Status == cluster.OpDone
	notAdded := op.Kind == cluster.OpMount && op.Status != cluster.OpDone
	if !removed && !notAdded {
		return
	}
	var kept []cluster.Mount
	for _, m := range ct.Mounts {
		if !slices.Contains(op.Task.Paths, m.Path) {
			kept = append(kept, m)
		}
	}
	ct.Mounts = kept
	ct.Preflight = nil
}
