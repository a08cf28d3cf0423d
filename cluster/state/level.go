package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// RaiseLevel records that the cluster uses a feature level. It precedes the first command of that level in the log. It
// fails with ErrNewer unless every host has reported at least that level. The level never falls.
type RaiseLevel struct {
	Level cluster.Level `json:"level"`
}

// Since implements cluster.Leveled. Every level can decode the command, but a lower one stops after it.
func (c RaiseLevel) Since() cluster.Level { return c.Level }

func (c RaiseLevel) apply(s *State) (any, error) {
	if c.Level <= s.level.OrFirst() {
		return nil, nil
	}
	if err := s.CheckHostsHave(c.Level); err != nil {
		return nil, err
	}
	for _, h := range s.hostList() { // it may be about to go back
		if err := s.checkNotRestarting(h.Name); err != nil {
			return nil, err
		}
	}
	s.level = c.Level
	s.touch()
	return nil, nil
}

// Level returns the highest feature level that the cluster has used. No host of a lower level can run in it. Commands
// must use the field instead, because their results also depend on the RaiseLevel to cluster.OldestLevel.
func (s *State) Level() cluster.Level { return max(s.level, cluster.OldestLevel) }

// HostsBelow returns the hosts that last reported a lower level, whether they are up or not, sorted by name.
func (s *State) HostsBelow(level cluster.Level) []*cluster.Host {
	return slices.DeleteFunc(s.Hosts(), func(h *cluster.Host) bool { return h.Level.OrFirst() >= level })
}

// NewestLevel returns the highest level that a host has reported.
func (s *State) NewestLevel() cluster.Level {
	newest := cluster.FirstLevel
	for _, h := range s.hosts {
		newest = max(newest, h.Level)
	}
	return newest
}

// CheckHostsHave fails with ErrNewer, and names the hosts to upgrade, unless every host has reported at least a level.
func (s *State) CheckHostsHave(level cluster.Level) error {
	if older := s.HostsBelow(level); len(older) > 0 {
		return cluster.Refuse(cluster.ErrNewer, "the request needs feature level %d on every host; upgrade %s first",
			level, cluster.HostNames(older))
	}
	return nil
}

// MayUse reports whether the cluster uses a level, or could begin to: every host has it, and none is down.
func (s *State) MayUse(level cluster.Level) bool {
	if s.Level() >= level {
		return true
	}
	down := func(h *cluster.Host) bool {
		return h.State.Awake() && s.timeline.Condition(h.Name) == cluster.TypeHostDown
	}
	return s.CheckHostsHave(level) == nil && !slices.ContainsFunc(s.hostList(), down)
}

// checkLevelOf fails with ErrNewer if a host is too old or too new to join.
func (s *State) checkLevelOf(h *cluster.Host) error {
	level := h.Level.OrFirst()
	newest := s.NewestLevel()
	if least := max(s.level, newest-1); level < least {
		return cluster.Refuse(cluster.ErrNewer, "host %q is too old to join: it has feature level %d, and the cluster "+
			"needs at least level %d; install the version that the other hosts have", h.Name, level, least)
	}
	if older := s.HostsBelow(level - 1); len(older) > 0 {
		return cluster.Refuse(cluster.ErrNewer, "host %q is too new to join: it has feature level %d, which needs at "+
			"least level %d on every host; upgrade %s first, or install their version on %s",
			h.Name, level, level-1, cluster.HostNames(older), h.Name)
	}
	return nil
}

// DescribeUpgrade says which hosts have which version, and what follows from that. It returns "" if all have the same.
func (s *State) DescribeUpgrade() string {
	type build struct {
		level   cluster.Level
		version string
	}
	var builds []build
	hosts := map[build][]*cluster.Host{}
	for _, h := range s.hostList() {
		b := build{h.Level.OrFirst(), cmp.Or(h.Version, "an unknown version")}
		hosts[b] = append(hosts[b], h)
		if len(hosts[b]) == 1 {
			builds = append(builds, b)
		}
	}
	if len(builds) < 2 {
		return ""
	}
	slices.SortStableFunc(builds, func(a, b build) int { return cmp.Compare(b.level, a.level) })
	var parts []string
	for _, b := range builds {
		parts = append(parts, b.version+" on "+cluster.HostNames(hosts[b]))
	}
	text := strings.Join(parts, "; ")
	newest := s.NewestLevel()
	if stopped := s.HostsBelow(s.Level()); len(stopped) > 0 {
		return fmt.Sprintf("%s. Upgrade %s: the cluster already uses features that need a newer agent", text,
			cluster.HostNames(stopped))
	}
	if far := s.HostsBelow(newest - 1); len(far) > 0 {
		return fmt.Sprintf("%s. Upgrade %s now: migration and replication with the newest hosts are refused", text,
			cluster.HostNames(far))
	}
	if older := s.HostsBelow(newest); len(older) > 0 {
		return fmt.Sprintf("%s. Upgrade %s to use the new features", text, cluster.HostNames(older))
	}
	return text
}
