package raftstore

import (
	"cmp"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// lostLeader is a leader that stopped sending, and the time of its last message.
type lostLeader struct {
	name  string
	since time.Time
}

// MissingFor returns how long ago a lost leader sent its last message to this replica. It returns 0 for any other host,
// and once the lost leader has responded again.
func (s *Store) MissingFor(name string) time.Duration {
	if lost := s.lost.Load(); lost != nil && lost.name == name {
		return time.Since(lost.since)
	}
	return 0
}

func (s *Store) heardFrom(name string) {
	if lost := s.lost.Load(); lost != nil && lost.name == name {
		s.lost.CompareAndSwap(lost, nil)
	}
}

// stagger is the time between the campaigns of two voters. It must exceed the time that a campaign takes, or the two
// split the vote.
func (c Config) stagger() time.Duration { return c.HeartbeatTimeout / 6 }

// watchLeader makes a follower notice a silent leader after HeartbeatTimeout. Raft alone checks at random intervals and
// needs up to three times as long, and a voter refuses all candidates until it has noticed.
func (s *Store) watchLeader() {
	step := s.cfg.stagger()
	leader := ""
	contact := s.raft.LastContact()
	start := time.Now()
	for wait := time.Duration(0); ; {
		due := time.Now().Add(wait)
		select {
		case <-s.stop:
			return
		case <-time.After(wait):
		}
		late := time.Since(due)
		name, _ := s.Leader()
		if last := s.raft.LastContact(); !last.Equal(contact) {
			contact = last
			start = last
			s.heardFrom(name)
		} else if late > step/2 {
			start = start.Add(late) // this process did not run, so it could not receive anything
		}
		silent := time.Since(start)
		timeout := s.adjustTimeout()
		if silent >= timeout && leader != "" && leader != s.cfg.Name {
			s.lost.Store(&lostLeader{leader, contact})
		}
		leader = cmp.Or(name, leader)
		wait = step
		// Nothing can be due before the last step of the timeout. The shorter timeout applies after a promotion.
		quiet := s.cfg.HeartbeatTimeout - step
		if state := s.raft.State(); state != raft.Follower {
			if state == raft.Leader {
				wait = quiet // the timeout begins when it steps down
			}
			continue
		}
		left := timeout + time.Duration(campaignRank(s.Members(), s.cfg.Name, leader))*step - silent
		if left > 0 && !s.soleVoter() {
			wait = min(max(step, timeout-step-silent), quiet, left)
		} else {
			s.checkHeartbeat()
		}
	}
}

// adjustTimeout sets and returns the time after which this replica gives up a silent leader. A replica without a vote
// gets fewer heartbeats, and waits twice as long. No election waits for it.
func (s *Store) adjustTimeout() time.Duration {
	s.reloading.Lock()
	defer s.reloading.Unlock()
	c := s.raft.ReloadableConfig()
	want := c
	want.HeartbeatTimeout = s.cfg.HeartbeatTimeout
	want.ElectionTimeout = s.cfg.ElectionTimeout
	if lacksVote(s.raft, raft.ServerID(s.cfg.Name)) {
		want.HeartbeatTimeout = 2 * want.HeartbeatTimeout
		want.ElectionTimeout = 2 * want.ElectionTimeout
	}
	if want != c {
		_ = s.raft.ReloadConfig(want) // it is valid if the configuration was
	}
	return want.HeartbeatTimeout
}

// campaignRank returns the position of a voter in the order in which the voters campaign after they lost leader. It is
// 0 for a replica without a vote.
func campaignRank(members []Member, name, leader string) int {
	// So that every voter leads in turn.
	after := slices.IndexFunc(members, func(m Member) bool { return m.Name == leader }) + 1
	voters := slices.DeleteFunc(slices.Concat(members[after:], members[:after]),
		func(m Member) bool { return !m.Voter || m.Name == leader })
	return max(0, slices.IndexFunc(voters, func(m Member) bool { return m.Name == name }))
}

// checkHeartbeat makes raft compare the time of its last contact with HeartbeatTimeout now, or as a leader request its
// next heartbeats at once. Raft does that whenever the timeout is lowered.
func (s *Store) checkHeartbeat() {
	s.reloading.Lock()
	defer s.reloading.Unlock()
	normal := s.raft.ReloadableConfig()
	raised := normal
	raised.HeartbeatTimeout++
	raised.ElectionTimeout++
	_ = s.raft.ReloadConfig(raised) // both are valid if the configuration was
	_ = s.raft.ReloadConfig(normal)
}

// preVote asks for a pre-vote, and asks again after a refusal. The first voter to campaign is always refused, because
// the others have not noticed the loss yet. If only its log is complete, nobody else can win, and raft would repeat the
// campaign only after ElectionTimeout.
func (s *Store) preVote(req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse, send func() error) error {
	// Pooled connections to a host that has restarted fail at once, and each failure removes one from the pool.
	ask := func() error {
		start := time.Now()
		for i := 0; ; i++ {
			if err := send(); err == nil || i == maxPool || time.Since(start) > s.cfg.stagger() {
				return err
			}
		}
	}
	if err := ask(); err != nil || resp.Granted || resp.Term > req.Term {
		return err
	}
	select {
	case <-s.stop:
		return nil
	case <-time.After(s.cfg.stagger() * 5 / 2): // between the campaigns of two other voters
	}
	if r := s.started.Load(); r == nil || r.State() != raft.Candidate || r.CurrentTerm() >= req.Term {
		return nil
	}
	return ask()
}
