package cluster

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"
	"time"
)

// Volume is a named directory that outlives its containers. By default, one container at a time may write to it.
type Volume struct {
	Name    string `json:"name"`
	Project string `json:"project,omitempty"` // empty: the default project
	// Source is an absolute path on one host or on all. For a managed volume it is instead a unique name without a
	// slash: the hosts store the data, and it migrates with its container.
	Source      string `json:"source"`
	Host        string `json:"host,omitempty"` // empty: shared storage, or a managed volume without data yet
	MultiWriter bool   `json:"many,omitempty"` // allow several writers
	// Size limits a managed volume, in bytes; 0 means no limit. The writing container reserves it on its host.
	Size        int64       `json:"size,omitempty"`
	StaleWriter StaleWriter `json:"kept,omitzero"` // a removed container that may still write to it

	// The remaining fields apply only to managed volumes.
	Device      int       `json:"device,omitempty"` // unique, from 1 up; it selects the device number of the files
	Created     time.Time `json:"created,omitzero"`
	Generation  uint64    `json:"generation,omitempty"`   // incremented by every migration
	HasData     bool      `json:"has_data,omitempty"`     // its data was created, so missing data is an error
	LostWith    string    `json:"lost_with,omitempty"`    // the removed host that had its data
	AdoptedFrom string    `json:"adopted_from,omitempty"` // ID of the orphan that it was adopted from
}

// StaleWriter is a container that was removed with its host but may still be running there.
type StaleWriter struct {
	Container string `json:"container,omitempty"` // as returned by Container.Ref
	Host      string `json:"host,omitempty"`
	Key       string `json:"key,omitempty"` // of the host, because the name may be reused
}

// Managed reports whether the hosts store the volume's data and migrate it with its container.
func (v *Volume) Managed() bool { return !path.IsAbs(v.Source) }

// Volumes returns all volumes, sorted by project and name.
func (s *State) Volumes() []*Volume {
	return slices.SortedFunc(maps.Values(s.volumes), func(a, b *Volume) int { return cmp.Or(cmp.Compare(a.Project, b.Project), cmp.Compare(a.Name, b.Name)) })
}

// Volume returns the volume with a qualified name, or nil.
func (s *State) Volume(key string) *Volume { return s.volumes[key] }

// VolumeOf returns the volume that a container's mount names, or nil. It is always one of the container's project.
func (s *State) VolumeOf(ct *Container, m Mount) *Volume {
	if v := s.volumes[Qualify(SplitName(m.Volume, ct.Project))]; v != nil && v.Project == ct.Project {
		return v
	}
	return nil
}

// mounts reports whether the container mounts a volume (for writing, if writes is set).
func (c *Container) mounts(v *Volume, writes bool) bool {
	return c.Project == v.Project && slices.ContainsFunc(c.Mounts, func(m Mount) bool { return m.Volume == v.Name && !(writes && m.ReadOnly) })
}

func (s *State) putVolume(v *Volume) {
	put(s, &s.volumes, v.Key(), v)
	s.written(v.Project)
}

// VolumeBySource returns the managed volume with this source, or nil.
func (s *State) VolumeBySource(source string) *Volume {
	for _, v := range s.volumes {
		if v.Source == source && v.Managed() {
			return v
		}
	}
	return nil
}

// settings returns the volume without the fields that the state maintains.
func (v *Volume) settings() Volume {
	return Volume{Name: v.Name, Project: v.Project, Source: v.Source, Host: v.Host, MultiWriter: v.MultiWriter, Size: v.Size, Created: v.Created}
}

func (c AddVolume) apply(s *State) (any, error) {
	v := c.Volume.settings()
	if err := CheckName("volume", v.Name); err != nil {
		return nil, err
	}
	if v.Managed() && (!strings.HasPrefix(v.Source, v.Name+".") || strings.Contains(v.Source, "/")) {
		return nil, Refuse(ErrInvalid, "invalid volume directory %q; use an absolute path such as /srv/data, or omit it to let the cluster manage the data", v.Source)
	}
	if err := (Mount{Volume: v.Name, Source: v.Source, Path: "/mnt"}).Check(); err != nil {
		return nil, err
	}
	if v.Size < 0 || v.Size > 0 && !v.Managed() {
		return nil, Refuse(ErrInvalid, "cannot set a size for %s: the size must be positive, and only a volume without a directory has one", v.Source)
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
		switch {
		case o.settings() == v:
			return o, nil
		case o.Key() == v.Key():
			return nil, Refuse(ErrConflict, "volume %q already exists; choose another name", v.Name)
		case o.Source == v.Source && (o.Host == v.Host || o.Host == "" || v.Host == ""):
			return nil, Refuse(ErrConflict, "%s is already volume %s; use that volume", v.Source, o.Key())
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

func (c ResizeVolume) apply(s *State) (any, error) {
	if s.volumes[c.Name] == nil {
		return nil, errNoVolume(c.Name)
	}
	v := *s.volumes[c.Name]
	if c.Size > 0 && c.Size < v.Size && v.Host != "" && s.HasDiskQuota(v.Project) { // its data may keep the old size
		return nil, Refuse(ErrQuota, "cannot shrink volume %s, because its project has a disk quota; copy its files to a smaller volume instead", v.Name)
	}
	if v.Size = c.Size; !v.Managed() || v.Size < 0 {
		return nil, Refuse(ErrInvalid, "volume %s cannot have the size %d: only a volume without a directory has a size", v.Name, v.Size)
	}
	s.putVolume(&v)
	for _, old := range s.list() {
		// A container in the trash gets the size when it is restored.
		if old.InTrash() || !old.mounts(&v, false) {
			continue
		}
		ct := *old
		if err := cmp.Or(s.checkUnlocked(old), s.checkChange(old, &ct), s.checkStandbyChange(old, &ct)); err != nil {
			return nil, err
		}
		s.putContainer(&ct)
	}
	return &v, nil
}

func (c DropVolume) apply(s *State) (any, error) {
	v := s.volumes[c.Name]
	if v == nil {
		return nil, errNoVolume(c.Name)
	}
	if err := v.checkNoStaleWriter(); err != nil { // otherwise it could be added and written under another name
		return nil, err
	}
	for _, ct := range s.list() {
		if ct.mounts(v, false) {
			return nil, Refuse(ErrConflict, "%s has volume %s mounted; destroy it first, also in the trash", ct.Ref(), c.Name)
		}
	}
	if v.Managed() && v.LostWith == "" { // lost data that turns up again becomes an orphan
		s.addTombstone(s.VolumeStamp(v))
	}
	drop(s, &s.volumes, c.Name)
	return nil, nil
}

// markStaleWriter blocks the shared volumes that a container on a removed host may still write to, and returns them.
// Volumes local to that host are unreachable anyway.
func (s *State) markStaleWriter(ct *Container, host *Host) (kept []*Volume) {
	if ct.isQuiescent() {
		return nil
	}
	for _, m := range ct.Mounts {
		v := s.VolumeOf(ct, m)
		if v == nil || v.Host != "" || v.MultiWriter || m.ReadOnly || v.StaleWriter != (StaleWriter{}) {
			continue
		}
		now := *v
		now.StaleWriter = StaleWriter{ct.Ref(), host.Name, host.Key}
		s.putVolume(&now)
		kept = append(kept, &now)
	}
	return kept
}

func (c ReleaseVolumes) apply(s *State) (any, error) {
	if c.Name != "" && s.volumes[c.Name] == nil {
		return nil, errNoVolume(c.Name)
	}
	for _, v := range s.Volumes() {
		if v.StaleWriter != (StaleWriter{}) && (v.Key() == c.Name || c.Key != "" && v.StaleWriter.Key == c.Key) {
			now := *v
			now.StaleWriter = StaleWriter{}
			s.putVolume(&now)
		}
	}
	return nil, nil
}

// checkNoStaleWriter fails if a removed container may still write to the volume.
func (v *Volume) checkNoStaleWriter() error {
	if v.StaleWriter == (StaleWriter{}) {
		return nil
	}
	return Refuse(ErrConflict, "%s may still write to volume %s on host %s, which was removed; make sure that the host is off, then run 'vzcluster volume release %s'",
		v.StaleWriter.Container, v.Name, v.StaleWriter.Host, v.Key())
}

func errNoVolume(name string) error {
	return Refuse(ErrNotFound, "volume %q not found; 'vzcluster volume ls' shows the volumes", name)
}

// LostVolume returns ErrConflict if a container mounts a volume whose data was lost with its host.
func (s *State) LostVolume(ct *Container) error {
	for _, m := range ct.Mounts {
		if v := s.VolumeOf(ct, m); v != nil && v.LostWith != "" {
			return Refuse(ErrConflict, "the data of volume %s was lost with host %s; if that host joins again, "+
				"'vzcluster orphan adopt %s' recovers it; to start with an empty volume, remove this one and create it again",
				v.Name, v.LostWith, v.Name)
		}
	}
	return nil
}

// MountVolumes validates a container's volume mounts and fills in their details. It pins the container to the host of a
// host-local volume, or of a managed volume that other containers also mount.
func (s *State) MountVolumes(ct *Container) error {
	if err := s.LostVolume(ct); err != nil {
		return err
	}
	ct.Mounts = slices.Clone(ct.Mounts)
	for i := range ct.Mounts {
		m := &ct.Mounts[i]
		if m.Volume == "" {
			continue
		}
		v := s.VolumeOf(ct, *m)
		if v == nil {
			_, name := SplitName(m.Volume, ct.Project)
			return Refuse(ErrNotFound, "volume %q not found; create it with 'vzcluster volume create %s', or see 'vzcluster volume ls'",
				m.Volume, Qualify(ct.Project, name))
		}
		m.Volume = v.Name
		m.Source, m.Shared, m.Size, m.Device = v.Source, v.Host == "" && !v.Managed(), v.Size, v.Device
		if err := s.pinToVolume(v, ct); err != nil {
			return err
		}
		if m.ReadOnly || v.MultiWriter {
			continue
		}
		if err := v.checkNoStaleWriter(); err != nil {
			return err
		}
		if o := s.volumeUser(v, ct.ID, true); o != nil && o.InTrash() {
			return Refuse(ErrConflict, "%s is in the trash, but has not stopped yet and may write to volume %s; try again when it has stopped", o.Ref(), v.Name)
		} else if o != nil {
			return Refuse(ErrConflict, "%s writes to volume %s, which allows only one writer; destroy it, or mount the volume read-only (:ro)", o.Ref(), v.Name)
		}
	}
	return nil
}

// pinToVolume pins a container to a volume's host if necessary, and fails if the container is elsewhere.
func (s *State) pinToVolume(v *Volume, ct *Container) error {
	if v.Host == "" && !v.Managed() {
		return nil
	}
	stays := v.Host
	if v.Managed() {
		o := s.volumeUser(v, ct.ID, false)
		switch {
		case o == nil:
			stays = ""
		case o.HA.Enabled() && !o.InTrash():
			return Refuse(ErrConflict, "volume %s fails over with %s, so no other container can mount it; use another volume, or run 'vzcluster set %s --ha=false'", v.Name, o.Ref(), o.Key())
		case o.Rules.Pinned == "":
			return Refuse(ErrConflict, "volume %s migrates with %s; to share the volume, pin that container with 'vzcluster set %s --pin %s'", v.Name, o.Ref(), o.Key(), cmp.Or(o.Host, "HOST"))
		default:
			stays = o.Rules.Pinned
		}
	}
	if ct.Rules.Pinned == "" {
		ct.Rules.Pinned = stays
	}
	at := cmp.Or(ct.Host, ct.Rules.Pinned)
	if is := cmp.Or(v.Host, stays); is != "" && at != "" && at != is {
		return Refuse(ErrConflict, "volume %s is on host %s, but the container is assigned to %s", v.Name, is, at)
	}
	return nil
}

// volumeUser returns a container other than except that mounts a volume (for writing, if writes is set). It prefers
// containers outside the trash. A trashed container counts until its host reports it stopped, while it is suspended
// (its memory depends on the files), and while the volume migrates with it.
func (s *State) volumeUser(volume *Volume, except int, writes bool) (trashed *Container) {
	for _, ct := range s.containers.all() { // s.list lacks the containers of the current batch
		switch {
		case ct.ID == except || !ct.mounts(volume, writes):
		case !ct.InTrash():
			return ct
		case !ct.isQuiescent() || s.migratesVolume(ct, volume):
			trashed = ct
		}
	}
	return trashed
}

// isQuiescent reports whether the container is not running, not requested to run, and not suspended.
func (c *Container) isQuiescent() bool {
	return c.Desired != WantRunning && (c.State == Stopped || c.State == Pending)
}

// migratesVolume reports whether a volume is currently migrating with a container.
func (s *State) migratesVolume(ct *Container, volume *Volume) bool {
	op := s.operations[ct.Operation]
	return op != nil && slices.Contains(op.Volumes, volume.Source)
}

// VolumesAt returns the host that has a new container's managed volumes, or "" if any host will do.
func (s *State) VolumesAt(ct *Container) string {
	for _, m := range ct.Mounts {
		if v := s.VolumeOf(ct, m); v != nil && v.Managed() && v.Host != "" {
			return v.Host
		}
	}
	return ""
}

// assignVolumes assigns managed volumes without a host to their container's host.
func (s *State) assignVolumes(ct *Container) {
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
			if now.Host = ""; v.HasData {
				now.LostWith = host
			} else {
				now.Source += "+"
			}
			s.putVolume(&now)
		}
	}
}

func (s *State) moveVolume(v *Volume, to string) {
	now := *v
	now.Host = to
	s.putVolume(&now)
}

// MigratingVolumes returns the sources of the volumes that migrate with a container: those that no other container
// outside the trash mounts. A trashed container had stopped before a later one got the volume, so it does not count.
func (s *State) MigratingVolumes(ct *Container) (out []string) {
	for _, m := range ct.Mounts {
		v := s.VolumeOf(ct, m)
		if v == nil || !v.Managed() || v.Host != ct.Host || slices.Contains(out, v.Source) {
			continue
		}
		if o := s.volumeUser(v, ct.ID, false); o == nil || o.InTrash() && !ct.InTrash() {
			out = append(out, v.Source)
		}
	}
	return out
}

// CheckNoUnusedVolumes fails if a host has a managed volume that none of its containers would take along.
func (s *State) CheckNoUnusedVolumes(host string) error {
	for _, v := range s.Volumes() {
		mounts := func(ct *Container) bool { return ct.mounts(v, false) }
		if v.Managed() && v.Host == host && !slices.ContainsFunc(s.On(host), mounts) {
			return Refuse(ErrConflict, "host %q still has volume %s, which no container there mounts; delete it with 'vzcluster volume rm %s', or mount it in a container and migrate that", host, v.Key(), v.Key())
		}
	}
	return nil
}

// StrayVolumes returns the sources that a host does not need: it does not own the volume, and no migration from or to
// it includes the volume.
func (s *State) StrayVolumes(host string, sources []string) []string {
	return slices.DeleteFunc(slices.Clone(sources), func(source string) bool {
		for _, v := range s.volumes {
			if v.Source == source && v.Host == host {
				return true
			}
		}
		for _, op := range s.operations {
			if !op.Final() && (op.From == host || op.To == host) && slices.Contains(op.Volumes, source) {
				return true
			}
		}
		return false
	})
}
