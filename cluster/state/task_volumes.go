package state

import (
	"fmt"
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// checkRestoredVolumes refuses a switch that would replace the files of a volume that is not the container's alone, or
// that could not restore a volume which the user has not skipped.
func (s *State) checkRestoredVolumes(ct *cluster.Container, t *cluster.Task) error {
	snap := ct.Snapshot(t.Snapshot)
	for _, name := range t.SkipVolumes {
		if !slices.ContainsFunc(snap.Volumes, func(m cluster.Mount) bool { return m.Volume == name }) {
			return cluster.Refuse(cluster.ErrInvalid,
				"snapshot %q of %s has no volume %q; 'vzcluster snapshot ls %s' lists its volumes", snap.Name, ct.Ref(),
				name, ct.Key())
		}
	}
	for _, m := range snap.RestoredVolumes(t) {
		var obstacle, remedy string
		switch v := s.VolumeBySource(m.Source); {
		case v == nil || v.Project != ct.Project:
			obstacle = "it was deleted"
			remedy = fmt.Sprintf("get its files with 'vzcluster clone %s --snapshot %s'", ct.Key(), snap.Name)
		case s.volumeUser(v, ct.ID, false) != nil:
			obstacle = s.volumeUser(v, ct.ID, false).Ref() + " uses it"
			remedy = "unbind it there"
		case !ct.MountsVolume(v, true):
			obstacle = ct.Ref() + " no longer mounts it for writing"
			remedy = fmt.Sprintf("mount it with 'vzcluster set %s --volume %s:%s'", ct.Key(), v.Name, m.Path)
		default:
			continue
		}
		return cluster.Refuse(cluster.ErrConflict,
			"cannot restore volume %s from snapshot %q: %s; %s, or switch without it with --skip-volume %[1]s",
			m.Volume, snap.Name, obstacle, remedy)
	}
	return nil
}

// restoreVolumeSizes gives the volumes that a switch restores the sizes of their images in the snapshot.
func (s *State) restoreVolumeSizes(ct *cluster.Container, t *cluster.Task) {
	for _, m := range ct.Snapshot(t.Snapshot).RestoredVolumes(t) {
		if old := s.VolumeBySource(m.Source); old != nil && old.Size != m.Size {
			v := *old
			v.Size = m.Size
			s.putVolume(&v)
		}
	}
}

// replacesVolume reports whether the task that locks a container is about to replace the image of a volume.
func (s *State) replacesVolume(ct *cluster.Container, v *cluster.Volume) bool {
	switch op := s.operations[ct.Operation]; {
	case op == nil:
	case op.Kind == cluster.OpSwitch:
		return slices.ContainsFunc(ct.Snapshot(op.Task.Snapshot).RestoredVolumes(op.Task),
			cluster.Mount{Source: v.Source}.SameSource)
	case op.Kind == cluster.OpMoveStorage:
		return slices.Contains(op.Volumes, v.Source)
	case op.Kind == cluster.OpClone:
		return slices.Contains(slices.Collect(maps.Values(op.Task.Copies)), v.Source)
	}
	return false
}

// addCopies creates a volume for each volume of the original, or of its snapshot, that a mount of the clone names by
// its Source. The clone mounts the new volumes instead. clone.Storage is the storage pool that the user has named.
func (s *State) addCopies(from, clone *cluster.Container, op *cluster.Operation) error {
	originals := from.ClonedVolumes(op.Task, clone.OwnVolumes)
	op.Task.Copies = nil
	wanted := clone.OwnVolumes
	clone.OwnVolumes = nil
	clone.Mounts = slices.Clone(clone.Mounts)
	for _, m := range originals {
		if !slices.ContainsFunc(clone.Mounts, m.SameSource) {
			continue
		}
		if op.Task.Copies == nil {
			op.Task.Copies = map[string]string{}
			if err := s.chooseID(clone); err != nil { // the default name of the clone has its CTID
				return err
			}
			if err := s.nameContainer(clone); err != nil {
				return err
			}
		}
		v := cluster.Volume{Project: clone.Project, Size: m.Size, Created: op.Started}
		v.Name = s.nameCopy(clone, m.Volume)
		v.Source = v.Name + "." + op.ID
		if original := s.VolumeBySource(m.Source); original != nil {
			v.MultiWriter = original.MultiWriter
			m.Storage = original.Storage
		}
		v.Storage = s.storageOfCopy(v.Project, clone.Storage, m.Storage)
		if _, err := (AddVolume{Volume: v}).apply(s); err != nil {
			return err
		}
		op.Task.Copies[m.Source] = v.Source
		if slices.Contains(wanted, m.Source) {
			clone.OwnVolumes = append(clone.OwnVolumes, v.Source)
		}
		for i, own := range clone.Mounts {
			if own.SameSource(m) {
				clone.Mounts[i].Volume = v.Name
				clone.Mounts[i].Source = v.Source
			}
		}
	}
	return nil
}

// nameCopy returns an unused name for a clone's copy of a volume: CLONE-VOLUME, with a number if that is taken.
func (s *State) nameCopy(clone *cluster.Container, volume string) string {
	base := clone.Name + "-" + volume
	name := base
	for n := 2; len(name) > cluster.MaxName || s.volumes[cluster.Qualify(clone.Project, name)] != nil; n++ {
		suffix := fmt.Sprint("-", n)
		name = base[:min(len(base), cluster.MaxName-len(suffix))] + suffix
	}
	return name
}

// dropCopies deletes the new volumes of a failed clone, and removes them from its mounts.
func (s *State) dropCopies(clone *cluster.Container, t *cluster.Task) {
	for _, source := range slices.Sorted(maps.Values(t.Copies)) {
		clone.Mounts = slices.DeleteFunc(slices.Clone(clone.Mounts), cluster.Mount{Source: source}.SameSource)
		if v := s.VolumeBySource(source); v != nil {
			s.addTombstone(s.VolumeStamp(v))
			drop(s, &s.volumes, v.Key())
		}
	}
}

// followMounts points the volumes of an adopted container's snapshots at the volumes that it mounts in place of its
// former ones.
func followMounts(ct *cluster.Container, former []cluster.Mount) {
	for i := range ct.Snapshots {
		volumes := slices.Clone(ct.Snapshots[i].Volumes)
		for j, v := range volumes {
			for _, m := range ct.Mounts {
				replaces := func(o cluster.Mount) bool { return o.Path == m.Path && o.SameSource(v) }
				if slices.ContainsFunc(former, replaces) {
					volumes[j].Volume = m.Volume
					volumes[j].Source = m.Source
				}
			}
		}
		ct.Snapshots[i].Volumes = volumes
	}
}
