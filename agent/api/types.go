// Package api defines the agent's HTTP API: the route table, the request and response types, and the error codes. It
// contains no cluster logic. Package client calls the API.
//
// The one rule for callers: send a request to any agent, which forwards it to the leader or to the container's host.
package api

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// KeptLayer is the private layer of a container that has left a host, kept there for a while in case it comes back.
type KeptLayer struct {
	Container int       `json:"container"`
	Disk      int64     `json:"disk"` // bytes
	Since     time.Time `json:"since"`
}

// Listed is what a list shows of a container: a thousand whole ones take long to write and to read.
type Listed struct {
	ID        int                    `json:"id"`
	Name      string                 `json:"name"`
	Host      string                 `json:"host,omitempty"`
	State     cluster.ContainerState `json:"state"`
	Addresses []string               `json:"addresses,omitempty"`
	RAM       int64                  `json:"ram,omitempty"`       // bytes
	MilliCPU  int64                  `json:"milli_cpu,omitempty"` // thousandths of a core
	Template  string                 `json:"template,omitempty"`
	Progress  *cluster.Progress      `json:"progress,omitempty"`
}

// Listed is the part of a container that lists show.
func (c Container) Listed() Listed {
	return Listed{c.ID, c.Name, c.Host, c.State, c.Addresses, c.Limits.RAM, c.Limits.MilliCPU, c.Template, c.Progress}
}

// Status is the cluster on one screen.
type Status struct {
	Host       string      `json:"host"`   // that answered
	Joined     bool        `json:"joined"` // false: this host belongs to no cluster yet
	Leader     string      `json:"leader"` // empty: none is known
	Quorum     bool        `json:"quorum"`
	Full       []string    `json:"full,omitempty"` // voting hosts whose full disks are why nothing, or with a quorum only what frees room, can be done
	Version    string      `json:"version"`
	Hosts      []Host      `json:"hosts"`
	Containers []Container `json:"containers"`
	Operations []Operation `json:"operations"` // not final ones
}

// InitRequest makes the first host of a new cluster.
type InitRequest struct {
	Pool      string `json:"pool"` // CIDR of container addresses; empty: the agent's configuration
	PoolFirst string `json:"pool_first"`
	PoolLast  string `json:"pool_last"`
	Gateway   string `json:"gateway"`
}

// JoinRequest makes the asked host join a cluster.
type JoinRequest struct {
	Address string `json:"address"` // host:port of any member
	Token   string `json:"token"`
}

// EnrollRequest is what a joining host sends to a member.
type EnrollRequest struct {
	Token    string            `json:"token"`
	Name     string            `json:"name"`
	Address  string            `json:"address"`
	Gossip   string            `json:"gossip"`
	CSR      []byte            `json:"csr"` // PEM
	Capacity cluster.Resources `json:"capacity"`
	Labels   map[string]string `json:"labels,omitempty"`
	Version  string            `json:"version"`
}

// EnrollReply makes the joining host a member.
type EnrollReply struct {
	Cert      []byte   `json:"cert"` // PEM, the host's own
	CACert    []byte   `json:"ca_cert"`
	GossipKey []byte   `json:"gossip_key"`
	Gossip    []string `json:"gossip"` // of members
	Hosts     []string `json:"hosts"`  // API addresses of members
}

// TokenRequest asks for a join token.
type TokenRequest struct {
	TTL time.Duration `json:"ttl"` // nanoseconds; 0: one hour
}

// TokenReply carries the secret, once.
type TokenReply struct {
	Token   string    `json:"token"`
	ID      string    `json:"id"`
	Expires time.Time `json:"expires"`
}

// HostStateRequest cordons or activates a host.
type HostStateRequest struct {
	State cluster.HostState `json:"state"`
}

// PlanRequest asks for a drain or a consolidation.
type PlanRequest struct {
	DryRun bool `json:"dry_run"`
	// Offline has containers that cannot be moved live stopped, moved and started again; else they stay.
	Offline bool `json:"offline,omitempty"`
	Max     int  `json:"max,omitempty"` // consolidate: free at most so many hosts, 0: as many as possible
	// Parallel is how many moves are made at once where they do not depend on each other; 0: DefaultParallel.
	Parallel int `json:"parallel,omitempty"`
	// Save keeps the plan for somebody to approve, instead of carrying it out.
	Save bool `json:"save,omitempty"`
	// Partial has what cannot be moved stay where it is and the rest moved; else nothing is.
	Partial   bool     `json:"partial,omitempty"`
	Park      bool     `json:"park,omitempty"`      // consolidate: switch the freed hosts off
	Imbalance int      `json:"imbalance,omitempty"` // rebalance: by how many points of a hundred hosts may differ; 0: 10
	Hosts     []string `json:"hosts,omitempty"`     // maintain: these, one after the other; none: all
	Hook      string   `json:"hook,omitempty"`      // maintain: what is run on each while it is empty
	// Steps is a plan that was saved, to be carried out as it is; empty: a new one is made.
	Steps []cluster.Move `json:"steps,omitempty"`
}

// How many moves of a plan are made at once.
const (
	DefaultParallel = 2
	MaxParallel     = 16
)

// CreateRequest asks for a container.
type CreateRequest struct {
	ID       int               `json:"id,omitempty"`   // 0: the next free one
	Name     string            `json:"name,omitempty"` // empty: ct<ID>
	Template string            `json:"template"`
	Limits   cluster.Limits    `json:"limits"`
	Hostname string            `json:"hostname,omitempty"`
	IP       string            `json:"ip,omitempty"`      // "none", or between commas "auto" (default), "auto4", "auto6" and addresses of the pools
	Network  string            `json:"network,omitempty"` // that eth0 is in; empty: the default one
	Host     string            `json:"host,omitempty"`    // pin; empty: the leader places
	Labels   map[string]string `json:"labels,omitempty"`
	Rules    cluster.Rules     `json:"rules,omitzero"`
	Mounts   []cluster.Mount   `json:"mounts,omitempty"` // one that is not shared needs Host

	Features cluster.Features `json:"features,omitempty"`

	NameServers   []string `json:"name_servers,omitempty"`   // empty: those of the cluster
	SearchDomains []string `json:"search_domains,omitempty"` // empty: that of the cluster

	NICs     []cluster.NIC           `json:"nics,omitempty"` // beside eth0, as in SetRequest.NICAdd
	Publish  []cluster.PublishedPort `json:"publish,omitempty"`
	Firewall *cluster.Firewall       `json:"firewall,omitempty"`

	OnBoot    cluster.OnBoot `json:"onboot,omitempty"`
	BootOrder int            `json:"boot_order,omitempty"`
	Text      string         `json:"text,omitempty"`

	Start bool `json:"start"`
	// WaitForCapacity has it wait where no host has room; else it is refused.
	WaitForCapacity bool `json:"wait_for_capacity,omitempty"`
	Count           int  `json:"count,omitempty"` // in a CreateManyRequest: so many, named NAME-1 and so on; 0: one
}

// ActionRequest goes with start, stop, restart, suspend, resume and destroy.
type ActionRequest struct {
	Wait  time.Duration `json:"wait"`            // how long to wait for the outcome, 0: the default of 60 s
	Force bool          `json:"force"`           // stop, destroy: kill at once; stop: throw the memory of a suspended one away; suspend: end the sessions of exec
	Now   bool          `json:"now,omitempty"`   // destroy: not into the trash
	Grace time.Duration `json:"grace,omitempty"` // stop, restart: how long it may take to end before it is killed, 0: 30 s
}

// ShutdownRequest suspends or stops what runs on the asked host, because that is going down.
type ShutdownRequest struct {
	How string `json:"how,omitempty"` // suspend or stop; empty: as the host is configured
}

// ShutdownReply says how many containers it was about.
type ShutdownReply struct {
	Containers int `json:"containers"`
}

// TaskRequest says how long to wait for something that a container's host does with its disk; the container is locked
// until it has ended, also if nobody waits for it.
type TaskRequest struct {
	Wait time.Duration `json:"wait,omitempty"` // 0: ten minutes
}

// SwitchRequest makes a container what it was at a snapshot.
type SwitchRequest struct {
	TaskRequest
	DiscardMemory bool `json:"discard_memory,omitempty"` // use only the snapshot's disk
}

// SnapshotRequest keeps what a container is now.
type SnapshotRequest struct {
	TaskRequest
	Name   string `json:"name,omitempty"` // empty: after the time
	Text   string `json:"text,omitempty"`
	Memory bool   `json:"memory,omitempty"` // with what runs
}

// ReplicateRequest gives a replica the files that a container has now.
type ReplicateRequest struct {
	TaskRequest
	Name string `json:"name"`           // of the replica
	Host string `json:"host,omitempty"` // where it is made if there is none
}

// CloneRequest makes another container with the same content, on the same host.
type CloneRequest struct {
	TaskRequest
	ID       int               `json:"id,omitempty"`   // 0: the next free one
	Name     string            `json:"name,omitempty"` // empty: ct<ID>
	Hostname string            `json:"hostname,omitempty"`
	IP       string            `json:"ip,omitempty"`
	Labels   map[string]string `json:"labels,omitempty"`   // beside those of the old one
	Snapshot string            `json:"snapshot,omitempty"` // empty: as it is now
	Start    bool              `json:"start,omitempty"`
	MountAdd []cluster.Mount   `json:"mount_add,omitempty"` // in place of what the old one has on the same path, or beside it
	MountDel []string          `json:"mount_del,omitempty"` // paths of what the old one has, and the new one is to go without
}

// ReinstallRequest has a container begin again from a template.
type ReinstallRequest struct {
	TaskRequest
	Template string   `json:"template,omitempty"` // empty: its own
	Keep     []string `json:"keep,omitempty"`     // paths inside that stay
}

// RestoreRequest takes a container out of the trash.
type RestoreRequest struct {
	Name string `json:"name,omitempty"` // a new one; empty: the old one
}

// MigrateRequest moves a container.
type MigrateRequest struct {
	To   string `json:"to,omitempty"`   // empty: the scheduler chooses
	Mode string `json:"mode,omitempty"` // live (default), near-live, offline, auto
	// MaxDowntimeMS is the longest downtime that is wanted, zero for any: the migration is refused when more is predicted,
	// and given up when it is over before the hand-over.
	MaxDowntimeMS int64 `json:"max_downtime_ms,omitempty"`
	CheckOnly     bool  `json:"check_only,omitempty"`
	Force         bool  `json:"force,omitempty"` // end the sessions of exec that are in the way
}

// Chooses says that the mode is left to the leader. With none named, that is one in which the container stays alive.
func (r MigrateRequest) Chooses() bool { return r.Mode == "" || r.Mode == ModeAuto }

// ModeAuto has the leader choose: live, or near-live where something is in the way of it.
const ModeAuto = "auto"

// Modes are those that a MigrateRequest may name.
func Modes() []string { return append(cluster.Modes(), ModeAuto) }

// Verdict says whether a container can be migrated live.
type Verdict struct {
	OK       bool      `json:"ok"`
	To       string    `json:"to,omitempty"`
	Blockers []Blocker `json:"blockers"`
	Notes    []string  `json:"notes,omitempty"` // what a live move would lose without failing
	RAM      int64     `json:"ram,omitempty"`   // bytes of memory that it uses now
}

// Blocker is one thing that keeps a container from being moved live.
type Blocker = cluster.Blocker

// PlaceReply explains a placement.
type PlaceReply struct {
	Host  string      `json:"host"` // empty: nowhere
	Why   string      `json:"why"`
	Hosts []PlaceHost `json:"hosts"` // every host and its reason
	// When it fits nowhere, but moves of containers of a lower priority make room: where, and which.
	CapacityOn string         `json:"capacity_on,omitempty"`
	Moves      []cluster.Move `json:"moves,omitempty"`
}

// PlaceHost is one host's part of a placement decision.
type PlaceHost struct {
	Host   string            `json:"host"`
	Fits   bool              `json:"fits"`
	Score  float64           `json:"score"`
	Free   cluster.Resources `json:"free"`
	Reason string            `json:"reason"`
}

// CapacityReply is how many more containers of a shape fit.
type CapacityReply struct {
	Now       int    `json:"now"`
	AfterLoss int    `json:"after_loss"` // with any one host dead, its protected containers placed elsewhere
	Worst     string `json:"worst"`      // the host whose loss leaves so little
}

// WhatIfReply is what the loss of a host would mean.
type WhatIfReply struct {
	Host      string         `json:"host"`
	Why       string         `json:"why"`       // in one sentence
	Protected int            `json:"protected"` // containers on it that count
	Homes     []cluster.Move `json:"homes"`     // where they would fit
	Unplaced  []Unplaced     `json:"unplaced"`  // those that would fit nowhere
}

// Unplaced is a container for which there would be no room.
type Unplaced struct {
	Container int    `json:"container"`
	Name      string `json:"name"`
	Why       string `json:"why"`
}

// Finding is one line of the doctor.
type Finding struct {
	Name    string `json:"name"`
	OK      bool   `json:"ok"`
	Found   string `json:"found"`
	Costs   string `json:"costs,omitempty"`  // the feature that is lost without it
	Remedy  string `json:"remedy,omitempty"` // the command that mends it
	Warning bool   `json:"warning,omitempty"`
}

// Exec is the first websocket message (text) of an exec session. After it, binary messages carry one channel byte and
// data: 0 stdin, 1 stdout, 2 stderr, 3 resize (JSON Resize), 4 end of stdin, 6 signal (its number as text), 7 that many bytes
// of stdin are inside (as text; 0: its end is); the last message is 5 with ExecExit as JSON.
type Exec struct {
	Args []string `json:"args"`
	Env  []string `json:"env,omitempty"`
	User string   `json:"user,omitempty"` // "name", "uid", or either with ":group"; empty: root
	Dir  string   `json:"dir,omitempty"`  // to begin in; empty: the user's home
	TTY  bool     `json:"tty"`
	Rows uint16   `json:"rows,omitempty"`
	Cols uint16   `json:"cols,omitempty"`

	Session string `json:"session"`          // letters and digits, nobody else's
	Attach  bool   `json:"attach,omitempty"` // go on with that session, which has begun
	Got     int64  `json:"got,omitempty"`    // bytes of its output that have come so far
	Given   int64  `json:"given,omitempty"`  // bytes of its input that are known to be inside
}

// Console is the session that a container has for all its users, one after another: its command goes on when they leave.
const Console = "console"

// Channels of an exec session.
const (
	ExecStdin byte = iota
	ExecStdout
	ExecStderr
	ExecResize
	ExecStdinEnd
	ExecDone
	ExecSignal
	ExecTaken
)

// MaxExecMessage bounds one message of an exec session, in bytes with its channel byte; both sides enforce it.
const MaxExecMessage = 1 << 20

// ExecWindow is how many bytes of stdin a client may send ahead of what is inside.
const ExecWindow = 512 << 10

// Resize is a terminal's new size.
type Resize struct {
	Rows uint16 `json:"rows"`
	Cols uint16 `json:"cols"`
}

// ExecExit ends an exec session.
type ExecExit struct {
	Code  int    `json:"code"`
	Error *Error `json:"error,omitempty"`
	Moved bool   `json:"moved,omitempty"` // the command goes on where the container is now: attach there
	Again bool   `json:"again,omitempty"` // the container has left before the command began: ask again
	Lost  bool   `json:"lost,omitempty"`  // with Error: something was lost since the user was there, who need not come back
}
