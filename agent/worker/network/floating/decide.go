package floating

import (
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/lease"
)

// action is the next step of a host for one floating address.
type action string

const (
	doNothing        action = "nothing"
	doClaim          action = "claim"            // commit the next term, without a standby
	doAddStandby     action = "add-standby"      // look for a standby, and commit the next term with it
	doYieldToStandby action = "yield-to-standby" // hand over to the standby of the record
	doFindSuccessor  action = "find-successor"   // hand over to any host that is ready; without one, ask decideClaim
	doTakeOver       action = "take-over"        // claim the addresses, if takeoverDue allows it
)

// view is what a host knows about one floating address at one moment.
type view struct {
	host     string
	duration lease.Duration
	record   *cluster.Floating
	claim    *claim          // nil: this host may not use the addresses
	hosts    []*cluster.Host // of the cluster

	hasLeader bool
	leads     bool // this host is the leader
	eligible  bool // this host is active, and does not shut down
	fit       bool // this host's network is ready for the addresses now

	networkFault bool // this host has a lasting cluster.NetworkFault

	age          time.Duration // since this agent learned of the network
	sinceFit     time.Duration // at most age
	sinceRenewal time.Duration // since the last request that the standby granted was sent

	standbyRefused  bool // the standby has asked to be replaced
	yielded         bool // a hand-over has failed, and this host still has the connections
	handOverDelayed bool // the delay after a failed hand-over has not ended
}

// decideHolder decides for the host that the record names as the holder.
func decideHolder(v view) action {
	if v.claim == nil {
		// This host has rebooted, and only the standby knows the connections.
		if v.record.Standby != "" && !v.yielded {
			return doYieldToStandby
		}
		if v.fit {
			return doClaim
		}
	}

	if !v.hasLeader {
		return doNothing
	}
	if v.needsSuccessor() {
		return doFindSuccessor
	}
	return decideClaim(v)
}

// needsSuccessor reports whether the holder should look for another holder now.
func (v view) needsSuccessor() bool {
	if len(v.record.Addresses) == 0 || v.handOverDelayed {
		return false
	}
	if v.fit && v.standbyLost() {
		return false // the search could outlast the lease, so the standby is dropped first
	}

	return v.mustYield() || v.networkFault
}

// mustYield reports whether even a host with a network fault is a better holder than this one.
func (v view) mustYield() bool {
	lastingFault := v.sinceFit > v.duration.Suspect()
	return lastingFault || !v.eligible
}

// candidates returns the hosts in the order in which they are asked to take a role: those with a network fault last,
// or not at all without faulty. Otherwise the standby comes first.
func candidates(hosts []*cluster.Host, standby string, faulty bool) []*cluster.Host {
	var intact, rest []*cluster.Host
	for _, h := range hosts {
		list := &intact
		if h.NetworkFault.Exists() {
			list = &rest
		}
		if h.Name == standby {
			*list = slices.Insert(*list, 0, h)
		} else {
			*list = append(*list, h)
		}
	}
	if !faulty {
		return intact
	}
	return append(intact, rest...)
}

// standbyLost reports whether the lease depends on a standby that is silent or has asked to be replaced.
func (v view) standbyLost() bool {
	if v.claim == nil || v.claim.Standby == "" {
		return false
	}
	return v.standbyRefused || v.sinceRenewal > v.duration.Suspect()
}

// decideClaim decides for a holder that keeps its role, in a cluster with a leader.
func decideClaim(v view) action {
	if v.claim == nil || !v.fit {
		return doNothing
	}

	holdsRequested := v.record.Settled() && slices.Equal(v.claim.Addresses, v.record.Addresses)
	if !holdsRequested || v.claim.Standby != v.record.Standby {
		return doClaim
	}

	// Without another voter, no standby could commit a takeover while this host is down.
	otherVoter := slices.ContainsFunc(v.hosts, func(h *cluster.Host) bool { return h.Voter && h.Name != v.host })
	if v.claim.Standby == "" {
		if otherVoter {
			return doAddStandby
		}
		return doNothing
	}

	standbyActive := slices.ContainsFunc(v.hosts, func(h *cluster.Host) bool {
		return h.Name == v.claim.Standby && h.TakesFloating()
	})
	if v.standbyLost() || !standbyActive || !otherVoter {
		return doClaim
	}
	return doNothing
}

// decideNonHolder decides for every other host.
func decideNonHolder(v view) action {
	if !v.fit {
		return doNothing
	}
	if !v.hasLeader {
		return doNothing // a takeover would fail, and end the grants that the holder needs without a quorum
	}
	if v.record.Standby == v.host {
		return doTakeOver
	}
	if v.record.Holder != "" || !v.eligible {
		return doNothing
	}

	// The leader goes first: in a cluster of two hosts, only it can keep the address without the other.
	if v.leads || v.age > v.duration.Suspect() {
		return doClaim
	}
	return doNothing
}

// takeoverDue reports whether a standby may take over in a term. Tried is the last term in which it has begun to.
func takeoverDue(term, tried uint64, sinceGrant time.Duration, d lease.Duration) bool {
	return sinceGrant >= d.Grant() || tried == term
}

// mayGrant reports whether a host may grant a lease to holder in a term. Tried is the last term in which the host has
// begun to take over. The record may be nil or outdated.
func mayGrant(record *cluster.Floating, holder string, term, tried uint64) bool {
	if term <= tried {
		return false
	}

	replaced := record != nil && record.Term > term && record.Holder != holder
	return !replaced
}

// termEnded reports whether the record or this host's claim shows a later term. Both may be nil.
func termEnded(term uint64, record *cluster.Floating, own *claim) bool {
	if record != nil && record.Term > term {
		return true
	}
	return own != nil && own.Term > term
}
