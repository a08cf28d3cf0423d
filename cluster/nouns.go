// Package cluster defines the cluster's records (hosts, containers, templates, operations), the commands that change
// them, and the replicated State that the commands apply to.
//
// It owns cluster-wide facts and knows nothing about a host's kernel. It uses no clock, goroutine, file or socket:
// commands carry their own times and IDs. The one rule for callers: values returned by State are shared and must not be
// modified.
package cluster

import (
	"fmt"
	"slices"
	"time"
)

// HostState says whether a host accepts new containers. Liveness is observed separately.
type HostState string

// The states of a host.
const (
	HostActive   HostState = "active"   // accepts containers
	HostCordoned HostState = "cordoned" // keeps its containers, accepts no new ones
	HostParking  HostState = "parking"  // empty, about to be powered off
	HostParked   HostState = "parked"   // powered off on purpose; not a failure
	HostWaking   HostState = "waking"   // powered on, not yet reachable
	HostLeaving  HostState = "leaving"  // empty, about to be removed
)

// Host is a member of the cluster. Its name is its identity in raft, in gossip and in its certificate.
type Host struct {
	Name     string    `json:"name"`
	Address  string    `json:"address"` // host:port of API, raft and migration
	Gossip   string    `json:"gossip"`  // host:port of gossip
	State    HostState `json:"state"`
	Voter    bool      `json:"voter"`
	Capacity Resources `json:"capacity"`
	// Reserve is capacity kept for the host itself. MaxContainers is 0 for no limit.
	Reserve       Resources         `json:"reserve,omitzero"`
	MaxContainers int64             `json:"max_containers,omitempty"`
	Labels        map[string]string `json:"labels,omitempty"`
	Given         map[string]string `json:"given,omitempty"` // labels set by a user; the other labels come from agent.yaml
	Power         Power             `json:"power,omitzero"`  // how to power it off and on
	Since         time.Time         `json:"since,omitzero"`  // time of the last state change
	Detail        string            `json:"detail,omitempty"`
	Serial        string            `json:"serial"` // of its certificate
	Joined        time.Time         `json:"joined"`
	Version       string            `json:"version,omitempty"`
	Boot          string            `json:"boot,omitempty"`    // changes at every boot; a replica that has this value has applied all earlier entries
	Orphans       int               `json:"orphans,omitempty"` // last reported count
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
	if c.InTrash() {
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
func (c *Container) NeedBeside(cores int64) Resources {
	need := c.Need()
	need.Cores = CoresBeside(need.Cores, cores)
	return need
}

// RequiredCores returns the millicores that a migration target must have: the container's limit, capped at the cores of
// its current host (0: unknown). The cap keeps a container migratable if its limit exceeds its host.
func CoresBeside(limit, hostCores int64) int64 {
	if hostCores == 0 {
		return limit
	}
	return min(limit, hostCores)
}

// Container is one system container: its settings, its owner, and the owner's last report.
type Container struct {
	ID         int             `json:"id"` // CTID, from 101 up
	Name       string          `json:"name"`
	Host       string          `json:"host"`       // the owner; empty: waiting for capacity
	Generation uint64          `json:"generation"` // incremented by every migration commit
	Desired    Desired         `json:"desired"`
	Epoch      uint64          `json:"epoch"` // incremented by every requested start, stop and restart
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
	Network    string          `json:"network,omitempty"`  // network of eth0; empty: the default network
	NICs       []NIC           `json:"nics,omitempty"`     // interfaces other than eth0
	Firewall   *Firewall       `json:"firewall,omitempty"` // nil: allow everything
	Ports      []PublishedPort `json:"ports,omitempty"`    // forwarded to it by every host

	NameServers   []string `json:"name_servers,omitempty"`   // empty: the cluster's
	SearchDomains []string `json:"search_domains,omitempty"` // empty: the cluster's

	UIDBase   uint32            `json:"uid_base"` // first of the 65536 host UIDs and GIDs of its user namespace
	Labels    map[string]string `json:"labels,omitempty"`
	Operation string            `json:"operation,omitempty"` // the migration or task that locks it
	Created   time.Time         `json:"created"`
	Restarted int               `json:"restarted,omitempty"`  // number of restarts from disk after a fault
	Lost      string            `json:"lost,omitempty"`       // the migration that counted the last such restart, until the start is reported
	Placement string            `json:"placement,omitempty"`  // why its first host was chosen
	History   []Event           `json:"history,omitempty"`    // later placement events, oldest first
	Verdict   *Verdict          `json:"verdict,omitempty"`    // latest preflight; nil: not running, or not checked yet
	GraceMS   int64             `json:"grace_ms,omitempty"`   // stop timeout before it is killed; 0: the default
	OnBoot    OnBoot            `json:"onboot,omitempty"`     // what to do when its host boots
	BootOrder int               `json:"boot_order,omitempty"` // higher values start first
	Disabled  bool              `json:"disabled,omitempty"`   // stopped and cannot be started
	Text      string            `json:"text,omitempty"`       // the user's description
	Snapshots []Snapshot        `json:"snapshots,omitempty"`  // oldest first
	Replica   Replica           `json:"replica,omitzero"`     // zero: not a replica
	Trashed   time.Time         `json:"trashed,omitzero"`     // when it was moved to the trash; zero: not in the trash
	Traffic   Traffic           `json:"traffic,omitzero"`     // total on its previous hosts

	HasLayer    bool   `json:"has_layer,omitempty"`    // its layer was created, so a missing one is an error
	AdoptedFrom string `json:"adopted_from,omitempty"` // ID of the orphan that it was adopted from
	TrashedTick int64  `json:"trashed_tick,omitempty"` // the trash clock when it was destroyed
}

// Ref returns "name (CTID)" for use in messages.
func (c *Container) Ref() string { return fmt.Sprintf("%s (%d)", c.Name, c.ID) }

// describeAsOwner names the container in an error about a CTID or address that it uses.
func (c *Container) describeAsOwner() string {
	text := fmt.Sprintf("container %d", c.ID)
	if c.InTrash() {
		text += fmt.Sprintf(" in the trash (delete it with 'vzcluster trash empty %d')", c.ID)
	}
	return text
}

// Template is a root file system for containers, identified by the digest of its archive.
type Template struct {
	Name     string    `json:"name"`
	Digest   string    `json:"digest"` // sha256:hex of the uncompressed archive
	Size     int64     `json:"size"`   // bytes of the uncompressed archive
	Init     []string  `json:"init"`   // command of PID 1
	Systemd  bool      `json:"systemd"`
	Prepared []string  `json:"prepared,omitempty"` // changes made to allow live migration, one sentence each
	Hosts    []string  `json:"hosts"`              // hosts that have a copy
	Created  time.Time `json:"created"`
}

// OperationKind identifies what a multi-step operation does.
type OperationKind string

// The kinds of operation.
const (
	OpMigrate     OperationKind = "migrate"
	OpDrain       OperationKind = "drain"
	OpConsolidate OperationKind = "consolidate"
	OpRebalance   OperationKind = "rebalance"
	OpPreempt     OperationKind = "preempt"  // frees capacity for a waiting container of higher priority
	OpMaintain    OperationKind = "maintain" // for each host in turn: drain, run a hook, migrate back
)

// OperationStatus is the progress of an operation.
type OperationStatus string

// The statuses of an operation. The last three are final.
const (
	OpProposed  OperationStatus = "proposed" // a plan that awaits approval
	OpRunning   OperationStatus = "running"
	OpPaused    OperationStatus = "paused"    // a plan that starts no new moves
	OpCommitted OperationStatus = "committed" // a migration that is committed but not finished
	OpDone      OperationStatus = "done"
	OpFailed    OperationStatus = "failed"
	OpAborted   OperationStatus = "aborted"
)

// Operation records a multi-step change, so that a restarted agent or a new leader can finish it or roll it back.
type Operation struct {
	ID         string          `json:"id"`
	Kind       OperationKind   `json:"kind"`
	Status     OperationStatus `json:"status"`
	Container  int             `json:"container,omitempty"`  // migrate; preempt: the waiting container
	Generation uint64          `json:"generation,omitempty"` // migrate: the generation on the source
	From       string          `json:"from,omitempty"`
	To         string          `json:"to,omitempty"`
	Mode       string          `json:"mode,omitempty"` // migrate: one of Modes
	// MaxDowntimeMS limits the downtime; 0 means no limit. The migration is refused if the prediction is higher, and
	// aborted if the limit is exceeded before the commit.
	MaxDowntimeMS int64       `json:"max_downtime_ms,omitempty"`
	Force         bool        `json:"force,omitempty"`   // migrate: terminate exec sessions
	Volumes       []string    `json:"volumes,omitempty"` // migrate: sources of the volumes that migrate too
	Parent        string      `json:"parent,omitempty"`
	Why           string      `json:"why,omitempty"`
	Host          string      `json:"host,omitempty"`      // drain; preempt: where capacity is freed
	Steps         []Move      `json:"steps,omitempty"`     // plan: its moves
	Width         int         `json:"width,omitempty"`     // plan: concurrent moves; 0 means 1
	Partial       bool        `json:"partial,omitempty"`   // plan: skip containers that cannot be migrated
	Automatic     bool        `json:"automatic,omitempty"` // plan: created by the cluster, not by a user
	Freed         []string    `json:"freed,omitempty"`     // plan: hosts that it empties
	Kept          []string    `json:"kept,omitempty"`      // plan: what it skips, and why
	Park          bool        `json:"park,omitempty"`      // plan: power off the freed hosts
	Leave         bool        `json:"leave,omitempty"`     // drain: remove the host afterwards
	Round         *Round      `json:"round,omitempty"`     // maintain
	Error         string      `json:"error,omitempty"`
	Refused       bool        `json:"refused,omitempty"` // aborted by a preflight or a policy, not by a fault
	Started       time.Time   `json:"started"`
	Ended         time.Time   `json:"ended,omitzero"`
	Result        *MoveResult `json:"result,omitempty"`
	Restarted     bool        `json:"restarted,omitempty"` // migrate: a fault lost the memory, and the restart was counted
	Task          *Task       `json:"task,omitempty"`      // task: its parameters

	// CheckpointFailed is set if a migration was aborted because its dump or restore failed.
	CheckpointFailed bool `json:"checkpoint_failed,omitempty"`
	// Offline lets a plan restart containers that cannot be migrated live.
	Offline bool `json:"offline,omitempty"`
}

// Final reports whether the operation has ended.
func (o *Operation) Final() bool {
	return o.Status == OpDone || o.Status == OpFailed || o.Status == OpAborted
}

// Move is one step of a plan.
type Move struct {
	Container int    `json:"container"`
	Name      string `json:"name"`
	From      string `json:"from"`
	To        string `json:"to"`
	Why       string `json:"why"`
	Mode      string `json:"mode,omitempty"`      // empty: live if the container is running
	Operation string `json:"operation,omitempty"` // the migration that executes it
	Status    string `json:"status,omitempty"`    // a Step constant; empty: not started
	Reason    string `json:"reason,omitempty"`    // why it failed or was withdrawn
	// Expected gain, in percentage points of a host, and expected cost.
	Gain float64  `json:"gain,omitempty"`
	Cost MoveCost `json:"cost,omitzero"`
}

// MoveCost is the predicted cost of a migration.
type MoveCost struct {
	Bytes      int64   `json:"bytes"`
	Seconds    float64 `json:"seconds"`
	DowntimeMS float64 `json:"downtime_ms,omitempty"`
	Assumed    bool    `json:"assumed,omitempty"` // defaults were used because the container has never been migrated
}

// The statuses of a plan step.
const (
	StepRunning   = "running"
	StepDone      = "done"
	StepFailed    = "failed"
	StepWithdrawn = "withdrawn" // never started: the plan ended first, or the step became obsolete
)

// Maintenance is the progress of a rolling maintenance.
type Round struct {
	Hosts []string         `json:"hosts"`
	Turn  int              `json:"turn"` // index into Hosts
	Stage MaintenanceStage `json:"stage"`
	Hook  string           `json:"hook,omitempty"` // runs on the host while it is empty
	Boot  string           `json:"boot,omitempty"` // the host's boot ID before the hook
	First int              `json:"first"`          // index of the first plan step that drains the host
	State HostState        `json:"state"`          // the host's state before its maintenance
}

// MaintenanceStage is the current stage of one host's maintenance.
type MaintenanceStage string

// The stages, in order.
const (
	RoundDrain MaintenanceStage = "drain"
	RoundHook  MaintenanceStage = "hook"
	RoundWait  MaintenanceStage = "return" // the hook has started; wait for the host to respond
	RoundFill  MaintenanceStage = "fill"
)

// MoveResult holds the measurements of a migration.
type MoveResult struct {
	From       string  `json:"from"`
	To         string  `json:"to"`
	Mode       string  `json:"mode"`
	DowntimeMS float64 `json:"downtime_ms"`
	TotalMS    float64 `json:"total_ms"`
	Bytes      int64   `json:"bytes"`
	Phases     []Phase `json:"phases"`
	Restarted  bool    `json:"restarted,omitempty"` // a fault lost the memory, so it was restarted from disk
	OOMKills   int64   `json:"oom_kills,omitempty"` // container processes that the OOM killer killed during the migration

	PredictedMS   float64 `json:"predicted_ms,omitempty"`    // downtime predicted just before the freeze
	FixedMS       float64 `json:"fixed_ms,omitempty"`        // part of the downtime that is independent of memory size
	MemoryMS      float64 `json:"memory_ms,omitempty"`       // downtime due to memory size and dirty pages, which post-copy avoids
	MaxDowntimeMS int64   `json:"max_downtime_ms,omitempty"` // the requested limit

	// Inputs for predicting the next migration.
	Memory    int64   `json:"memory,omitempty"`     // bytes of memory in use
	Layer     int64   `json:"layer,omitempty"`      // bytes of files sent
	DirtyRate float64 `json:"dirty_rate,omitempty"` // bytes of memory dirtied per second during the copy

	Traffic Traffic `json:"traffic,omitzero"` // the container's traffic on the source
}

// Phase is one timed part of a migration.
type Phase struct {
	Name string  `json:"name"`
	MS   float64 `json:"ms"`
}

// Progress lists the stages that a migration has started; the last one is current. The source keeps it outside the
// replicated state.
type Progress struct {
	Stages []Stage `json:"stages"`
}

// Stage is one part of a running migration.
type Stage struct {
	Name  string `json:"name"`            // for display
	Bytes int64  `json:"bytes,omitempty"` // sent so far
	Of    int64  `json:"of,omitempty"`    // estimated total; 0: unknown
}

// Token lets one host join once.
type Token struct {
	ID      string    `json:"id"`
	Hash    string    `json:"hash"` // sha256 of the secret, hex
	Created time.Time `json:"created"`
	Expires time.Time `json:"expires"`
	UsedBy  string    `json:"used_by,omitempty"`
}

// Settings holds the cluster-wide values chosen by init.
type Settings struct {
	ID        string `json:"id"`
	CACert    []byte `json:"ca_cert"` // PEM
	CAKey     []byte `json:"ca_key"`  // PEM
	GossipKey []byte `json:"gossip_key"`
	Pool      string `json:"pool"`       // CIDR of container addresses
	PoolFirst string `json:"pool_first"` // first address that may be allocated
	PoolLast  string `json:"pool_last"`
	Gateway   string `json:"gateway"` // default route of containers, empty: none
	// Pool6 is the IPv6 pool, or nil.
	Pool6 *AddressPool `json:"pool6,omitempty"`
}

// VotersFor returns the number of raft voters for n hosts: 1, 3 from three hosts, and 5 from seven.
func VotersFor(n int) int {
	switch {
	case n >= 7:
		return 5
	case n >= 3:
		return 3
	}
	return min(n, 1)
}

// SortHosts orders hosts by name.
func SortHosts(hs []*Host) {
	slices.SortFunc(hs, func(a, b *Host) int {
		if a.Name < b.Name {
			return -1
		}
		if a.Name > b.Name {
			return 1
		}
		return 0
	})
}
