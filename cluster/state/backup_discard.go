package state

import (
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// A restore in place keeps the original until the data is complete, so a project holds both for a while. If its quotas
// do not allow that, they are checked as they will be once the original and its replaced volumes are deleted.

// planDiscard makes a restore delete its original, and returns a scratch state in which that has happened.
func (r restorer) planDiscard(original *cluster.Container) (*State, error) {
	job := r.op.Backup
	job.Restore.Discard = true
	for _, name := range slices.Sorted(maps.Keys(job.Volumes)) {
		v := r.s.volumes[cluster.Qualify(job.Project, name)]
		if v != nil && v.Managed() && r.s.isOnlyUser(original.ID, v) {
			job.Restore.DiscardVolumes = append(job.Restore.DiscardVolumes, v.Source)
		}
	}
	r.note("the quota of project %s is too small for both, so the disks that the restore replaces are not kept",
		job.Project)

	scratch := *r.s
	if err := (restorer{&scratch, editOperation(r.op)}).swap(original, r.op.Started); err != nil {
		return nil, err
	}
	if replaced := scratch.Container(original.ID); replaced != nil {
		scratch.remove(replaced)
	}
	return &scratch, nil
}

// isOnlyUser reports whether a container mounts a volume, and no other does, not even in the trash.
func (s *State) isOnlyUser(id int, v *cluster.Volume) bool {
	var users []int
	for ct := range s.With(HasMounts) {
		if ct.MountsVolume(v, false) {
			users = append(users, ct.ID)
		}
	}
	return slices.Equal(users, []int{id})
}

// checkDiscardedVolumes returns ErrConflict if a volume that a restore counts on deleting would stay.
func (s *State) checkDiscardedVolumes(p *cluster.RestorePlan) error {
	for _, source := range p.DiscardVolumes {
		if v := s.VolumeBySource(source); v != nil && !s.isOnlyUser(p.Original, v) {
			return cluster.Refuse(cluster.ErrConflict, "the containers of volume %s have changed during the restore, "+
				"and the quota is too small to keep it; repeat the restore", v.Name)
		}
	}
	return nil
}
