package peer

import (
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/scheduler"
)

// PingReply is the response to a liveness probe.
type PingReply struct {
	Agent string        `json:"agent"`           // the agent's run ID; empty while it shuts down
	Level cluster.Level `json:"level,omitempty"` // its feature level; 0 while it shuts down
}

// InterruptRequest asks a container's host to interrupt and undo a task, a suspend or a sleep.
type InterruptRequest struct {
	Operation string `json:"operation,omitempty"` // the task; empty: a suspend or a sleep
	Reason    string `json:"reason"`
	Kill      bool   `json:"kill,omitempty"` // kill the processes if the work on the container does not end soon
}

// SyncRequest asks a container's host to respond once it has applied the epoch and, if set, the limits, NICs and DNS
// settings.
type SyncRequest struct {
	Epoch    uint64          `json:"epoch"`
	Limits   *cluster.Limits `json:"limits,omitempty"`
	Network  string          `json:"network,omitempty"` // a fingerprint
	DNS      *string         `json:"dns,omitempty"`     // a fingerprint
	Hostname string          `json:"hostname,omitempty"`
	Volumes  string          `json:"volumes,omitempty"` // a fingerprint
}

// RestorableRequest asks a container's host whether it can restore saved memory.
type RestorableRequest struct {
	Snapshot string `json:"snapshot,omitempty"`  // "": the memory of the suspended container
	RAM      int64  `json:"ram"`                 // the limit in bytes; the owner's replica may lag behind
	NewLimit bool   `json:"new_limit,omitempty"` // the request checks a lower limit, and no restore follows
	// Clone asks for a restore as another container, which restarts the services in Restart.
	Clone   bool     `json:"clone,omitempty"`
	Restart []string `json:"restart,omitempty"`
}

// RestorableReply answers a RestorableRequest that was not refused.
type RestorableReply struct {
	Notes []string `json:"notes,omitempty"` // for the user, one sentence each
	// KernelNeeds are the features of newer kernels that the processes of a snapshot use.
	KernelNeeds []string `json:"kernel_needs,omitempty"`
}

// HookRequest asks a host to run a maintenance hook exactly once.
type HookRequest struct {
	Key  string `json:"key"` // idempotency key, the same for each retry
	Hook string `json:"hook"`
	Boot string `json:"boot"` // boot ID when the host's maintenance started; another ID means the hook has run
	// Check only asks whether the hook can run. The answer is an error with api.CodeRefused if it cannot.
	Check bool `json:"check,omitempty"`
}

// FlowCount holds the number of open TCP connections through NAT that depend on a host, and how long that host waits
// for them.
type FlowCount struct {
	Open        int     `json:"open"`
	WaitSeconds float64 `json:"wait_seconds"`
}

// ReleaseRequest asks a host to end its flows through NAT. The response is the number of those that were still open.
type ReleaseRequest struct {
	Off bool `json:"off"` // the host is about to go off, so it keeps none
}

// UsageReport is the resource usage that a host sends to the leader.
type UsageReport struct {
	Uses     map[int]scheduler.Use `json:"uses"` // only containers whose usage changed
	Pressure *api.Pressure         `json:"pressure,omitempty"`
	// Memory and Disk describe the whole host. They include what Uses reports, or has reported, for each container.
	Memory scheduler.Fill `json:"memory,omitzero"`
	Disk   scheduler.Fill `json:"disk,omitzero"`
}

// Orphan is an orphan as its host describes it.
type Orphan struct {
	cluster.Orphan
	Expires time.Time `json:"expires,omitzero"` // zero: never
	Path    string    `json:"path"`
	Bytes   int64     `json:"bytes"`
	Present []string  `json:"present,omitempty"` // digests of its templates that the host has
}

// MembershipReply tells a host whether it was removed from the cluster.
type MembershipReply struct {
	Gone bool `json:"gone"` // the leader has no host with this name and key
	// Leader is set by a follower, because the caller may know no other host.
	Leader Contact `json:"leader,omitzero"`
}

// NotSuspended is the prefix of the detail that a host reports for a container that it failed to suspend.
const NotSuspended = "not suspended: "

// NotStopped is the prefix of the detail that a host reports for a container whose stop waits for a stalled disk.
const NotStopped = "cannot stop yet: "

// WaitsForDisk reports whether a container has that detail.
func WaitsForDisk(c *cluster.Container) bool {
	return c.State == cluster.Stopping && strings.HasPrefix(c.Detail, NotStopped)
}

// WakeRequest is the body of api.RoutePeerWake.
type WakeRequest struct {
	Cause  string   `json:"cause"`
	Frames [][]byte `json:"frames,omitempty"` // that its former host has held
}

// KernelReport tells the leader which features of newer kernels a host lacks, and which its containers use.
type KernelReport struct {
	Lacks cluster.KernelFeatures         `json:"lacks"`
	Needs map[int]cluster.KernelFeatures `json:"needs"` // by CTID
}
