package state

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// abandonedCopy is the layer or volume that a failover left on the former owner. Unlike the copy that a migration
// leaves, it holds data that no other host has: the snapshots, and what was written after the last sync.
type abandonedCopy struct {
	Stamp cluster.Stamp `json:"stamp"` // before the failover
	Host  string        `json:"host"`
	Why   string        `json:"why"`
	At    time.Time     `json:"at"`
	// Disks lists its disks in shared storage pools, if the new owner is to take clones of them.
	Disks []string `json:"disks,omitempty" since:"3"`
}

// abandon records the copies that the failover of a container leaves on its host. The records outlast later migrations,
// failovers and the deletion of the container, because the host may return at any time.
func (s *State) abandon(c *cluster.Container, f CommitFailover) {
	stamps := []cluster.Stamp{s.ContainerStamp(c)}
	for _, source := range c.ReplicatedVolumes() {
		if v := s.VolumeBySource(source); v != nil {
			stamps = append(stamps, s.VolumeStamp(v))
		}
	}
	s.abandoned = slices.DeleteFunc(slices.Clone(s.abandoned), func(a abandonedCopy) bool {
		replaced := a.Host == c.Host && slices.ContainsFunc(stamps, a.Stamp.Same)
		// Data that the cluster does not know becomes an orphan without a record.
		return replaced || !s.Accounts(a.Stamp)
	})
	why := fmt.Sprintf("%s failed over to %s", c.Ref(), f.Host)
	switch lost := s.LostInTakeover(c); {
	case s.OnSharedStorage(c) && len(lost) > 0:
		why += " and lost no synced writes; only this copy has " + cluster.Shorten(strings.Join(lost, ", "))
	case s.OnSharedStorage(c):
		why += " and lost no synced writes"
	case f.LossMS > 0:
		why += "; this copy has its snapshots, and any writes after the last sync"
	case len(c.Snapshots) == 0:
		why += " and lost no writes"
	default:
		why += " and lost no writes; only this copy has its snapshots"
	}
	for _, st := range stamps {
		a := abandonedCopy{Stamp: st, Host: c.Host, Why: why, At: f.At}
		if r := s.recorded(st, ""); r != nil && s.OnSharedStorage(c) && len(s.LostInTakeover(c)) == 0 {
			a.Disks = r.all()
		}
		s.abandoned = append(s.abandoned, a)
	}
	s.touch()
}

// Abandoned returns the ruling for a directory that a failover left on a host, and false for any other directory. A
// failover is final, so a replica that is behind may be used too.
func (s *State) Abandoned(host string, st cluster.Stamp) (cluster.Ruling, bool) {
	for _, a := range s.abandoned {
		if !a.Stamp.Same(st) {
			continue
		}

		// The host may have failed before it wrote the latest generation, or may have returned under another name.
		leftOnHost := a.Host == host && st.Generation <= a.Stamp.Generation
		sameCopy := !st.Incoming && st.Generation == a.Stamp.Generation
		if leftOnHost || sameCopy {
			return cluster.Ruling{Disposition: cluster.OrphanData, Reason: a.Why, FailedOver: a.At}, true
		}
	}
	return cluster.Ruling{}, false
}

// Accounts reports whether the container or volume of a stamp still has its data, or was deleted by a user. Otherwise a
// copy with that stamp may be the last one.
func (s *State) Accounts(st cluster.Stamp) bool {
	if c := s.containers.get(st.Container); c != nil && st.Same(s.ContainerStamp(c)) {
		return true
	}
	if v := s.VolumeBySource(st.Volume); v != nil && st.Same(s.VolumeStamp(v)) {
		return v.LostWith == ""
	}
	return slices.ContainsFunc(s.tombstones, st.Same)
}

// judgeCopy rules on data for which the state names another copy: the one on host, with the stamp owner.
func (s *State) judgeCopy(st, owner cluster.Stamp, host string, hasData bool) cluster.Ruling {
	sameGeneration := st.Generation == owner.Generation
	copyOfOwner := st.Role != "" && sameGeneration
	knownGeneration := st.SupersededBy(owner) || copyOfOwner

	switch {
	case !hasData && st.Role == cluster.StandbyCopy:
		return cluster.Ruling{Disposition: cluster.DeleteData, Reason: "nothing was ever written to it"}
	case host == "" || !knownGeneration:
		return cluster.Ruling{
			Disposition: cluster.OrphanData,
			Reason:      fmt.Sprintf("the cluster's state is older than this copy of generation %d", st.Generation),
		}
	case st.Incoming && sameGeneration:
		return cluster.Ruling{Disposition: cluster.DeleteData, Reason: "its migration was aborted"}
	}
	if s.anyUser(host, st, func(c *cluster.Container) bool { return c.DiskFault != nil && !c.HA.Ready }) {
		return cluster.Ruling{Disposition: cluster.OrphanData, Reason: "its owner " + host + " cannot use its own copy"}
	}
	return cluster.Ruling{Disposition: cluster.AwaitProof, Holder: host}
}

// anyUser reports whether a container of host uses the disk of a stamp and meets a condition.
func (s *State) anyUser(host string, st cluster.Stamp, cond func(*cluster.Container) bool) bool {
	return slices.ContainsFunc(s.On(host), func(c *cluster.Container) bool {
		if !cond(c) {
			return false
		}
		return c.ID == st.Container || slices.Contains(c.ReplicatedVolumes(), st.Volume)
	})
}

// Vouch returns the answer of host to a request for the proof of a disk; see Ruling.Given. Stored is the stamp of the
// complete copy that host has of it, or zero.
func (s *State) Vouch(host string, disk, stored cluster.Stamp) cluster.Stamp {
	var owner cluster.Stamp
	if c := s.containers.get(disk.Container); c != nil && c.Host == host {
		owner = s.ContainerStamp(c)
	} else if v := s.VolumeBySource(disk.Volume); v != nil && v.Host == host {
		owner = s.VolumeStamp(v)
	}

	_, abandoned := s.Abandoned(host, stored)
	uncommitted := stored.Incoming && stored.Generation >= owner.Generation
	mayArrive := func(c *cluster.Container) bool { return c.Operation != "" || c.HA.TakenOver == c.Generation }
	switch {
	case !owner.Same(disk) || s.anyUser(host, disk, func(c *cluster.Container) bool { return c.DiskFault != nil }):
	case stored.Same(owner) && !abandoned && !uncommitted:
		return stored
	case !s.anyUser(host, disk, mayArrive):
		owner.Role = cluster.MissingCopy
		return owner
	}
	return cluster.Stamp{}
}

// Predates reports whether a stamp proves that the cluster had a later state than s.
func (s *State) Predates(st cluster.Stamp) bool {
	if s.settings == nil || st.Cluster != s.settings.ID {
		return false
	}
	if st.Volume != "" {
		v := s.VolumeBySource(st.Volume)
		return v != nil && st.Same(s.VolumeStamp(v)) && st.Generation > v.Generation
	}
	if c := s.containers.get(st.Container); c != nil && st.Same(s.ContainerStamp(c)) {
		return st.Generation > c.Generation
	}
	// The state must have removed the container, and would then remember its CTID and generation.
	return st.Container > s.highID || st.Generation > s.generation
}

// ContainerStamp returns the stamp of the owner's copy of a container. The cluster must be initialized.
func (s *State) ContainerStamp(c *cluster.Container) cluster.Stamp {
	return cluster.Stamp{Cluster: s.settings.ID, Container: c.ID, Created: c.Created, Generation: c.Generation}
}

// VolumeStamp returns the stamp of the owner's copy of a volume. The cluster must be initialized.
func (s *State) VolumeStamp(v *cluster.Volume) cluster.Stamp {
	return cluster.Stamp{Cluster: s.settings.ID, Volume: v.Source, Created: v.Created, Generation: v.Generation}
}

// ContainerRecord returns the record for a container's layer. It omits what changes when the container starts or
// stops, so that the record is rarely rewritten.
func (s *State) ContainerRecord(c *cluster.Container) cluster.OwnerRecord {
	settings := *c
	settings.Desired = ""
	settings.State = ""
	settings.Epoch = 0
	settings.GraceMS = 0
	settings.Detail = ""
	settings.Operation = ""
	settings.Lost = ""
	settings.Restarted = 0
	settings.History = nil
	settings.Preflight = nil
	settings.HasLayer = false
	settings.HA = cluster.HA{}
	settings.DNSSerial = 0
	settings.Backup = cluster.BackupStatus{}
	settings.Sleep = cluster.SleepStatus{}
	settings.NetworkFault = ""
	settings.Pending = ""
	settings.DiskFault = nil
	settings.SavedMemory = 0
	settings.SavedCPUClass = ""
	settings.DHCPLeases = nil
	settings.Held = ""
	r := cluster.OwnerRecord{Stamp: s.ContainerStamp(c), Settings: &settings}
	for _, m := range c.Mounts {
		if v := s.VolumeOf(c, m); v != nil {
			r.Volumes = append(r.Volumes, *v)
		}
	}
	for _, digest := range c.Digests() {
		if t := s.TemplateOf(c, digest); t != nil {
			r.Templates = append(r.Templates, *t)
			r.Templates[len(r.Templates)-1].Hosts = nil
		}
	}
	return r
}

// VolumeRecord returns the record for a volume's data.
func (s *State) VolumeRecord(v *cluster.Volume) cluster.OwnerRecord {
	return cluster.OwnerRecord{Stamp: s.VolumeStamp(v), Volumes: []cluster.Volume{*v}}
}

const reasonNoRecord = "it has no ownership record"

// Judge decides what a host does with a directory. The state alone cannot prove that a newer copy exists, so such a
// ruling names a Holder. Act on a ruling only if the state is the leader's after a barrier.
func (s *State) Judge(host string, st cluster.Stamp) cluster.Ruling {
	if ruling, abandoned := s.Abandoned(host, st); abandoned && st.Role == "" {
		return ruling
	}
	switch {
	case s.settings == nil:
		return cluster.Ruling{Disposition: cluster.KeepData}
	case st.Cluster != "" && st.Cluster != s.settings.ID:
		return cluster.Ruling{Disposition: cluster.OrphanData, Reason: "it belongs to cluster " + st.Cluster}
	case st.Volume != "":
		return s.judgeVolume(host, st)
	}
	return s.judgeLayer(host, st)
}

func (s *State) judgeLayer(host string, st cluster.Stamp) cluster.Ruling {
	c := s.containers.get(st.Container)
	if st.Cluster == "" {
		op := s.ActiveMigration(st.Container)
		migrating := op != nil && involves(op, host)
		owned := c != nil && c.Host == host
		wanted := owned && c.HasLayer && c.Desired != cluster.WantDestroyed
		if migrating || wanted {
			return cluster.Ruling{Disposition: cluster.KeepData}
		}
		return cluster.Ruling{Disposition: cluster.OrphanData, Reason: reasonNoRecord}
	}
	if c == nil || !st.Same(s.ContainerStamp(c)) {
		return s.judgeUnknown(st)
	}

	mayBeInUse := c.Host == host || c.Operation != ""
	switch {
	case st.Role == "" && mayBeInUse:
		return cluster.Ruling{Disposition: cluster.KeepData}
	case c.Desired == cluster.WantDestroyed && st.Generation <= c.Generation:
		return cluster.Ruling{Disposition: cluster.DeleteData, Reason: "a user deleted it"}
	}
	return s.judgeCopy(st, s.ContainerStamp(c), c.Host, c.HasLayer)
}

func (s *State) judgeVolume(host string, st cluster.Stamp) cluster.Ruling {
	v := s.VolumeBySource(st.Volume)
	needed := len(s.StrayVolumes(host, []string{st.Volume})) == 0
	switch {
	case needed && st.Role == "":
		return cluster.Ruling{Disposition: cluster.KeepData}
	case st.Cluster == "":
		return cluster.Ruling{Disposition: cluster.OrphanData, Reason: reasonNoRecord}
	case v == nil || !st.Same(s.VolumeStamp(v)):
		return s.judgeUnknown(st)
	case v.LostWith != "" && !st.Incoming && st.Generation < v.Generation:
		return cluster.Ruling{
			Disposition: cluster.OrphanData,
			Reason:      "an outdated copy from before a migration; the current data was lost with host " + v.LostWith,
		}
	case v.LostWith != "":
		return cluster.Ruling{Disposition: cluster.OrphanData, Reason: "the volume was lost with host " + v.LostWith}
	}
	return s.judgeCopy(st, s.VolumeStamp(v), v.Host, v.HasData)
}

// judgeUnknown rules on data of this cluster whose container or volume is not in the state.
func (s *State) judgeUnknown(st cluster.Stamp) cluster.Ruling {
	if slices.ContainsFunc(s.tombstones,
		func(t cluster.Stamp) bool { return t.Same(st) && t.Generation >= st.Generation }) {
		return cluster.Ruling{Disposition: cluster.DeleteData, Reason: "a user deleted it"}
	}
	return cluster.Ruling{Disposition: cluster.OrphanData, Reason: "the cluster does not know it"}
}

// keptTombstones bounds how many deletions the state remembers. Copies of older ones become orphans.
const keptTombstones = 1024

// addTombstone records that a user deleted a container or volume, for hosts that still have a copy.
func (s *State) addTombstone(st cluster.Stamp) {
	s.tombstones = append(slices.Clone(s.tombstones[max(0, len(s.tombstones)+1-keptTombstones):]), st)
	s.touch()
}

// ReportData records that the owner has created a container's layer and the data of some of its volumes. From then on
// their absence is an error. Idempotent. ErrStale when the container is not this host's.
type ReportData struct {
	ID      int       `json:"id"`
	Created time.Time `json:"created"` // of the container
	Host    string    `json:"host"`
	Volumes []string  `json:"volumes,omitempty"` // by Source
}

func (c ReportData) apply(s *State) (any, error) {
	old := s.containers.get(c.ID)
	if old == nil || old.Host != c.Host || !old.Created.Equal(c.Created) {
		return nil, cluster.Refuse(cluster.ErrStale, "container %d does not belong to host %q", c.ID, c.Host)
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
