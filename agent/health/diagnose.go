// Package health finds hosts that gossip but cannot follow the replicated log. Each host diagnoses itself and gossips
// the result, because gossip needs neither the disk, nor certificates, nor the agent's TCP port. Every host derives the
// same faults from those reports.
//
// The one rule for callers: a fault is a hint like gossip itself; it never proves that a host's containers have
// stopped.
package health

import (
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster/gossip"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
)

// threshold is the number of consecutive observations after which a symptom is a fault. Counting observations instead
// of time keeps a host that was paused, or is short of CPU, from blaming itself.
const threshold = 10

// observation is what a host knows about itself at one moment.
type observation struct {
	raftstore.Progress
	now                time.Time // by the host's clock
	validFrom, validTo time.Time // of the host's certificate
	leads              bool
	storageFault       string // why the data directory cannot be written
	leader             string // according to raft, or else to gossip; "" if there is none or this host leads
	pingErr            error  // of the last call to the leader
	leaderCommitted    uint64 // the leader's commit index at the last successful call
}

// diagnosis turns a series of observations into reports. The zero value is ready to use.
type diagnosis struct {
	last                                        observation
	unreachable, silent, behind, early, expired int // consecutive observations with each symptom
}

// next returns the report for the next observation. A reason does not contain values that change while the fault lasts,
// because each change is broadcast.
func (d *diagnosis) next(o observation) gossip.Health {
	count := func(n *int, symptom bool) {
		*n++
		if !symptom {
			*n = 0
		}
	}
	// Without a leader no host can follow, and none is to blame. A new leader gets the full time to reach this host.
	sameLeader := o.leader != "" && o.leader == d.last.leader
	count(&d.unreachable, sameLeader && o.pingErr != nil)
	count(&d.silent, sameLeader && o.Contact.Equal(d.last.Contact))
	hasLeader := o.leader != "" || o.leads
	stalled := o.Applied == d.last.Applied && o.Applied < max(o.Committed, o.leaderCommitted)
	count(&d.behind, hasLeader && stalled)
	count(&d.early, o.now.Before(o.validFrom))
	count(&d.expired, o.now.After(o.validTo))
	d.last = o

	report := gossip.Health{Leads: o.leads}
	if d.unreachable >= threshold/2 { // early, so that the reports of all hosts are known before one blames itself
		report.Unreachable = o.leader
	}
	switch {
	case d.early >= threshold:
		report.Reason = "its clock is wrong: its certificate is not valid before " +
			o.validFrom.UTC().Format(time.RFC3339)
	case d.expired >= threshold: // a host that was off for long first renews its certificate
		report.Reason = "its clock is wrong, or its certificate expired on " + o.validTo.UTC().Format(time.RFC3339)
	case o.Stalled:
		report.Reason = "its disk is stalled: a write to the cluster state does not finish"
	case errors.Is(o.WriteErr, syscall.ENOSPC), errors.Is(o.WriteErr, syscall.EDQUOT):
		report.Reason = "its disk is full: it cannot write the cluster state"
	case o.WriteErr != nil:
		report.Reason = "its disk fails: it cannot write the cluster state" + errno(o.WriteErr)
	case d.silent >= threshold && o.pingErr != nil:
		report.Reason = fmt.Sprintf("it has no connection to the leader %s%s; "+
			"check the firewall for the agent's TCP port", o.leader, errno(o.pingErr))
	case d.silent >= threshold:
		report.Reason = fmt.Sprintf(
			"it receives nothing from the leader %s; check the firewall for the agent's TCP port", o.leader,
		)
	case d.behind >= threshold*3/2: // after a long absence, raft waits up to 10 s before it sends entries again
		report.Reason = "it does not apply the changes that the cluster has committed"
	case d.unreachable >= threshold:
		report.Reason = fmt.Sprintf("it cannot connect to the leader %s%s; check the firewall for the agent's TCP port",
			o.leader, errno(o.pingErr))
		report.Outbound = true
	case o.storageFault != "":
		report.Reason = o.storageFault
		report.Follows = true
	case o.Full:
		report.Reason = "its disk is full: the space reserved for the cluster state is running out"
		report.Follows = true
	}
	return report
}

// errno returns the system error in err as " (text)", or "".
func errno(err error) string {
	if n, ok := errors.AsType[syscall.Errno](err); ok {
		return " (" + n.Error() + ")"
	}
	return ""
}

// assess returns the faults of the live hosts. If most hosts cannot connect to the leader, or the leader cannot follow
// its own log, the fault is the leader's and not theirs.
func assess(reports map[string]gossip.Health) map[string]peer.Fault {
	complaints := map[string]int{}
	for _, r := range reports {
		complaints[r.Unreachable]++
	}
	shunned := func(host string) bool { return complaints[host] >= 2 && 2*complaints[host] > len(reports)-1 }
	faults := map[string]peer.Fault{}
	for host, r := range reports {
		leader := reports[r.Unreachable]
		leaderStalled := leader.Reason != "" && !leader.Follows
		leaderAtFault := shunned(r.Unreachable) || leaderStalled
		excused := r.Outbound && leaderAtFault
		follows := r.Reason == "" || r.Follows
		switch {
		case shunned(host) && follows:
			faults[host] = peer.Fault{
				Reason: "most hosts cannot connect to it; check the firewall for the agent's TCP port",
			}
		case r.Reason != "" && !excused:
			faults[host] = peer.Fault{Reason: r.Reason, Follows: r.Follows}
		}
	}
	return faults
}
