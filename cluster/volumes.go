package cluster

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"
	"time"
)

// Volume is a folder with a name. It outlives the containers that have it, and one of them at a time may write there.
type Volume struct {
	Name string `json:"name"`
	// Source is the folder, on its host or on every one; without a slash it is a name that no other volume ever has, and hosts keep
	// the files themselves, which move with their container.
	Source string `json:"source"`
	Host   string `json:"host,omitempty"` // that has it; empty: it is the same storage on all, or of one that moves: it has no files yet
	Many   bool   `json:"many,omitempty"` // several containers may write there
	// Size limits a volume that moves, in bytes; 0: no limit. The container that writes there reserves it on its host.
	Size int64  `json:"size,omitempty"`
	Kept Keeper `json:"kept,omitzero"` // it may still be written to; empty: only containers that the state has do

	// The rest is set only for a volume that moves.
	Device      int       `json:"device,omitempty"` // unique, from 1 up; it selects the device number of the files
	Created     time.Time `json:"created,omitzero"`
	Generation  uint64    `json:"generation,omitempty"`   // grows by one at every migration
	HasData     bool      `json:"has_data,omitempty"`     // its data was created, so missing data is an error
	LostWith    string    `json:"lost_with,omitempty"`    // the removed host that had its data
	AdoptedFrom string    `json:"adopted_from,omitempty"` // ID of the orphan that it was made from
}

// Keeper is a container that was forgotten with its host, though it may still run there.
type Keeper struct {
	Container string `json:"container,omitempty"` // as in sentences
	Host      string `json:"host,omitempty"`
	Serial    string `json:"serial,omitempty"` // of the host's certificate: another host may get the name
}

// Moves says whether the files move with the container that has the volume.
func (v *Volume) Moves() bool { return !path.IsAbs(v.Source) }

// Volumes returns all volumes by name.
func (s *State) Volumes() []*Volume {
	return slices.SortedFunc(maps.Values(s.volumes), func(a, b *Volume) int { return cmp.Compare(a.Name, b.Name) })
}

// Volume returns a volume by name, nil when there is none.
func (s *State) Volume(name string) *Volume { return s.volumes[name] }

// VolumeBySource returns the moving volume that has a source, or nil.
func (s *State) VolumeBySource(source string) *Volume {
	for _, v := range s.volumes {
		if v.Source == source && v.Moves() {
			return v
		}
	}
	return nil
}

// settings returns the volume without the fields that the state maintains.
func (v *Volume) settings() Volume {
	return Volume{Name: v.Name, Source: v.Source, Host: v.Host, Many: v.Many, Size: v.Size, Created: v.Created}
}

func (c AddVolume) apply(s *State) (any, error) {
	v := c.Volume.settings()
	if err := CheckName("volume", v.Name); err != nil {
		return nil, err
	}
	if v.Moves() && (!strings.HasPrefix(v.Source, v.Name+".") || strings.Contains(v.Source, "/")) {
		return nil, Refuse(ErrInvalid, "%q is no folder: write its whole path, as /srv/data, or none to have the cluster keep the files", v.Source)
	}
	if err := (Mount{Volume: v.Name, Source: v.Source, Path: "/mnt"}).Check(); err != nil {
		return nil, err
	}
	if v.Size < 0 || v.Size > 0 && !v.Moves() {
		return nil, Refuse(ErrInvalid, "no room can be reserved for %s: it is a folder that is not copied", v.Source)
	}
	if v.Host != "" {
		if _, err := s.mustHost(v.Host); err != nil {
			return nil, err
		}
	}
	for _, o := range s.Volumes() {
		switch {
		case o.settings() == v:
			return o, nil
		case o.Name == v.Name:
			return nil, Refuse(ErrConflict, "there is a volume %q already; choose another name", v.Name)
		case o.Source == v.Source && (o.Host == v.Host || o.Host == "" || v.Host == ""):
			return nil, Refuse(ErrConflict, "%s is volume %s already; use that", v.Source, o.Name)
		}
	}
	if v.Moves() {
		v.Device = s.freeVolumeDevice()
	}
	put(s, &s.volumes, v.Name, &v)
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
		return nil, noVolume(c.Name)
	}
	v := *s.volumes[c.Name]
	if v.Size = c.Size; !v.Moves() || v.Size < 0 {
		return nil, Refuse(ErrInvalid, "volume %s cannot have the size %d: only a volume without a directory has a size", v.Name, v.Size)
	}
	put(s, &s.volumes, v.Name, &v)
	for _, old := range s.list() {
		// A container in the trash gets the size when it is restored.
		if old.InTrash() || !slices.ContainsFunc(old.Mounts, func(m Mount) bool { return m.Volume == v.Name }) {
			continue
		}
		ct := *old
		if err := cmp.Or(s.locked(old), s.checkChange(old, &ct)); err != nil {
			return nil, err
		}
		s.putContainer(&ct)
	}
	return &v, nil
}

func (c DropVolume) apply(s *State) (any, error) {
	v := s.volumes[c.Name]
	if v == nil {
		return nil, noVolume(c.Name)
	}
	if err := v.kept(); err != nil { // under another name somebody else could write
		return nil, err
	}
	for _, ct := range s.list() {
		if slices.ContainsFunc(ct.Mounts, func(m Mount) bool { return m.Volume == c.Name }) {
			return nil, Refuse(ErrConflict, "%s has volume %s mounted; destroy it first, also in the trash", ct.Ref(), c.Name)
		}
	}
	if v.Moves() && v.LostWith == "" { // lost data that turns up again becomes an orphan
		s.addTombstone(s.VolumeStamp(v))
	}
	drop(s, &s.volumes, c.Name)
	return nil, nil
}

// keepVolumes notes which volumes a container may go on writing to that is about to be forgotten. A folder of its own host is
// out of everybody's reach anyway.
func (s *State) keepVolumes(ct *Container, host *Host) (kept []*Volume) {
	if ct.atRest() {
		return nil
	}
	for _, m := range ct.Mounts {
		v := s.volumes[m.Volume]
		if v == nil || v.Host != "" || v.Many || m.ReadOnly || v.Kept != (Keeper{}) {
			continue
		}
		now := *v
		now.Kept = Keeper{ct.Ref(), host.Name, host.Serial}
		put(s, &s.volumes, v.Name, &now)
		kept = append(kept, &now)
	}
	return kept
}

func (c ReleaseVolumes) apply(s *State) (any, error) {
	if c.Name != "" && s.volumes[c.Name] == nil {
		return nil, noVolume(c.Name)
	}
	for _, v := range s.Volumes() {
		if v.Kept != (Keeper{}) && (v.Name == c.Name || c.Serial != "" && v.Kept.Serial == c.Serial) {
			now := *v
			now.Kept = Keeper{}
			put(s, &s.volumes, v.Name, &now)
		}
	}
	return nil, nil
}

// kept refuses what needs a volume that may still be written to.
func (v *Volume) kept() error {
	if v.Kept == (Keeper{}) {
		return nil
	}
	return Refuse(ErrConflict, "%s may still write to volume %s on host %s, which was forgotten; when that is off for sure, 'vzcluster volume release %s' lets others write",
		v.Kept.Container, v.Name, v.Kept.Host, v.Name)
}

func noVolume(name string) error {
	return Refuse(ErrNotFound, "there is no volume %q; 'vzcluster volume ls' shows the volumes", name)
}

// LostVolume returns ErrConflict if a container mounts a volume whose data was lost with its host.
func (s *State) LostVolume(ct *Container) error {
	for _, m := range ct.Mounts {
		if v := s.volumes[m.Volume]; v != nil && v.LostWith != "" {
			return Refuse(ErrConflict, "the data of volume %s was lost with host %s; if that host joins again, "+
				"'vzcluster orphan adopt %s' recovers it; to start with an empty volume, remove this one and create it again",
				v.Name, v.LostWith, v.Name)
		}
	}
	return nil
}

// MountVolumes fills in what a container's volumes are. A volume of one host keeps the container there, and so does one that
// moves, as long as others have it too.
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
		v := s.volumes[m.Volume]
		if v == nil {
			return noVolume(m.Volume)
		}
		m.Source, m.Shared, m.Size, m.Device = v.Source, v.Host == "" && !v.Moves(), v.Size, v.Device
		if err := s.stayWith(v, ct); err != nil {
			return err
		}
		if m.ReadOnly || v.Many {
			continue
		}
		if err := v.kept(); err != nil {
			return err
		}
		if o := s.holder(v.Name, ct.ID, true); o != nil && o.InTrash() {
			return Refuse(ErrConflict, "%s is in the trash, but has not stopped yet and may write to volume %s; try again when it has", o.Ref(), v.Name)
		} else if o != nil {
			return Refuse(ErrConflict, "%s writes to volume %s, and one container at a time may; destroy it, or mount the volume read-only (:ro)", o.Ref(), v.Name)
		}
	}
	return nil
}

// stayWith keeps a container on the host of a volume, if it must stay there, and refuses what is elsewhere.
func (s *State) stayWith(v *Volume, ct *Container) error {
	if v.Host == "" && !v.Moves() {
		return nil
	}
	stays := v.Host
	if v.Moves() {
		o := s.holder(v.Name, ct.ID, false)
		switch {
		case o == nil:
			stays = ""
		case o.Rules.Pinned == "":
			return Refuse(ErrConflict, "volume %s moves with %s; others can have it too when that stays: 'vzcluster set %s --pin %s'", v.Name, o.Ref(), o.Name, cmp.Or(o.Host, "HOST"))
		default:
			stays = o.Rules.Pinned
		}
	}
	if ct.Rules.Pinned == "" {
		ct.Rules.Pinned = stays
	}
	at := cmp.Or(ct.Host, ct.Rules.Pinned)
	if is := cmp.Or(v.Host, stays); is != "" && at != "" && at != is {
		return Refuse(ErrConflict, "volume %s is on host %s, and the container is to be on %s", v.Name, is, at)
	}
	return nil
}

// holder is a container, other than one, that has a volume mounted, or has it to write; one in the trash only if no living one has it.
// There they count until they have ended, which a host that is away does not say, while they are suspended (their memory relies on the
// files), and while the volume moves with them.
func (s *State) holder(volume string, but int, writes bool) (trashed *Container) {
	has := func(m Mount) bool { return m.Volume == volume && !(writes && m.ReadOnly) }
	for _, ct := range s.containers.all() { // s.list has none of the batch that is being made
		switch {
		case ct.ID == but || !slices.ContainsFunc(ct.Mounts, has):
		case !ct.InTrash():
			return ct
		case !ct.atRest() || s.carries(ct, volume):
			trashed = ct
		}
	}
	return trashed
}

// atRest says whether nothing of a container runs, is to run, or goes on later from memory.
func (c *Container) atRest() bool {
	return c.Desired != WantRunning && (c.State == Stopped || c.State == Pending)
}

// carries says whether a volume moves with a container just now.
func (s *State) carries(ct *Container, volume string) bool {
	op := s.operations[ct.Operation]
	return op != nil && slices.Contains(op.Volumes, s.volumes[volume].Source)
}

// VolumesAt is the host where a new container must be, because volumes are there that would move with it; empty: any.
func (s *State) VolumesAt(ct *Container) string {
	for _, m := range ct.Mounts {
		if v := s.volumes[m.Volume]; v != nil && v.Moves() && v.Host != "" {
			return v.Host
		}
	}
	return ""
}

// beginVolumes notes that volumes without files begin where their container is.
func (s *State) beginVolumes(ct *Container) {
	for _, m := range ct.Mounts {
		if v := s.volumes[m.Volume]; v != nil && v.Moves() && v.Host == "" {
			s.moveVolume(v, ct.Host)
		}
	}
}

// loseVolumes marks the volumes whose data is on a host as lost. A volume that never had data stays usable under a new
// source; containers that wait or are in the trash learn of it when they get the volume.
func (s *State) loseVolumes(host string) {
	for _, v := range s.Volumes() {
		if v.Moves() && v.Host == host {
			now := *v
			if now.Host = ""; v.HasData {
				now.LostWith = host
			} else {
				now.Source += "+"
			}
			put(s, &s.volumes, v.Name, &now)
		}
	}
}

func (s *State) moveVolume(v *Volume, to string) {
	now := *v
	now.Host = to
	put(s, &s.volumes, v.Name, &now)
}

// Travelling are the volumes, by Source, that move with a container: no other living one has them. Who is in the trash had ended before
// a living one got the volume, whatever is done with it now.
func (s *State) Travelling(ct *Container) (out []string) {
	for _, m := range ct.Mounts {
		v := s.volumes[m.Volume]
		if v == nil || !v.Moves() || v.Host != ct.Host || slices.Contains(out, v.Source) {
			continue
		}
		if o := s.holder(v.Name, ct.ID, false); o == nil || o.InTrash() && !ct.InTrash() {
			out = append(out, v.Source)
		}
	}
	return out
}

// LeavesBehind refuses to empty a host that has a volume which none of its containers would take along.
func (s *State) LeavesBehind(host string) error {
	for _, v := range s.Volumes() {
		has := func(ct *Container) bool {
			return slices.ContainsFunc(ct.Mounts, func(m Mount) bool { return m.Volume == v.Name })
		}
		if v.Moves() && v.Host == host && !slices.ContainsFunc(s.On(host), has) {
			return Refuse(ErrConflict, "host %q still has volume %s, which no container there would take along; delete it with 'vzcluster volume rm %s', or give it to a container and move that", host, v.Name, v.Name)
		}
	}
	return nil
}

// StrayVolumes are those of some folders for volumes that a host need not have: they are another one's, or nobody's, and no
// migration from or to the host has them.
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
