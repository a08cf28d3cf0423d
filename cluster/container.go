package cluster

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// FirstCTID is the lowest container id.
const FirstCTID = 101

// MergeLabels returns old with the changes; an empty value removes a label.
func MergeLabels(old, change map[string]string) map[string]string {
	if len(change) == 0 {
		return old
	}
	labels := map[string]string{}
	maps.Copy(labels, old)
	maps.Copy(labels, change)
	maps.DeleteFunc(labels, func(_, v string) bool { return v == "" })
	return labels
}

// ContainerState is the state that the container's host last reported.
type ContainerState string

// The states of a container.
const (
	Pending    ContainerState = "pending"
	Stopped    ContainerState = "stopped"
	Starting   ContainerState = "starting"
	Running    ContainerState = "running"
	Migrating  ContainerState = "migrating"
	Stopping   ContainerState = "stopping"
	Failed     ContainerState = "failed"
	Suspended  ContainerState = "suspended" // its memory is saved on its host's disk
	Sleeping   ContainerState = "sleeping"  // it is suspended, but should run: its host wakes it on demand
	Destroying ContainerState = "destroying"
	Unknown    ContainerState = "unknown" // its host is unreachable; displayed but never stored
	Fenced     ContainerState = "fenced"  // its lease has expired; displayed by its own host but never stored
)

// Desired is the state that the user requested for a container.
type Desired string

// The desired states.
const (
	WantRunning   Desired = "running"
	WantStopped   Desired = "stopped"
	WantDestroyed Desired = "destroyed"
	WantSuspended Desired = "suspended" // not running, with its memory saved on disk
)

// Need returns the resources that the container reserves, including its volumes. In the trash it reserves only the disk
// space of its private layer, and while it sleeps a share of its memory and CPU.
func (c *Container) Need() Resources { return c.need(c.AwakeNeed()) }

// NeedByLimits returns what Need would return if the container had no demand.
func (c *Container) NeedByLimits() Resources { return c.need(c.Limits.Resources()) }

// AwakeNeed returns the limits of the container, with its reserved demand in place of CPU and memory if it has one.
func (c *Container) AwakeNeed() Resources {
	need := c.Limits.Resources()
	if d := c.ReservedDemand; d.Known() {
		need.MilliCPU = d.MilliCPU
		need.RAM = d.RAM
	}
	return need
}

func (c *Container) need(need Resources) Resources {
	need.Disk = 0
	need = need.WithDisk(c.Storage, c.LayerSpace())
	for _, m := range c.Mounts {
		if m.ReadOnly || c.InTrash() { // it reserves nothing for the volume, but may take it along
			m.Size = 0
		}
		need = need.WithDisk(m.Storage, m.Size)
	}
	if c.InTrash() {
		return Resources{Disk: need.Disk, Cores: need.Cores, Pools: need.Pools}
	}
	need.Guaranteed = c.Rules.Guarantee
	if p := c.Sleep.ReservedPercent; p != 0 {
		need.RAM = max(need.RAM*p/100, need.Guaranteed)
		need.MilliCPU = need.MilliCPU * p / 100
	}
	return need
}

// NeedFrom returns what the container needs on a migration target, given the millicores of its current host.
func (c *Container) NeedFrom(cores int64) Resources {
	need := c.Need()
	need.Cores = RequiredCores(need.Cores, cores)
	return need
}

// RequiredCores returns the millicores that a migration target must have: the container's limit, capped at the cores of
// its current host (0: unknown). The cap keeps a container migratable if its limit exceeds its host.
func RequiredCores(limit, hostCores int64) int64 {
	if hostCores == 0 {
		return limit
	}
	return min(limit, hostCores)
}

// Container is one system container: its identity, its Spec, its Status, and bookkeeping that the API does not show as
// it is stored.
type Container struct {
	ID      int    `json:"id"`                // CTID, from 101 up
	Project string `json:"project,omitempty"` // empty: the default project
	Spec           // Network is a qualified name
	Status

	Scripts Scripts `json:"scripts,omitempty"`
	// UserData is the input of cloud-init at the first boot. It is a secret, which no response includes.
	UserData string `json:"user_data,omitempty"`
	// RootLogin is written into the files before the first boot. NextRootLogin replaces it when a reinstall succeeds.
	RootLogin     RootLogin `json:"root_login,omitzero"`
	NextRootLogin RootLogin `json:"next_root_login,omitzero"`

	Snapshots []Snapshot `json:"snapshots,omitempty"` // oldest first
	HA        HA         `json:"ha,omitzero"`         // zero: it never had a standby
	Arrival   Arrival    `json:"arrival,omitzero"`
	// DNSSerial is incremented when a host changes its address, because the cluster's name servers are the hosts.
	DNSSerial uint64 `json:"dns_serial,omitempty"`
	// DiskFault is set while the container's disks cannot be used on its host.
	DiskFault *DiskFault `json:"disk_fault,omitempty"`

	// FormerSpace is the Limits.DiskSpace that the private layer keeps until a boot has shrunk it; 0: it has its size.
	FormerSpace int64 `json:"former_space,omitempty"`
	SavedMemory int64 `json:"saved_memory,omitempty"` // bytes that its host last reported for its suspended memory
	// SavedCPUClass is the CPU class of that memory. A running container has the class of its host.
	SavedCPUClass string `json:"saved_cpu_class,omitempty"`

	Replaced bool   `json:"replaced,omitempty"` // it is in the trash because a restored container took its place
	Origin   Origin `json:"origin,omitzero"`    // the container that it continues after a restore; zero: none

	RestoredFrom string `json:"restored_from,omitempty"` // ID of the backup of its origin that it was restored from

	// OwnVolumes are the sources of the volumes that a clone or a restore has made for it. In the command that does
	// so, they are the sources of the volumes to copy.
	OwnVolumes []string `json:"own_volumes,omitempty" since:"3"`
	// DropsVolumes deletes its OwnVolumes with it, if it mounts them and no other container does.
	DropsVolumes bool `json:"drops_volumes,omitempty" since:"3"`
}

// Status is what the cluster has decided for a container, and what its host last reported. The API shows all of it.
type Status struct {
	Host       string  `json:"host"`       // the owner; empty while the container waits for capacity
	Generation uint64  `json:"generation"` // increases by one with every committed migration
	Desired    Desired `json:"desired"`
	// set while its project is suspended: running if it starts when the project is resumed, and otherwise stopped
	Held Desired `json:"held,omitempty"`
	// increases with every start, stop and restart that a user requests
	Epoch   uint64         `json:"epoch"`
	GraceMS int64          `json:"grace_ms,omitempty"` // time to exit before it is killed; 0: the default
	State   ContainerState `json:"state"`
	Detail  string         `json:"detail,omitempty"` // why the container failed or was restarted
	Digest  string         `json:"digest"`           // of the template
	// first of the 65536 host UIDs and GIDs of its user namespace
	UIDBase   uint32    `json:"uid_base"`
	Operation string    `json:"operation,omitempty"` // ID of the operation that has locked the container
	Created   time.Time `json:"created"`

	// NetworkFault names the addresses and routes that the running container has removed. In the API, it also
	// describes a fault of the host that affects the container.
	NetworkFault string `json:"network_fault,omitempty"`
	// Pending says why some settings of the running container are not in effect. Its next start applies them.
	Pending string `json:"pending,omitempty" since:"3"`
	// DHCPLeases has one record for each interface that uses DHCP.
	DHCPLeases []DHCPLease `json:"dhcp_leases,omitempty"`
	Sleep      SleepStatus `json:"sleep,omitzero"`
	// Demand is the CPU and memory that it needs according to its measured use. It is zero unless the cluster reserves
	// by demand.
	Demand Demand `json:"demand,omitzero"`
	// ReservedDemand is what it reserves instead of its limits: its demand, within its limits and its guarantee, times
	// the overcommit ratios.
	ReservedDemand Demand `json:"reserved_demand,omitzero"`
	// Lost is the migration that caused the last restart, until the start is reported.
	Lost      string           `json:"lost,omitempty"`
	Restarted int              `json:"restarted,omitempty"` // number of restarts from disk after a fault or by policy
	Placement string           `json:"placement,omitempty"` // why the scheduler chose the first host
	History   []Event          `json:"history,omitempty"`   // later placement decisions, oldest first
	Preflight *PreflightResult `json:"preflight,omitempty"` // the last one; nil: not running, or not checked yet
	Backup    BackupStatus     `json:"backup,omitzero"`     // results of its last backups

	HasLayer    bool      `json:"has_layer,omitempty"`    // its private layer was created, so a missing one is an error
	AdoptedFrom string    `json:"adopted_from,omitempty"` // ID of the orphan that it was adopted from
	Trashed     time.Time `json:"trashed,omitzero"`       // when it was destroyed; zero: not in the trash
	TrashedTick int64     `json:"trashed_tick,omitempty"` // the trash clock when it was destroyed
}

// Startable reports whether the container is neither in the trash, nor disabled, nor in a suspended project.
func (c *Container) Startable() bool { return !c.InTrash() && !c.Disabled && c.Held == "" }

// WantsToRun reports whether the container is to run, at the latest when its project is resumed.
func (s *Status) WantsToRun() bool { return s.Desired == WantRunning || s.Held == WantRunning }

// StartedBut begins the part of Container.Detail that names the disks that a start could not resize or reserve.
const StartedBut = "it has started, but "

// StartWarning returns that part of the detail of a running container, or "".
func (c *Container) StartWarning() string {
	if i := strings.Index(c.Detail, StartedBut); i >= 0 && c.State == Running {
		return c.Detail[i:]
	}
	return ""
}

// Ref returns "name (CTID)" for use in messages.
func (c *Container) Ref() string { return fmt.Sprintf("%s (%d)", c.Name, c.ID) }

// Arrival holds the generation and the epoch that a container had at its last migration commit. From it, the target
// knows whether a restart was requested before it first saw the container.
type Arrival struct {
	Generation uint64 `json:"generation"`
	Epoch      uint64 `json:"epoch"`
}

// Digests returns the templates that the container and its snapshots use.
func (c *Container) Digests() []string {
	out := []string{c.Digest}
	for _, s := range c.Snapshots {
		if !slices.Contains(out, s.Digest) {
			out = append(out, s.Digest)
		}
	}
	return out
}

func (c *Container) BareAddresses() []netip.Addr {
	var out []netip.Addr
	for _, n := range c.AllNICs() {
		for _, text := range n.Addresses {
			if p, err := netip.ParsePrefix(text); err == nil {
				out = append(out, p.Addr())
			}
		}
	}
	return out
}

// TrashTick is how far one TickTrash advances the trash clock. The trash clock counts the time for which a leader has
// watched a trash that is not empty. It does not depend on any wall clock, so a wrong one cannot empty the trash.
const TrashTick = time.Minute

// InTrash reports whether the container was destroyed and can still be restored.
func (s *Status) InTrash() bool { return !s.Trashed.IsZero() }

// TrashedAfter reports whether a container went to the trash after another one. The trash clock comes first, because
// the dates may be from a wrong clock.
func (s *Status) TrashedAfter(other *Container) bool {
	if s.TrashedTick != other.TrashedTick {
		return s.TrashedTick > other.TrashedTick
	}
	return s.Trashed.After(other.Trashed)
}
