package cluster

import (
	"slices"
	"time"
)

// Stamp identifies whose data a directory on a host holds. A stamp without Cluster stands for a directory that has no
// ownership record.
type Stamp struct {
	Cluster   string `json:"cluster,omitempty"`   // Settings.ID
	Container int    `json:"container,omitempty"` // CTID; 0 for a volume
	Volume    string `json:"volume,omitempty"`    // Volume.Source; empty for a container
	// Created is the creation time of the container or volume. It tells apart those that had the same CTID or source.
	Created    time.Time `json:"created,omitzero"`
	Generation uint64    `json:"generation,omitempty"`
	// Incoming marks the copy on the target of a migration that was not committed when the stamp was written.
	// Generation is then the source's.
	Incoming bool     `json:"incoming,omitempty"`
	Role     CopyRole `json:"role,omitempty"`
	// Version is set in the stamp of a stored copy, and never in the replicated state.
	Version Version `json:"version,omitempty"`
}

// Same reports whether two stamps name the same container or volume, in any generation.
func (st Stamp) Same(o Stamp) bool {
	return st.Cluster == o.Cluster && st.Container == o.Container && st.Volume == o.Volume && st.Created.Equal(o.Created)
}

// SupersededBy reports whether the state has given the data of this copy to the owner with the other stamp. Only Covers
// says whether that owner still has it.
func (st Stamp) SupersededBy(owner Stamp) bool {
	return st.Same(owner) && (owner.Generation > st.Generation || st.Incoming && owner.Generation == st.Generation)
}

// OwnerRecord is stored with each layer and volume. It holds all that is needed to adopt the data in any cluster.
type OwnerRecord struct {
	Stamp
	Settings  *Container `json:"settings,omitempty"`  // nil for a volume
	Volumes   []Volume   `json:"volumes,omitempty"`   // those that the container mounts, or the volume itself
	Templates []Template `json:"templates,omitempty"` // of the container and its snapshots
}

// ContainerStamp returns the stamp of the owner's copy of a container. The cluster must be initialized.
func (s *State) ContainerStamp(c *Container) Stamp {
	return Stamp{Cluster: s.settings.ID, Container: c.ID, Created: c.Created, Generation: c.Generation}
}

// VolumeStamp returns the stamp of the owner's copy of a volume. The cluster must be initialized.
func (s *State) VolumeStamp(v *Volume) Stamp {
	return Stamp{Cluster: s.settings.ID, Volume: v.Source, Created: v.Created, Generation: v.Generation}
}

// ContainerRecord returns the record for a container's layer. It omits what changes when the container starts or
// stops, so that the record is rarely rewritten.
func (s *State) ContainerRecord(c *Container) OwnerRecord {
	settings := *c
	settings.Desired, settings.State, settings.Epoch, settings.GraceMS = "", "", 0, 0
	settings.Detail, settings.Operation, settings.Lost, settings.Restarted = "", "", "", 0
	settings.History, settings.Preflight, settings.Traffic, settings.HasLayer = nil, nil, Traffic{}, false
	settings.HA, settings.DNSSerial, settings.Backup = c.HA.settings(), 0, BackupStatus{}
	settings.NetworkFault, settings.DiskFault, settings.SavedMemory, settings.SavedCPUClass = "", nil, 0, ""
	r := OwnerRecord{Stamp: s.ContainerStamp(c), Settings: &settings}
	for _, m := range c.Mounts {
		if v := s.VolumeOf(c, m); v != nil {
			r.Volumes = append(r.Volumes, *v)
		}
	}
	for _, digest := range c.digests() {
		if t := s.TemplateOf(c, digest); t != nil {
			r.Templates = append(r.Templates, *t)
			r.Templates[len(r.Templates)-1].Hosts = nil
		}
	}
	return r
}

// VolumeRecord returns the record for a volume's data.
func (s *State) VolumeRecord(v *Volume) OwnerRecord {
	return OwnerRecord{Stamp: s.VolumeStamp(v), Volumes: []Volume{*v}}
}

// Disposition says what a host does with a directory.
type Disposition string

// The dispositions.
const (
	KeepData   Disposition = "keep"   // the host or a migration needs it
	DeleteData Disposition = "delete" // a user deleted it, or a newer copy is proven to exist
	OrphanData Disposition = "orphan" // it may have writes that no other copy has
	AwaitProof Disposition = "await"  // it stays where it is until the owner proves that it has a newer copy
)

// Ruling is a disposition with its reason, for display.
type Ruling struct {
	Disposition Disposition `json:"disposition"`
	Reason      string      `json:"reason,omitempty"`
	FailedOver  time.Time   `json:"failed_over,omitzero"` // see Orphan.FailedOver
	Holder      string      `json:"holder,omitempty"`     // the host whose answer Given needs
}

const reasonNoRecord = "it has no ownership record"

// Judge decides what a host does with a directory. The state alone cannot prove that a newer copy exists, so such a
// ruling names a Holder. Act on a ruling only if the state is the leader's after a barrier.
func (s *State) Judge(host string, st Stamp) Ruling {
	if ruling, abandoned := s.Abandoned(host, st); abandoned && st.Role == "" {
		return ruling
	}
	switch {
	case s.settings == nil:
		return Ruling{Disposition: KeepData}
	case st.Cluster != "" && st.Cluster != s.settings.ID:
		return Ruling{Disposition: OrphanData, Reason: "it belongs to cluster " + st.Cluster}
	case st.Volume != "":
		return s.judgeVolume(host, st)
	}
	return s.judgeLayer(host, st)
}

func (s *State) judgeLayer(host string, st Stamp) Ruling {
	c := s.containers.get(st.Container)
	if st.Cluster == "" {
		op := s.ActiveMigration(st.Container)
		migrating := op != nil && (op.From == host || op.To == host)
		if migrating || c != nil && c.Host == host && c.HasLayer && c.Desired != WantDestroyed {
			return Ruling{Disposition: KeepData}
		}
		return Ruling{Disposition: OrphanData, Reason: reasonNoRecord}
	}
	switch {
	case c == nil || !st.Same(s.ContainerStamp(c)):
		return s.judgeUnknown(st)
	case st.Role == "" && (c.Host == host || c.Operation != ""):
		return Ruling{Disposition: KeepData}
	case c.Desired == WantDestroyed && st.Generation <= c.Generation:
		return Ruling{Disposition: DeleteData, Reason: "a user deleted it"}
	}
	return s.judgeCopy(st, s.ContainerStamp(c), c.Host, c.HasLayer)
}

func (s *State) judgeVolume(host string, st Stamp) Ruling {
	v, needed := s.VolumeBySource(st.Volume), len(s.StrayVolumes(host, []string{st.Volume})) == 0
	switch {
	case needed && st.Role == "":
		return Ruling{Disposition: KeepData}
	case st.Cluster == "":
		return Ruling{Disposition: OrphanData, Reason: reasonNoRecord}
	case v == nil || !st.Same(s.VolumeStamp(v)):
		return s.judgeUnknown(st)
	case v.LostWith != "" && !st.Incoming && st.Generation < v.Generation:
		return Ruling{Disposition: OrphanData, Reason: "an outdated copy from before a migration; the current data was lost with host " + v.LostWith}
	case v.LostWith != "":
		return Ruling{Disposition: OrphanData, Reason: "the volume was lost with host " + v.LostWith}
	}
	return s.judgeCopy(st, s.VolumeStamp(v), v.Host, v.HasData)
}

// judgeUnknown rules on data of this cluster whose container or volume is not in the state.
func (s *State) judgeUnknown(st Stamp) Ruling {
	if slices.ContainsFunc(s.tombstones, func(t Stamp) bool { return t.Same(st) && t.Generation >= st.Generation }) {
		return Ruling{Disposition: DeleteData, Reason: "a user deleted it"}
	}
	return Ruling{Disposition: OrphanData, Reason: "the cluster does not know it"}
}

// keptTombstones bounds how many deletions the state remembers. Copies of older ones become orphans.
const keptTombstones = 1024

// addTombstone records that a user deleted a container or volume, for hosts that still have a copy.
func (s *State) addTombstone(st Stamp) {
	s.tombstones = append(slices.Clone(s.tombstones[max(0, len(s.tombstones)+1-keptTombstones):]), st)
	s.touch()
}

func (c ReportData) apply(s *State) (any, error) {
	old := s.containers.get(c.ID)
	if old == nil || old.Host != c.Host || !old.Created.Equal(c.Created) {
		return nil, Refuse(ErrStale, "container %d does not belong to host %q", c.ID, c.Host)
	}
	if !old.HasLayer {
		ct := *old
		ct.HasLayer = true
		s.putContainer(&ct)
	}
	for _, source := range c.Volumes {
		if v := s.VolumeBySource(source); v != nil && v.Host == c.Host && !v.HasData {
			now := *v
			now.HasData = true
			s.putVolume(&now)
		}
	}
	return nil, nil
}
