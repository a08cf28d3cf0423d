package leader

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Voters is the duty that keeps the raft configuration in line with the hosts. Each term needs a new one.
type Voters struct {
	Host    string
	Store   *store.Store
	Peers   *peer.Client
	Timing  config.Timing
	Started time.Time // when the term started

	downSince map[string]time.Time
}

// Tick updates the members and voters of raft.
func (vt *Voters) Tick(ctx context.Context, now time.Time) error {
	down := map[string]time.Time{}
	for _, h := range vt.Store.State().Hosts() {
		// A new leader first gives gossip time to see all hosts.
		if !vt.Peers.Follows(h.Name) && h.State.Awake() && now.Sub(vt.Started) >= vt.Timing.DeadHost/4 {
			down[h.Name] = cmp.Or(vt.downSince[h.Name], now)
		}
	}
	vt.downSince = down
	return vt.alignMembers(ctx)
}

// Dead reports whether a host has been down, or unable to follow the log, for Timing.DeadHost, as of the last Tick.
func (vt *Voters) Dead(host string) bool {
	since, down := vt.downSince[host]
	return down && time.Since(since) >= vt.Timing.DeadHost
}

// alignMembers sets the raft members to the hosts in the state, and the voters to the result of chooseVoters. It
// promotes before it demotes, and demotes removed and down hosts first.
func (vt *Voters) alignMembers(ctx context.Context) error {
	s := vt.Store.State()
	hosts := s.Hosts()
	if len(hosts) == 0 {
		return nil
	}
	votes := map[string]bool{}
	configured := map[raftstore.Member]bool{}
	members := vt.Store.Raft.Members()
	for _, r := range members {
		configured[r] = true
		if r.Voter {
			votes[r.Name] = true
		}
	}
	voters := chooseVoters(slices.DeleteFunc(slices.Clone(hosts),
		func(h *cluster.Host) bool { return !h.State.Awake() }), vt.Host, hostFacts{
		votes: func(name string) bool { return votes[name] }, alive: vt.Peers.Healthy, dead: vt.Dead,
	})
	setVoter := func(h *cluster.Host, vote bool) error {
		if slices.Contains(voters, h.Name) != vote {
			return nil
		}
		// SetMember reads all members, even if it has nothing to do.
		if !configured[raftstore.Member{Name: h.Name, Address: h.Name, Voter: vote}] {
			if err := vt.Store.Raft.SetMember(h.Name, h.Name, vote); err != nil {
				return err
			}
		}
		if h.Voter == vote {
			return nil
		}
		_, err := vt.Store.Commit(ctx, state.SetVoter{Name: h.Name, Voter: vote})
		return err
	}
	for _, h := range hosts {
		if err := setVoter(h, true); err != nil {
			return err
		}
	}
	for _, r := range members {
		if s.Host(r.Name) == nil {
			if err := vt.Store.Raft.Remove(r.Name); err != nil {
				return err
			}
		}
	}
	for _, alive := range []bool{false, true} { // demoting a live voter first could lose the quorum
		for _, h := range hosts {
			if vt.Peers.Follows(h.Name) != alive {
				continue
			}
			if err := setVoter(h, false); err != nil {
				return err
			}
		}
	}
	return nil
}

// hostFacts describes hosts to chooseVoters. A host that went down only recently is neither alive nor dead.
// An unhealthy host is not alive.
type hostFacts struct{ votes, alive, dead func(name string) bool }

// zoneLabel is the host label that names a failure domain, such as a rack or a power feed.
const zoneLabel = "zone"

// chooseVoters returns the hosts that should vote. It prefers the leader, then voters that are not dead, then live
// non-voters by join time, then dead voters. Zones without a voter come first, then witnesses. A down host is never
// promoted. With too few candidates it returns the current voters, because two voters are worse than one.
func chooseVoters(hosts []*cluster.Host, leader string, f hostFacts) []string {
	const dead, never = 3, 4
	rank := func(h *cluster.Host) int {
		switch votes := f.votes(h.Name); {
		case h.Name == leader:
			return 0
		case votes && !f.dead(h.Name):
			return 1
		case !votes && f.alive(h.Name):
			return 2
		case votes:
			return dead
		}
		return never
	}
	var left []*cluster.Host
	var now []string
	for _, h := range hosts {
		if rank(h) != never {
			left = append(left, h)
		}
		if f.votes(h.Name) {
			now = append(now, h.Name)
		}
	}
	want := cluster.VotersFor(len(hosts))
	if len(left) < want {
		return now
	}
	taken := map[string]bool{}
	penalty := func(h *cluster.Host) int { // penalizes a second voter in a zone, and a dead voter even more
		switch zone := h.Labels[zoneLabel]; {
		case rank(h) == dead:
			return 2
		case zone != "" && taken[zone]:
			return 1
		}
		return 0
	}
	worker := func(h *cluster.Host) int { // a witness is useful only as a voter
		if h.Witness {
			return 0
		}
		return 1
	}
	var out []string
	for range want {
		next := slices.MinFunc(left, func(a, b *cluster.Host) int {
			return cmp.Or(cmp.Compare(min(rank(a), 1), min(rank(b), 1)), cmp.Compare(penalty(a), penalty(b)),
				cmp.Compare(worker(a), worker(b)),
				cmp.Compare(rank(a), rank(b)),
				a.Joined.Compare(b.Joined), strings.Compare(a.Name, b.Name))
		})
		out = append(out, next.Name)
		left = slices.DeleteFunc(left, func(h *cluster.Host) bool { return h == next })
		taken[next.Labels[zoneLabel]] = true
	}
	return out
}
