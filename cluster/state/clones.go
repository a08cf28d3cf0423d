package state

import (
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// BeginClones creates clones of a snapshot on any hosts, all or none, and returns their []*Operation. Each operation
// locks only its clone, whose host fetches the disks. The snapshot cannot be deleted meanwhile.
type BeginClones struct {
	Source int `json:"source" since:"3"`
	// Snapshot may be empty only in a dry run, which then checks the current settings of Source.
	Snapshot string `json:"snapshot" since:"3"`
	// VolumesFrom is as in cluster.Task.
	VolumesFrom string `json:"volumes_from,omitempty" since:"3"`
	// Digest names a template that was made of the snapshot. The clones then begin with empty layers on top of it.
	Digest string            `json:"digest,omitempty" since:"3"`
	Clone  cluster.Container `json:"clone" since:"3"` // as in BeginTask, and with the project
	IP     string            `json:"ip,omitempty" since:"3"`
	Items  []NewClone        `json:"items" since:"3"`
	At     time.Time         `json:"at" since:"3"`
	// Memory continues the processes of the snapshot in the clones, which restart the services in Restart.
	Memory  bool     `json:"memory,omitempty" since:"3"`
	Restart []string `json:"restart,omitempty" since:"3"`
	// Parent is the operation of kind OpClones that they are the steps of. Its CloneJob gets the Notes.
	Parent string   `json:"parent,omitempty" since:"3"`
	Notes  []string `json:"notes,omitempty" since:"3"`
}

// NewClone is one clone of a BeginClones.
type NewClone struct {
	Operation string `json:"operation" since:"3"`
	Name      string `json:"name,omitempty" since:"3"`
	Host      string `json:"host" since:"3"`
	Why       string `json:"why,omitempty" since:"3"`
}

// Since implements cluster.Leveled.
func (BeginClones) Since() cluster.Level { return 3 }

func (c BeginClones) apply(s *State) (any, error) {
	from, err := s.mustContainer(c.Source)
	if err != nil {
		return nil, err
	}
	if err := checkHasFiles(from, cluster.OpClone); err != nil {
		return nil, err
	}
	if c.Memory {
		if err := c.checkMemory(from); err != nil {
			return nil, err
		}
	}
	var all []*cluster.Operation
	for _, item := range c.Items {
		task := &cluster.Task{
			Snapshot: c.Snapshot, Source: from.ID, Digest: c.Digest, Memory: c.Memory, Restart: c.Restart,
			VolumesFrom: c.VolumesFrom,
		}
		op := &cluster.Operation{ID: item.Operation, Kind: cluster.OpClone, From: item.Host, Task: task, Started: c.At}
		if err := s.checkNewOperation(op, cluster.OpClone); err != nil {
			return nil, err
		}
		if err := s.checkTask(from, op.Kind, task); err != nil {
			return nil, err
		}
		as := c.Clone
		as.Name = item.Name
		as.Host = item.Host
		as.Placement = item.Why
		if err := s.beginClone(from, op, as, c.IP); err != nil {
			return nil, err
		}
		op.Parent = c.Parent
		op.Container = task.Clone
		op.Generation = s.containers.get(task.Clone).Generation
		s.putOperation(op)
		all = append(all, op)
	}
	if c.Parent == "" {
		return all, nil
	}
	return all, s.recordSteps(c, all)
}

func (c BeginClones) checkMemory(from *cluster.Container) error {
	snap := from.Snapshot(c.Snapshot)
	switch {
	case c.Clone.Project != from.Project:
		return cluster.Refuse(cluster.ErrInvalid,
			"memory is never cloned into another project, because it holds secrets; omit --memory")
	case c.Digest != "" || c.Clone.Desired != cluster.WantRunning:
		return cluster.Refuse(cluster.ErrInvalid, "a clone with memory runs, and has the template of its original")
	case snap != nil && !snap.Memory:
		return cluster.Refuse(cluster.ErrInvalid, "snapshot %q of %s has no memory; take one with --memory",
			snap.Name, from.Ref())
	}
	return nil
}

// ShapeOfClone returns a clone with the disks and storage pools that BeginClones would give it, for the scheduler. It
// also returns the host that has the volumes which the clone shares with its original, if there are any.
func (s *State) ShapeOfClone(
	from *cluster.Container, snapshot string, as cluster.Container,
) (*cluster.Container, string) {
	shape := &as
	copied := from.ClonedVolumes(&cluster.Task{Snapshot: snapshot}, as.OwnVolumes)
	if snap := from.Snapshot(snapshot); snap != nil {
		shape = as.AtSnapshot(snap)
	}
	sharing := cluster.Container{Project: as.Project}
	shape.Mounts = nil
	for _, m := range as.Mounts {
		if slices.ContainsFunc(copied, m.SameSource) {
			m.Storage = cluster.StoredStorage(s.storageOfCopy(as.Project, as.Storage, m.Storage))
		} else {
			sharing.Mounts = append(sharing.Mounts, m)
		}
		shape.Mounts = append(shape.Mounts, m)
	}
	shape.Storage = cluster.StoredStorage(s.storageOfCopy(as.Project, as.Storage, from.Storage))
	return shape, s.VolumesAt(&sharing)
}
