package state

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// Volumes returns all volumes, sorted by project and name.
func (s *State) Volumes() []*cluster.Volume {
	return slices.SortedFunc(maps.Values(s.volumes), func(a, b *cluster.Volume) int {
		return cmp.Or(cmp.Compare(a.Project, b.Project), cmp.Compare(a.Name, b.Name))
	})
}

// Volume returns the volume with a qualified name, or nil.
func (s *State) Volume(key string) *cluster.Volume { return s.volumes[key] }

// VolumeOf returns the volume that a container's mount names, or nil. It is always one of the container's project.
func (s *State) VolumeOf(ct *cluster.Container, m cluster.Mount) *cluster.Volume {
	if v := s.volumes[cluster.Qualify(cluster.SplitName(m.Volume, ct.Project))]; v != nil && v.Project == ct.Project {
		return v
	}
	return nil
}

func (s *State) putVolume(v *cluster.Volume) {
	put(s, &s.volumes, v.Key(), v)
	s.written(v.Project)
}

// VolumeBySource returns the managed volume with this source, or nil.
func (s *State) VolumeBySource(source string) *cluster.Volume {
	for _, v := range s.volumes {
		if v.Source == source && v.Managed() {
			return v
		}
	}
	return nil
}

// volumeSettings returns the volume without the fields that the state maintains.
func volumeSettings(v *cluster.Volume) cluster.Volume {
	return cluster.Volume{
		Name: v.Name, Project: v.Project, Source: v.Source, Host: v.Host, MultiWriter: v.MultiWriter, Size: v.Size,
		Created: v.Created, Storage: cluster.StoredStorage(v.Storage),
	}
}

// AddVolume registers a volume and returns the *Volume. It is idempotent.
type AddVolume struct {
	Volume cluster.Volume `json:"volume"`
}

func (c AddVolume) apply(s *State) (any, error) {
	v := volumeSettings(&c.Volume)
	if err := cluster.CheckName("volume", v.Name); err != nil {
		return nil, err
	}
	namedAfterVolume := strings.HasPrefix(v.Source, v.Name+".") && !strings.Contains(v.Source, "/")
	if v.Managed() && !namedAfterVolume {
		return nil, cluster.Refuse(cluster.ErrInvalid,
			"invalid volume directory %q; "+
				"use an absolute path such as /srv/data, or omit it to let the cluster manage the data", v.Source)
	}
	if err := (cluster.Mount{Volume: v.Name, Source: v.Source, Path: "/mnt"}).Check(); err != nil {
		return nil, err
	}
	sizedDirectory := v.Size > 0 && !v.Managed()
	if v.Size < 0 || sizedDirectory {
		return nil, cluster.Refuse(cluster.ErrInvalid,
			"cannot set a size for %s: the size must be positive, and only a volume without a directory has one",
			v.Source)
	}
	if v.Managed() {
		if err := s.CheckStorage(v.Project, v.Storage); err != nil {
			return nil, err
		}
	} else if c.Volume.Storage != "" {
		return nil, cluster.Refuse(cluster.ErrInvalid,
			"cannot put the directory %s into a storage pool; omit either the directory or --storage", v.Source)
	}
	if v.Host != "" {
		if _, err := s.mustHost(v.Host); err != nil {
			return nil, err
		}
		if err := s.CheckRunsContainers(v.Host); err != nil {
			return nil, err
		}
	}
	for _, o := range s.Volumes() {
		hostsOverlap := o.Host == v.Host || o.Host == "" || v.Host == ""
		switch {
		case volumeSettings(o) == v:
			return o, nil
		case o.Key() == v.Key():
			return nil, cluster.Refuse(cluster.ErrConflict, "volume %q already exists; choose another name", v.Name)
		case o.Source == v.Source && hostsOverlap:
			return nil, cluster.Refuse(cluster.ErrConflict, "%s is already volume %s; use that volume", v.Source,
				o.Key())
		}
	}
	if v.Managed() {
		v.Device = s.freeVolumeDevice()
	}
	s.putVolume(&v)
	return &v, nil
}

func (s *State) freeVolumeDevice() int {
	used := map[int]bool{}
	for _, v := range s.volumes {
		used[v.Device] = true
	}
	device := 1
	for used[device] {
		device++
	}
	return device
}

// ResizeVolume sets the size in bytes of a managed volume, updates the reservations of its containers, and returns the
// *Volume. It fails with ErrNoFit if the host lacks capacity, and with ErrLocked if a container is locked.
type ResizeVolume struct {
	Name string `json:"name"`
	Size int64  `json:"size"`
}

func (c ResizeVolume) apply(s *State) (any, error) {
	if s.volumes[c.Name] == nil {
		return nil, errNoVolume(c.Name)
	}
	v := *s.volumes[c.Name]
	shrinks := c.Size > 0 && c.Size < v.Size
	if shrinks && v.Host != "" && s.CountsDisks(v.Project) { // its data may keep the old size
		return nil, cluster.Refuse(cluster.ErrQuota,
			"cannot shrink volume %s, because its project has a disk quota; copy its files to a smaller volume instead",
			v.Name)
	}
	v.Size = c.Size
	if !v.Managed() || v.Size < 0 {
		return nil, cluster.Refuse(cluster.ErrInvalid,
			"volume %s cannot have the size %d: only a volume without a directory has a size", v.Name, v.Size)
	}
	s.putVolume(&v)
	for _, old := range s.list() {
		// A container in the trash gets the size when it is restored.
		if old.InTrash() || !old.MountsVolume(&v, false) {
			continue
		}
		ct := *old
		if err := s.checkUnlocked(old); err != nil {
			return nil, err
		}
		if err := s.checkChange(old, &ct); err != nil {
			return nil, err
		}
		if err := s.checkStandbyChange(old, &ct); err != nil {
			return nil, err
		}

		s.putContainer(&ct)
	}
	return &v, nil
}

// DropVolume removes a volume. It fails with ErrConflict while containers mount it. Hosts delete the data of a managed
// volume unless it was lost. Files in a user's directory stay.
type DropVolume struct {
	Name string `json:"name"`
}

func (c DropVolume) apply(s *State) (any, error) {
	v := s.volumes[c.Name]
	if v == nil {
		return nil, errNoVolume(c.Name)
	}
	if err := checkNoStaleWriter(v); err != nil { // otherwise it could be added and written under another name
		return nil, err
	}
	for ct := range s.With(HasMounts) {
		if ct.MountsVolume(v, false) {
			return nil, cluster.Refuse(cluster.ErrConflict,
				"%s has volume %s mounted; destroy it first, also in the trash", ct.Ref(), c.Name)
		}
	}
	if v.Managed() && v.LostWith == "" { // lost data that turns up again becomes an orphan
		s.addTombstone(s.VolumeStamp(v))
	}
	drop(s, &s.volumes, c.Name)
	return nil, nil
}

// dropOwnVolumes deletes the volumes that end with a container, which is gone.
func (s *State) dropOwnVolumes(ct *cluster.Container) {
	for _, source := range ct.OwnVolumes {
		if v := s.VolumeBySource(source); v != nil && ct.Drops(v) {
			_, _ = DropVolume{Name: v.Key()}.apply(s) // it stays if another container mounts it
		}
	}
}

// markStaleWriter blocks the shared volumes that a container on a removed host may still write to, and returns them.
// Volumes local to that host are unreachable anyway.
func (s *State) markStaleWriter(ct *cluster.Container, host *cluster.Host) (kept []*cluster.Volume) {
	if isQuiescent(ct) {
		return nil
	}
	for _, m := range ct.Mounts {
		v := s.VolumeOf(ct, m)
		if v == nil || v.Host != "" {
			continue
		}
		soleWriter := !v.MultiWriter && !m.ReadOnly
		if !soleWriter || v.StaleWriter != (cluster.StaleWriter{}) {
			continue
		}

		now := *v
		now.StaleWriter = cluster.StaleWriter{Container: ct.Ref(), Host: host.Name, Key: host.Key}
		s.putVolume(&now)
		kept = append(kept, &now)
	}
	return kept
}

// ReleaseVolumes records that a removed host's containers have stopped, so that others may write to their volumes.
type ReleaseVolumes struct {
	Name string `json:"name,omitempty"` // one volume; ErrNotFound if it does not exist
	Key  string `json:"key,omitempty"`  // or all volumes blocked by the host with this key
}

func (c ReleaseVolumes) apply(s *State) (any, error) {
	if c.Name != "" && s.volumes[c.Name] == nil {
		return nil, errNoVolume(c.Name)
	}
	for _, v := range s.Volumes() {
		if v.StaleWriter == (cluster.StaleWriter{}) {
			continue
		}
		blockedByHost := c.Key != "" && v.StaleWriter.Key == c.Key
		if v.Key() == c.Name || blockedByHost {
			now := *v
			now.StaleWriter = cluster.StaleWriter{}
			s.putVolume(&now)
		}
	}
	return nil, nil
}

// checkNoStaleWriter fails if a removed container may still write to the volume.
func checkNoStaleWriter(v *cluster.Volume) error {
	if v.StaleWriter == (cluster.StaleWriter{}) {
		return nil
	}
	return cluster.Refuse(cluster.ErrConflict,
		"%s may still write to volume %s on host %s, which was removed; "+
			"make sure that the host is off, then run 'vzcluster volume release %s'",
		v.StaleWriter.Container, v.Name, v.StaleWriter.Host, v.Key())
}

func errNoVolume(name string) error {
	return cluster.Refuse(cluster.ErrNotFound, "volume %q not found; 'vzcluster volume ls' shows the volumes", name)
}

// LostVolume returns ErrConflict if a container mounts a volume whose data was lost with its host.
func (s *State) LostVolume(ct *cluster.Container) error {
	for _, m := range ct.Mounts {
		v := s.VolumeOf(ct, m)
		if v != nil && v.LostWith != "" && s.IsShared(v.Storage) {
			return cluster.Refuse(cluster.ErrConflict,
				"the host %s of volume %s was removed; recover it with 'vzcluster orphan adopt %[2]s'",
				v.LostWith, v.Name)
		}
		if v != nil && v.LostWith != "" {
			return cluster.Refuse(cluster.ErrConflict,
				"the data of volume %s was lost with host %s; if that host joins again, "+
					"'vzcluster orphan adopt %s' recovers it; "+
					"to start with an empty volume, remove this one and create it again",
				v.Name, v.LostWith, v.Name)
		}
	}
	return nil
}

// MountVolumes validates a container's volume mounts and fills in their details. It pins the container to the host of a
// host-local volume, or of a managed volume that other containers also mount.
func (s *State) MountVolumes(ct *cluster.Container) error {
	if err := s.LostVolume(ct); err != nil {
		return err
	}
	ct.Mounts = slices.Clone(ct.Mounts)
	for i := range ct.Mounts {
		m := &ct.Mounts[i]
		m.Storage = ""
		if m.Volume == "" {
			continue
		}
		v := s.VolumeOf(ct, *m)
		if v == nil {
			_, name := cluster.SplitName(m.Volume, ct.Project)
			return cluster.Refuse(cluster.ErrNotFound,
				"volume %q not found; create it with 'vzcluster volume create %s', or see 'vzcluster volume ls'",
				m.Volume, cluster.Qualify(ct.Project, name))
		}
		m.Volume = v.Name
		m.Source = v.Source
		m.Shared = v.Host == "" && !v.Managed()
		m.Size = v.Size
		m.Device = v.Device
		m.Storage = v.Storage
		if err := s.pinToVolume(v, ct); err != nil {
			return err
		}
		if m.ReadOnly || v.MultiWriter {
			continue
		}
		if err := checkNoStaleWriter(v); err != nil {
			return err
		}
		if o := s.volumeUser(v, ct.ID, true); o != nil && o.InTrash() {
			return cluster.Refuse(cluster.ErrConflict,
				"%s is in the trash, but has not stopped yet and may write to volume %s; try again when it has stopped",
				o.Ref(), v.Name)
		} else if o != nil {
			return cluster.Refuse(cluster.ErrConflict,
				"%s writes to volume %s, which allows only one writer; destroy it, or mount the volume read-only (:ro)",
				o.Ref(), v.Name)
		}
	}
	return nil
}

// pinToVolume pins a container to a volume's host if necessary, and fails if the container is elsewhere.
func (s *State) pinToVolume(v *cluster.Volume, ct *cluster.Container) error {
	if v.Host == "" && !v.Managed() {
		return nil
	}
	stays := v.Host
	if v.Managed() {
		o := s.volumeUser(v, ct.ID, false)
		switch {
		case o == nil:
			stays = ""
		case o.InTrash() && s.takesAlong(o, v):
			return cluster.Refuse(cluster.ErrConflict,
				"volume %s is being moved or deleted with %s; see 'vzcluster volume ls' afterwards", v.Name, o.Ref())
		case s.replacesVolume(o, v):
			return s.checkUnlocked(o)
		case !o.InTrash() && !o.Waiting() && ct.InTrash() && o.Host != ct.Host:
			at := o.Mounts[slices.IndexFunc(o.Mounts, func(m cluster.Mount) bool { return m.Volume == v.Name })]
			return cluster.Refuse(cluster.ErrConflict,
				"%s now has volume %s on another host; detach it with 'vzcluster set %s --unbind %s'",
				o.Ref(), v.Name, o.Key(), at.Path)
		case o.HighlyAvailable() && !o.InTrash():
			return cluster.Refuse(cluster.ErrConflict,
				"volume %s fails over with %s, so no other container can mount it; "+
					"use another volume, or run 'vzcluster set %s --ha=false'", v.Name, o.Ref(), o.Key())
		case o.Rules.Pinned == "":
			return cluster.Refuse(cluster.ErrConflict,
				"volume %s migrates with %s; to share the volume, pin that container with 'vzcluster set %s --pin %s'",
				v.Name, o.Ref(), o.Key(), cmp.Or(o.Host, "HOST"))
		default:
			stays = o.Rules.Pinned
		}
	}
	if ct.Rules.Pinned == "" {
		ct.Rules.Pinned = stays
	}
	at := cmp.Or(ct.Host, ct.Rules.Pinned)
	if is := cmp.Or(v.Host, stays); is != "" && at != "" && at != is {
		err := cluster.Refuse(cluster.ErrConflict, "volume %s is on host %s, but the container is assigned to %s",
			v.Name, is, at)
		if isUnused := v.Managed() && stays == ""; isUnused {
			return misplacedVolume{err, v, at}
		}
		return err
	}
	return nil
}

// volumeUser returns a container other than except that mounts a volume (for writing, if writes is set). It prefers
// containers outside the trash. A trashed container counts until its host reports it stopped, while it is suspended
// (its memory depends on the files), and while the volume migrates or is deleted with it.
func (s *State) volumeUser(volume *cluster.Volume, except int, writes bool) (trashed *cluster.Container) {
	for ct := range s.With(HasMounts) {
		switch {
		case ct.ID == except || !ct.MountsVolume(volume, writes):
		case !ct.InTrash():
			return ct
		case !isQuiescent(ct) || s.takesAlong(ct, volume):
			trashed = ct
		}
	}
	return trashed
}

// isQuiescent reports whether the container is not running, not requested to run, and not suspended.
func isQuiescent(c *cluster.Container) bool {
	down := c.State == cluster.Stopped || c.State == cluster.Pending
	return down && c.Desired != cluster.WantRunning
}

// takesAlong reports whether a volume is currently migrating with a container, or is being deleted with it.
func (s *State) takesAlong(ct *cluster.Container, volume *cluster.Volume) bool {
	if ct.Desired == cluster.WantDestroyed && ct.Drops(volume) {
		return true
	}
	op := s.operations[ct.Operation]
	return op != nil && slices.Contains(op.Volumes, volume.Source)
}

// VolumesAt returns the host that has a new container's managed volumes, or "" if any host will do.
func (s *State) VolumesAt(ct *cluster.Container) string {
	for _, m := range ct.Mounts {
		if v := s.VolumeOf(ct, m); v != nil && v.Managed() && v.Host != "" {
			return v.Host
		}
	}
	return ""
}

// assignVolumes assigns managed volumes without a host to their container's host.
func (s *State) assignVolumes(ct *cluster.Container) {
	for _, m := range ct.Mounts {
		if v := s.VolumeOf(ct, m); v != nil && v.Managed() && v.Host == "" {
			s.moveVolume(v, ct.Host)
		}
	}
}

// loseVolumes marks the volumes whose data is on a host as lost. A volume that never had data stays usable under a new
// source. Waiting and trashed containers pick that up when they mount it.
func (s *State) loseVolumes(host string) {
	for _, v := range s.Volumes() {
		if v.Managed() && v.Host == host {
			now := *v
			now.Host = ""
			if v.HasData {
				now.LostWith = host
			} else {
				now.Source += "+"
			}
			s.putVolume(&now)
		}
	}
}

func (s *State) moveVolume(v *cluster.Volume, to string) {
	now := *v
	now.Host = to
	s.putVolume(&now)
}

// MigratingVolumes returns the sources of the volumes that migrate with a container: those that no other container
// outside the trash mounts. A trashed container had stopped before a later one got the volume, so it does not count.
func (s *State) MigratingVolumes(ct *cluster.Container) (out []string) {
	for _, m := range ct.Mounts {
		v := s.VolumeOf(ct, m)
		storedOnHost := v != nil && v.Managed() && v.Host == ct.Host
		if !storedOnHost || slices.Contains(out, v.Source) {
			continue
		}
		other := s.volumeUser(v, ct.ID, false)
		onlyLiveUser := other != nil && other.InTrash() && !ct.InTrash()
		if other == nil || onlyLiveUser {
			out = append(out, v.Source)
		}
	}
	return out
}

// CheckNoUnusedVolumes fails if a host has a managed volume that none of its containers would take along.
func (s *State) CheckNoUnusedVolumes(host string) error {
	for _, v := range s.Volumes() {
		mounts := func(ct *cluster.Container) bool { return ct.MountsVolume(v, false) }
		if v.Managed() && v.Host == host && !slices.ContainsFunc(s.On(host), mounts) {
			return cluster.Refuse(cluster.ErrConflict,
				"host %q still has volume %s, which no container there mounts; delete it with 'vzcluster volume rm "+
					"%s', or mount it in a container and migrate that", host, v.Key(), v.Key())
		}
	}
	return nil
}

// StrayVolumes returns the sources that a host does not need: it does not own the volume, and no migration from or to
// it includes the volume.
func (s *State) StrayVolumes(host string, sources []string) []string {
	if len(sources) == 0 {
		return sources
	}
	assigned := map[string]bool{}
	for _, v := range s.volumes {
		if v.Host == host {
			assigned[v.Source] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(sources), func(source string) bool {
		if assigned[source] {
			return true
		}
		for _, op := range s.operations {
			if !op.Final() && involves(op, host) && slices.Contains(op.Volumes, source) {
				return true
			}
		}
		return false
	})
}
