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
// space of its private layer.
func (c *Container) Need() Resources {
	need := c.Limits.Resources()
	if need.Disk = c.LayerSpace(); c.InTrash() {
		return Resources{Disk: need.Disk, Cores: need.Cores}
	}
	need.Guaranteed = c.Rules.Guarantee
	for _, m := range c.Mounts {
		if !m.ReadOnly {
			need.Disk += m.Size
		}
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

// Container is one system container: its settings, its owner, and the owner's last report.
type Container struct {
	ID         int             `json:"id"` // CTID, from 101 up
	Name       string          `json:"name"`
	Project    string          `json:"project,omitempty"` // empty: the default project
	Host       string          `json:"host"`              // the owner; empty: waiting for capacity
	Generation uint64          `json:"generation"`        // incremented by every migration commit
	Desired    Desired         `json:"desired"`
	Epoch      uint64          `json:"epoch"` // incremented by every requested start, stop and restart
	Arrival    Arrival         `json:"arrival,omitzero"`
	State      ContainerState  `json:"state"`
	Detail     string          `json:"detail,omitempty"` // why it failed or was restarted
	Template   string          `json:"template"`
	Digest     string          `json:"digest"` // of the template
	Limits     Limits          `json:"limits"`
	Rules      Rules           `json:"rules,omitzero"`
	Mounts     []Mount         `json:"mounts,omitempty"` // host directories and volumes
	Features   Features        `json:"features,omitempty"`
	Scripts    Scripts         `json:"scripts,omitempty"`
	Hostname   string          `json:"hostname"`
	Addresses  []string        `json:"addresses"` // CIDR notation
	MAC        string          `json:"mac"`
	Network    string          `json:"network,omitempty"`  // qualified name of the network of eth0; empty: the default network
	NICs       []NIC           `json:"nics,omitempty"`     // interfaces other than eth0
	Firewall   *Firewall       `json:"firewall,omitempty"` // nil: allow everything
	Ports      []PublishedPort `json:"ports,omitempty"`    // forwarded to it by every host

	Application Application `json:"application,omitzero"` // overrides the template's image

	NameServers   []string `json:"name_servers,omitempty"`   // empty: the cluster's
	SearchDomains []string `json:"search_domains,omitempty"` // empty: the cluster's
	// DNSSerial is incremented when a host changes its address, because the cluster's name servers are the hosts.
	DNSSerial uint64 `json:"dns_serial,omitempty"`

	// NetworkFault names the addresses and routes that the running container has removed; empty: none.
	NetworkFault string `json:"network_fault,omitempty"`
	// DiskFault is set while the container's disks cannot be used on its host.
	DiskFault *DiskFault `json:"disk_fault,omitempty"`
	// UserData is the input of cloud-init at the first boot. It is a secret, which no response includes.
	UserData string `json:"user_data,omitempty"`

	UIDBase   uint32            `json:"uid_base"` // first of the 65536 host UIDs and GIDs of its user namespace
	Labels    map[string]string `json:"labels,omitempty"`
	Operation string            `json:"operation,omitempty"` // the migration or task that locks it
	Created   time.Time         `json:"created"`
	Restarted int               `json:"restarted,omitempty"`  // number of restarts from disk after a fault or by policy
	Lost      string            `json:"lost,omitempty"`       // the migration that counted the last such restart, until the start is reported
	Placement string            `json:"placement,omitempty"`  // why its first host was chosen
	History   []Event           `json:"history,omitempty"`    // later placement events, oldest first
	Preflight *PreflightResult  `json:"verdict,omitempty"`    // latest preflight; nil: not running, or not checked yet
	GraceMS   int64             `json:"grace_ms,omitempty"`   // stop timeout before it is killed; 0: the default
	OnBoot    OnBoot            `json:"onboot,omitempty"`     // what to do when its host boots
	BootOrder int               `json:"boot_order,omitempty"` // higher values start first
	Restart   RestartPolicy     `json:"restart,omitempty"`    // what to do when its init exits
	Disabled  bool              `json:"disabled,omitempty"`   // stopped and cannot be started
	Text      string            `json:"text,omitempty"`       // the user's description
	Snapshots []Snapshot        `json:"snapshots,omitempty"`  // oldest first
	HA        HA                `json:"ha,omitzero"`          // zero: never highly available
	Trashed   time.Time         `json:"trashed,omitzero"`     // when it was moved to the trash; zero: not in the trash
	Traffic   Traffic           `json:"traffic,omitzero"`     // total on its previous hosts
	Backup    BackupStatus      `json:"backup,omitzero"`      // results of its last backups

	HasLayer    bool   `json:"has_layer,omitempty"`    // its layer was created, so a missing one is an error
	AdoptedFrom string `json:"adopted_from,omitempty"` // ID of the orphan that it was adopted from
	TrashedTick int64  `json:"trashed_tick,omitempty"` // the trash clock when it was destroyed

	// FormerSpace is the Limits.DiskSpace that the private layer keeps until a boot has shrunk it; 0: it has its size.
	FormerSpace int64 `json:"former_space,omitempty"`
	SavedMemory int64 `json:"saved_memory,omitempty"` // bytes that its host last reported for its suspended memory
	// SavedCPUClass is the CPU class of that memory. A running container has the class of its host.
	SavedCPUClass string `json:"saved_cpu_class,omitempty"`

	Replaced bool   `json:"replaced,omitempty"` // it is in the trash because a restored container took its place
	Origin   Origin `json:"origin,omitzero"`    // the container that it continues after a restore; zero: none

	RestoredFrom string `json:"restored_from,omitempty"` // ID of the backup of its origin that it was restored from
}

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
func (c *Container) InTrash() bool { return !c.Trashed.IsZero() }
