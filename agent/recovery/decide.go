package recovery

import (
	"cmp"
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// report is what a host says about itself.
type report struct {
	Name    string            `json:"-"` // from its certificate
	Key     string            `json:"-"`
	Address string            `json:"address"`
	Epoch   cluster.Epoch     `json:"epoch"`
	Newer   *cluster.Epoch    `json:"newer,omitempty"` // the epoch that has fenced the host
	Log     raftstore.Summary `json:"log"`
	Stamps  []cluster.Stamp   `json:"stamps,omitempty"` // of its data; only on request
}

// newest returns the newest epoch that the host knows.
func (r report) newest() cluster.Epoch { return *cmp.Or(r.Newer, &r.Epoch) }

// verdict is what a host does when it hears of an epoch.
type verdict int

const (
	stay   verdict = iota
	follow         // enter the epoch and keep the containers running
	fence          // stop voting and fence the containers
)

// judgeEpoch decides what a host does about an epoch. Members holds the keys of the hosts that it knows.
func judgeEpoch(self report, members []string, e cluster.Epoch) verdict {
	switch {
	case !e.Supersedes(self.Epoch):
		return stay
	case e.Base.Before(self.Log.Last) && !slices.Contains(members, e.Founder):
		return stay // the founder had been removed when it ran recover, and must not stop the cluster
	case slices.Contains(e.Kept, self.Key):
		return follow
	}
	return fence
}

// epochGap separates the terms and indexes of an epoch from those of the logs before it. Raft then treats an old log
// like any other that is far behind: it cannot win an election, and the leader replaces it with a snapshot.
const epochGap = 1_000_000

// precedes reports whether everything that a log has seen is before the start of an epoch.
func precedes(m raftstore.Mark, e cluster.Epoch) bool {
	return m.Term < e.Start.Term && max(m.Last.Index, m.Committed.Index) < e.Start.Index
}

// startAfter returns the position at which an epoch starts that replaces the logs of the survivors.
func startAfter(survivors []report) (p cluster.LogPosition) {
	for _, r := range survivors {
		m := r.Log.Mark
		p.Term = max(p.Term, m.Term)
		p.Index = max(p.Index, r.Log.Last.Index, m.Last.Index, m.Committed.Index)
	}
	return cluster.LogPosition{Term: (p.Term/epochGap + 1) * epochGap, Index: (p.Index/epochGap + 2) * epochGap}
}

// canElect reports whether the survivors can elect a leader without help.
func canElect(survivors []report) bool {
	return slices.ContainsFunc(survivors, func(c report) bool {
		votes := 0
		for _, v := range survivors {
			if slices.Contains(c.Log.Voters, v.Name) && v.Log.Mark.Admits(c.Log.Last) &&
				!c.Log.Last.Before(v.Log.Last) {
				votes++
			}
		}
		return slices.Contains(c.Log.Voters, c.Name) && !c.Log.Behind() && votes > len(c.Log.Voters)/2
	})
}

// newestLog returns the survivor with the newest log. A log that has all entries known to be committed is preferred to
// one with a later term, which a leader with an outdated log may have written. Of equal logs it returns the first.
func newestLog(survivors []report) report {
	complete := func(c report) bool {
		return !slices.ContainsFunc(survivors, func(v report) bool { return !c.Log.Last.Reaches(v.Log.Mark.Committed) })
	}
	best := survivors[0]
	for _, r := range survivors[1:] {
		better := best.Log.Last.Before(r.Log.Last)
		if complete(r) != complete(best) {
			better = complete(r)
		}
		if better {
			best = r
		}
	}
	return best
}

// plan decides the outcome for each host and container. The first survivor is this host, state is the result of the log
// of source, and keep names unreachable hosts. It also returns the keys of the hosts that follow the new epoch.
func plan(
	survivors []report, source report, state *state.State, keep []string,
) (p api.RecoverPlan, kept []string, err error) {
	self := survivors[0]
	if state.Settings() == nil {
		return p, nil, api.Errorf(api.CodeRefused,
			"start a host that has one, restore the raft directory from a backup, or see 'Start over without a raft "+
				"log' in docs/recovery.md",
			"cannot recover: no reachable host has a raft log")
	}
	if h := state.Host(self.Name); h == nil || h.Key != self.Key {
		return p, nil, api.Errorf(api.CodeRefused, "run 'vzcluster recover' on "+source.Name,
			"cannot recover on %s: it is not a member according to the newest log, which %s has", self.Name,
			source.Name)
	}
	for _, name := range keep {
		if state.Host(name) == nil {
			return p, nil, api.Errorf(api.CodeNotFound, "'vzcluster host ls' shows the hosts",
				"cannot keep host %q: the cluster has no such host", name)
		}
	}
	p = api.RecoverPlan{
		Epoch: self.Epoch.Number + 1, Host: self.Name, Source: source.Name, Index: source.Log.Last.Index,
		Survivors: []string{}, Kept: []string{}, Lost: []string{}, Unknown: []string{},
	}
	reached := map[string]report{}
	for _, r := range survivors {
		p.Outdated = p.Outdated || !r.Log.Mark.Admits(source.Log.Last)
		if h := state.Host(r.Name); h != nil && h.Key == r.Key {
			reached[r.Name] = r
		} else {
			p.Unknown = append(p.Unknown, r.Name)
		}
	}
	p.Survivors = slices.Sorted(maps.Keys(reached))
	for _, h := range state.Hosts() {
		switch _, up := reached[h.Name]; {
		case up:
		// A parked host is empty, and off on purpose.
		case slices.Contains(keep, h.Name) || h.State == cluster.HostParked:
			p.Kept = append(p.Kept, h.Name)
		default:
			p.Lost = append(p.Lost, h.Name)
			continue
		}
		kept = append(kept, h.Key)
	}
	p.Containers = affected(state, p, survivors)
	return p, kept, nil
}

// affected lists the containers of the hosts that are off, and the survivors' containers that are newer than the state.
func affected(state *state.State, p api.RecoverPlan, survivors []report) []api.AffectedContainer {
	all := []api.AffectedContainer{}
	for _, host := range slices.Concat(p.Lost, p.Kept) {
		for _, c := range state.On(host) {
			outcome := "unavailable until its host rejoins"
			switch {
			case c.InTrash():
				continue
			case c.CheckFailover() == nil && slices.Contains(p.Survivors, c.HA.Standby):
				outcome = "fails over to " + c.HA.Standby +
					", or waits for 'vzcluster failover --force' if the last sync is older than its maximum lag"
			case slices.Contains(p.Kept, host):
				outcome = "unavailable until its host is back"
			}
			all = append(all, api.AffectedContainer{ID: c.ID, Name: c.Name, Host: host, Outcome: outcome})
		}
	}
	for _, r := range survivors {
		for _, st := range r.Stamps {
			if st.Volume != "" || st.Incoming || !state.Predates(st) {
				continue
			}
			a := api.AffectedContainer{
				ID: st.Container, Host: r.Name,
				Outcome: "newer than the log: it is killed, and its data becomes an orphan",
			}
			if c := state.Container(st.Container); c != nil && st.Same(state.ContainerStamp(c)) {
				a.Name = c.Name
				if c.Host == r.Name {
					continue
				}
				a.Outcome += "; until you adopt that, it may show as failed on " + c.Host
			}
			all = append(all, a)
		}
	}
	return all
}

// withSoleVoter returns the state in which only host votes.
func withSoleVoter(s *state.State, host string) *state.State {
	for _, h := range s.Hosts() {
		s, _, _ = s.Apply(state.SetVoter{Name: h.Name, Voter: h.Name == host}) // the host exists
	}
	return s
}
