package state

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// diskRecord says which disks in shared storage pools are the current ones of a container or a volume. A host that
// takes over clones those. A record has no effect without its owner, but stays in the state until a ReleaseDisk.
type diskRecord struct {
	Owner cluster.Stamp    `json:"owner" since:"3"` // without a generation
	Refs  cluster.DiskRefs `json:"refs" since:"3"`  // the disk of a volume is in Layer
	// Operation is the migration or task whose success makes these disks the current ones, also those in Refs.Volumes.
	Operation string `json:"operation,omitempty" since:"3"`
	// Memory is the disk with the saved memory that belongs to this layer; see OfferMemory.
	Memory      string `json:"memory,omitempty" since:"3"`
	Withdrawals uint64 `json:"withdrawals,omitempty" since:"3"`
}

// all returns the disks of the record.
func (r *diskRecord) all() []string {
	if r.Memory == "" {
		return r.Refs.All()
	}
	return append(r.Refs.All(), r.Memory)
}

func (r *diskRecord) key() string {
	return fmt.Sprint(r.Owner.Container, "/", r.Owner.Volume, "/", r.Operation)
}

func (s *State) diskRecords() []*diskRecord {
	return slices.SortedFunc(maps.Values(s.disks), func(a, b *diskRecord) int { return cmp.Compare(a.key(), b.key()) })
}

// recorded returns the record of an owner, or that of its operation. It returns nil if there is none.
func (s *State) recorded(owner cluster.Stamp, operation string) *diskRecord {
	r := s.disks[(&diskRecord{Owner: owner, Operation: operation}).key()]
	if r == nil || !r.Owner.Same(owner) {
		return nil
	}
	return r
}

// record replaces the record of an owner or of its operation. Only that of an operation may have no disks.
func (s *State) record(owner cluster.Stamp, operation string, refs cluster.DiskRefs) {
	owner.Generation = 0
	r := &diskRecord{Owner: owner, Refs: refs, Operation: operation}
	old := s.recorded(owner, operation)
	if old != nil && old.Refs.Layer == refs.Layer {
		r.Memory = old.Memory
		r.Withdrawals = old.Withdrawals
	} else if old != nil {
		r.Withdrawals = old.Withdrawals + 1
	}
	switch {
	case len(refs.All()) > 0 || operation != "":
		if old == nil || !reflect.DeepEqual(old.Refs, refs) {
			put(s, &s.disks, r.key(), r)
		}
	case old != nil:
		drop(s, &s.disks, r.key())
	}
}

// recordDisks makes some disks the current ones of a container and of its volumes on a host.
func (s *State) recordDisks(c *cluster.Container, refs cluster.DiskRefs) {
	for source, ref := range refs.Volumes {
		if v := s.VolumeBySource(source); v != nil && v.Host == c.Host {
			s.record(s.VolumeStamp(v), "", cluster.DiskRefs{Layer: ref})
		}
	}
	refs.Volumes = nil
	s.record(s.ContainerStamp(c), "", refs)
}

// DiskRefs returns the current disks that a container and its volumes have in shared storage pools.
func (s *State) DiskRefs(c *cluster.Container) (refs cluster.DiskRefs) {
	if len(s.disks) == 0 {
		return refs
	}
	if r := s.recorded(s.ContainerStamp(c), ""); r != nil {
		refs = r.Refs
	}
	refs.Volumes = map[string]string{}
	for _, source := range c.ReplicatedVolumes() {
		v := s.VolumeBySource(source)
		if v == nil {
			continue
		}
		if r := s.recorded(s.VolumeStamp(v), ""); r != nil {
			refs.Volumes[source] = r.Refs.Layer
		}
	}
	return refs
}

// IsShared reports whether several hosts see the disks of a storage pool, which may be in its stored form.
func (s *State) IsShared(name string) bool {
	return s.storagePools[name] != nil && s.storagePools[name].Shared
}

// UsesSharedStorage reports whether the layer or a volume of a container lies in a shared storage pool.
func (s *State) UsesSharedStorage(c *cluster.Container) bool {
	return len(s.storagePools) > 0 && slices.ContainsFunc(c.Pools(), s.IsShared)
}

// OnSharedStorage reports whether the layer and all volumes of a container lie in shared storage pools. Another host
// can then take it over without a copy.
func (s *State) OnSharedStorage(c *cluster.Container) bool {
	return !slices.ContainsFunc(c.Pools(), func(name string) bool { return !s.IsShared(name) })
}

// CheckDiskRefs returns ErrConflict if a container has data for which the state names no disk in a shared storage pool.
func (s *State) CheckDiskRefs(c *cluster.Container) error {
	refs := s.DiskRefs(c)
	if c.HasLayer && refs.Layer == "" {
		return cluster.Refuse(cluster.ErrConflict, "the layer of %s is not in a shared storage pool", c.Ref())
	}
	for _, source := range c.ReplicatedVolumes() {
		if v := s.VolumeBySource(source); v != nil && v.HasData && refs.Volumes[source] == "" {
			return cluster.Refuse(cluster.ErrConflict, "volume %s is not in a shared storage pool", v.Name)
		}
	}
	return nil
}

// sharedSnapshots returns the snapshots of a container that another host can take over. They lack the memory that has
// not reached the storage pool yet.
func (s *State) sharedSnapshots(c *cluster.Container) (kept []cluster.Snapshot) {
	if !s.OnSharedStorage(c) {
		return nil
	}
	refs := s.DiskRefs(c)
	for _, snap := range c.Snapshots {
		if !slices.ContainsFunc(snap.Images(), func(image string) bool { return refs.Snapshots[image] == "" }) {
			snap.Memory = refs.Snapshots[snap.MemoryImage()] != ""
			kept = append(kept, snap)
		}
	}
	return kept
}

// ReportDisks records the disks that Host has for a container in shared storage pools. The owner must commit it before
// anything is written to a new disk that a user could miss. It is idempotent, and fails with ErrStale unless Host is
// the owner in Generation, or the target of the running migration Operation. During a switch to a snapshot or a
// reinstallation, the disks become the current ones when that task succeeds, together with their template.
type ReportDisks struct {
	ID         int              `json:"id" since:"3"`
	Created    time.Time        `json:"created" since:"3"` // of the container
	Host       string           `json:"host" since:"3"`
	Generation uint64           `json:"generation" since:"3"`
	Operation  string           `json:"operation,omitempty" since:"3"`
	Refs       cluster.DiskRefs `json:"refs" since:"3"`
}

// Since implements cluster.Leveled.
func (ReportDisks) Since() cluster.Level { return 3 }

func (c ReportDisks) apply(s *State) (any, error) {
	ct := s.containers.get(c.ID)
	if ct == nil || !ct.Created.Equal(c.Created) {
		return nil, cluster.Refuse(cluster.ErrStale, "container %d no longer exists", c.ID)
	}
	op := s.ActiveMigration(c.ID)
	isTarget := op != nil && op.ID == c.Operation && op.To == c.Host && op.Status == cluster.OpRunning
	isOwner := c.Operation == "" && ct.Host == c.Host && ct.Generation == c.Generation
	task := s.ActiveTask(c.ID)
	replacesLayer := task != nil && (task.Kind == cluster.OpSwitch || task.Kind == cluster.OpReinstall)
	switch {
	case isTarget:
		s.record(s.ContainerStamp(ct), op.ID, c.Refs)
	case isOwner && replacesLayer:
		s.record(s.ContainerStamp(ct), task.ID, c.Refs)
	case isOwner:
		s.recordDisks(ct, c.Refs)
	default:
		return nil, cluster.Refuse(cluster.ErrStale, "%s does not belong to host %q", ct.Ref(), c.Host)
	}
	return nil, nil
}

// commitDisks makes the disks of a migration's target the current ones. Ct and its volumes are on the target.
func (s *State) commitDisks(ct *cluster.Container, op *cluster.Operation) error {
	if len(s.storagePools) == 0 {
		return nil
	}
	refs := cluster.DiskRefs{Volumes: map[string]string{}}
	for _, source := range op.Volumes {
		refs.Volumes[source] = ""
	}
	if r := s.recorded(s.ContainerStamp(ct), op.ID); r != nil {
		refs = r.Refs
		drop(s, &s.disks, r.key())
	} else if s.UsesSharedStorage(ct) {
		return cluster.Refuse(cluster.ErrConflict, "host %s has not reported its disks of %s", op.To, ct.Ref())
	}
	s.recordDisks(ct, refs)
	return nil
}

// commitTaskDisks makes the disks that were reported during a successful task the current ones.
func (s *State) commitTaskDisks(ct *cluster.Container, op *cluster.Operation) {
	if r := s.recorded(s.ContainerStamp(ct), op.ID); r != nil {
		drop(s, &s.disks, r.key())
		s.recordDisks(ct, r.Refs)
	}
}

// holds reports whether the disks of a record are still wanted.
func (s *State) holds(r *diskRecord) bool {
	if r.Operation != "" {
		op := s.operations[r.Operation]
		return op != nil && op.Status == cluster.OpRunning
	}
	if r.Owner.Volume != "" {
		v := s.VolumeBySource(r.Owner.Volume)
		return v != nil && v.LostWith == "" && r.Owner.Same(s.VolumeStamp(v))
	}
	c := s.containers.get(r.Owner.Container)
	return c != nil && r.Owner.Same(s.ContainerStamp(c)) && c.Desired != cluster.WantDestroyed
}

// CheckRelease returns ErrLocked if a disk is the current one of a container or a volume, or may become that.
func (s *State) CheckRelease(ref string) error {
	for _, r := range s.disks {
		if slices.Contains(r.all(), ref) && s.holds(r) {
			return cluster.Refuse(cluster.ErrLocked, "the disk %s is still in use", ref)
		}
	}
	return nil
}

// ReleaseDisk allows a host to delete a disk in a shared storage pool, to which it has given up its entry. It fails
// like CheckRelease.
type ReleaseDisk struct {
	Ref string `json:"ref" since:"3"`
	// Removed names the creator of the disk if another host asks. The error is ErrStale if that host has joined again.
	Removed string `json:"removed,omitempty" since:"3"`
}

// Since implements cluster.Leveled.
func (ReleaseDisk) Since() cluster.Level { return 3 }

func (c ReleaseDisk) apply(s *State) (any, error) {
	if err := s.CheckRelease(c.Ref); err != nil {
		return nil, err
	}
	if c.Removed != "" && s.Host(c.Removed) != nil {
		return nil, cluster.Refuse(cluster.ErrStale, "host %s is a member again", c.Removed)
	}
	var ended []string
	for key, r := range s.disks {
		mayHaveEnded := r.Operation != "" || slices.Contains(r.all(), c.Ref)
		if mayHaveEnded && !s.holds(r) {
			ended = append(ended, key)
		}
	}
	drop(s, &s.disks, ended...)
	return nil, nil
}

// IsReplaced reports whether a takeover has replaced a disk with a clone.
func (s *State) IsReplaced(ref string) bool {
	return slices.ContainsFunc(s.abandoned, func(a abandonedCopy) bool {
		r := s.recorded(a.Stamp, "")
		hasSuccessor := r != nil && s.holds(r) && !slices.Contains(a.Disks, r.Refs.Layer)
		return hasSuccessor && slices.Contains(a.Disks, ref)
	})
}

// LostVolumeOn returns the volume that had a disk when its host was removed, or nil.
func (s *State) LostVolumeOn(ref string) *cluster.Volume {
	for _, r := range s.disks {
		if r.Owner.Volume == "" || r.Refs.Layer != ref {
			continue
		}
		if v := s.VolumeBySource(r.Owner.Volume); v != nil && v.LostWith != "" && r.Owner.Same(s.VolumeStamp(v)) {
			return v
		}
	}
	return nil
}

// noteRemoval lists a host that is being removed in its shared storage pools.
func (s *State) noteRemoval(h *cluster.Host) {
	for _, own := range h.Storage {
		if old := s.storagePools[own.Name]; old.Shared && !slices.Contains(old.Removed, h.Name) {
			p := *old
			p.Removed = append(slices.Clone(old.Removed), h.Name)
			put(s, &s.storagePools, p.Name, &p)
		}
	}
}

// RemovedHostsFor returns the removed hosts after which a host must clean up in a storage pool. That is the duty of the
// pool's first host.
func (s *State) RemovedHostsFor(pool, host string) []string {
	p := s.storagePools[pool]
	if p == nil || len(p.Removed) == 0 {
		return nil
	}
	hosts := s.Hosts()
	first := slices.IndexFunc(hosts, func(h *cluster.Host) bool { return h.StorageNamed(pool) != nil })
	if first < 0 || hosts[first].Name != host {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(p.Removed), func(name string) bool { return s.Host(name) != nil })
}

// LostInTakeover returns what a container on shared storage has only on its owner, as a list for a sentence.
func (s *State) LostInTakeover(c *cluster.Container) (lost []string) {
	hasMemory := c.State == cluster.Suspended || c.State == cluster.Sleeping || c.FailedWithMemory()
	if hasMemory && !s.CanResumeElsewhere(c) {
		lost = append(lost, "its saved memory")
	}
	kept := cluster.Container{Snapshots: s.sharedSnapshots(c)}
	for _, snap := range c.Snapshots {
		if same := kept.Snapshot(snap.Name); same == nil {
			lost = append(lost, "the snapshot "+snap.Name)
		} else if same.Memory != snap.Memory {
			lost = append(lost, "the memory of the snapshot "+snap.Name)
		}
	}
	return lost
}
