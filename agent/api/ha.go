package api

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// HA describes the standby of a highly available container.
type HA struct {
	cluster.HA
	// The remaining fields are observed when the request is served.
	LagMS       *int64    `json:"lag_ms,omitempty"`       // nil: no host that responded knows of a complete copy
	SyncedAt    time.Time `json:"synced_at,omitzero"`     // the instant that the standby's copy shows
	Error       string    `json:"error,omitempty"`        // why the last sync failed
	CopiedBytes int64     `json:"copied_bytes,omitempty"` // progress of a sync that compares all data, such as the first
	TotalBytes  int64     `json:"total_bytes,omitempty"`
	Lease       string    `json:"lease,omitempty"`    // "held" or "expired"; empty: the owner has no lease or did not respond
	Warning     string    `json:"warning,omitempty"`  // why the container is not protected as requested
	OldCopy     string    `json:"old_copy,omitempty"` // what the last failover has left behind, where, and until when
}

// The values of HA.Lease.
const (
	LeaseHeld    = "held"
	LeaseExpired = "expired"
)

// FewVoters is the warning for highly available containers in a cluster with fewer than three voters.
const FewVoters = "the cluster has fewer than three voters, so nothing can fail over if its voter dies; add a third host, or a small machine with 'vzcluster join --witness'"

func newHA(h cluster.HA) HA {
	if !h.Enabled() {
		return HA{}
	}
	return HA{HA: h}
}

// RPOOver returns the RPO in milliseconds that results from a request, or 0 if high availability is then off. current
// is the RPO before it. A nil field of the request changes nothing.
func RPOOver(current int64, ha *bool, rpoMS *int64) (int64, error) {
	on := current > 0
	over(&on, ha)
	switch {
	case !on && rpoMS != nil:
		return 0, Errorf(CodeUsage, "use --ha together with --rpo", "an RPO applies only to a highly available container")
	case !on:
		return 0, nil
	case rpoMS == nil && current > 0:
		return current, nil
	case rpoMS == nil:
		return cluster.DefaultRPO.Milliseconds(), nil
	case *rpoMS < cluster.MinRPO.Milliseconds() || *rpoMS > cluster.MaxRPO.Milliseconds():
		return 0, Errorf(CodeUsage, "use a value from 1s to 24h", "invalid RPO of %d ms", *rpoMS)
	}
	return *rpoMS, nil
}

// MaxLagOver is RPOOver for the maximum lag, given the resulting RPO. All values are in milliseconds, and a maximum lag of
// 0 stands for the default.
func MaxLagOver(current, rpoMS int64, maxLagMS *int64) (int64, error) {
	over(&current, maxLagMS)
	switch {
	case rpoMS == 0 && maxLagMS != nil && *maxLagMS != 0:
		return 0, Errorf(CodeUsage, "use --ha together with --max-lag", "a maximum lag applies only to a highly available container")
	case rpoMS == 0:
		return 0, nil
	case current < 0 || current > cluster.MaxLagLimit.Milliseconds():
		return 0, Errorf(CodeUsage, "use a value from the RPO to one year", "invalid maximum lag of %d ms", current)
	case current != 0 && current < rpoMS:
		return 0, Errorf(CodeUsage, "raise --max-lag, or use --max-lag 0 for six times the RPO", "the maximum lag of %s is below the RPO of %s",
			time.Duration(current)*time.Millisecond, time.Duration(rpoMS)*time.Millisecond)
	}
	return current, nil
}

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
