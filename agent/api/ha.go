package api

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// HA describes the standby of a highly available container.
type HA struct {
	RPOMS    int64 `json:"rpo_ms,omitempty"`     // rpo in milliseconds
	MaxLagMS int64 `json:"max_lag_ms,omitempty"` // max_lag in milliseconds
	cluster.HA
	// The remaining fields are observed when the request is served.
	LagMS    *int64    `json:"lag_ms,omitempty"`   // nil: no host that responded knows of a complete copy
	SyncedAt time.Time `json:"synced_at,omitzero"` // the instant that the standby's copy shows
	Error    string    `json:"error,omitempty"`    // why the last sync failed
	Shared   bool      `json:"shared,omitempty"`   // all disks are on shared storage, so the standby needs no copy
	// progress of a sync that compares all data, such as the first
	CopiedBytes int64 `json:"copied_bytes,omitempty"`
	TotalBytes  int64 `json:"total_bytes,omitempty"`
	// "held" or "expired"; empty: the owner has no lease or did not respond
	Lease   string `json:"lease,omitempty"`
	Warning string `json:"warning,omitempty"`  // why the container is not protected as requested
	OldCopy string `json:"old_copy,omitempty"` // what the last failover has left behind, where, and until when
}

// The values of HA.Lease.
const (
	LeaseHeld    = "held"
	LeaseExpired = "expired"
)

// FewVoters is the warning for highly available containers in a cluster with fewer than three voters.
const FewVoters = "the cluster has fewer than three voters, so nothing can fail over if its voter dies; " +
	"add a third host, or a small machine with 'vzcluster join --witness'"

// FailoverRequest asks for a failover.
type FailoverRequest struct {
	TaskRequest
	Force bool `json:"force,omitempty"` // accept any loss: a standby beyond the maximum lag, or a last sync that fails
}

// HostLoss describes what would happen by itself if a host died now.
type HostLoss struct {
	Quorum   bool      `json:"quorum"`   // the other voters are a quorum
	Outcomes []Outcome `json:"outcomes"` // of its containers, and of those whose standby it keeps
}

// Outcome is the effect of a host's loss on one container.
type Outcome struct {
	Container int    `json:"container"`
	Name      string `json:"name"`
	What      string `json:"what"`              // one of the constants below
	Host      string `json:"host,omitempty"`    // that would own it; empty if it stays down
	LostMS    *int64 `json:"lost_ms,omitempty"` // the writes that a failover would lose: the current lag; nil: unknown
	Why       string `json:"why,omitempty"`
}

// The values of Outcome.What.
const (
	FailsOver    = "fails over"
	StaysDown    = "stays down"
	LosesStandby = "loses its standby"
	IsFenced     = "is fenced"
)
