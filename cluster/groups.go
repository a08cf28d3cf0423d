package cluster

import (
	"cmp"
	"slices"
	"strings"
)

// groupCount counts the members of a group on one host, in total and by their limits. It is immutable.
type groupCount struct {
	count            int
	perHost, perZone []limitCount // by limit
}

// limitCount counts the containers that have one limit.
type limitCount struct{ limit, containers int }

// with returns the count with a container added (by 1) or removed (by -1).
func (c groupCount) with(r *Rules, by int) groupCount {
	return groupCount{c.count + by, adjust(c.perHost, r.MaxPerHost, by), adjust(c.perZone, r.MaxPerZone, by)}
}

func adjust(counts []limitCount, limit, by int) []limitCount {
	if limit <= 0 {
		return counts
	}
	out := slices.Clone(counts)
	i, found := slices.BinarySearchFunc(out, limit, func(l limitCount, limit int) int { return cmp.Compare(l.limit, limit) })
	if !found {
		out = slices.Insert(out, i, limitCount{limit: limit})
	}
	if out[i].containers += by; out[i].containers == 0 {
		out = slices.Delete(out, i, i+1)
	}
	if len(out) == 0 {
		return nil
	}
	return out
}

func tally(count int, limits []limitCount) Tally {
	t := Tally{Count: count}
	if len(limits) > 0 {
		t.Max = limits[0].limit
	}
	return t
}

// merge adds the tally of another host in the zone.
func (t Tally) merge(o Tally) Tally {
	t.Count += o.Count
	if o.Max > 0 && (t.Max == 0 || o.Max < t.Max) {
		t.Max = o.Max
	}
	return t
}

// Group returns the qualified name of the container's group, or "". Groups of different projects are unrelated.
func (c *Container) Group() string {
	if c.Rules.Group == "" || strings.Contains(c.Rules.Group, "/") { // the scheduler's copies are already qualified
		return c.Rules.Group
	}
	return Qualify(c.Project, c.Rules.Group)
}

func groupKey(group, host string) []byte { return append(append([]byte(group), 0), host...) }

// countGroupMember adds a container to its group's count on a host, or removes it.
func (t *table) countGroupMember(c *Container, host string, by int) {
	if c.Rules.Group == "" {
		return
	}
	key := groupKey(c.Group(), host)
	was, _ := t.groups.get(key)
	if now := was.with(&c.Rules, by); now.count > 0 {
		t.groups.put(key, now)
		return
	}
	t.groups.drop(key)
}

// groupTallies counts the other members of a container's group on a host and in its zone.
func (s *State) groupTallies(c *Container, h *Host) (onHost, inZone Tally) {
	group := c.Group()
	if group == "" {
		return Tally{}, Tally{}
	}
	self := s.containers.get(c.ID)
	it := s.containers.groups.root().Iterator()
	prefix := groupKey(group, "")
	it.SeekPrefix(prefix)
	for key, there, ok := it.Next(); ok; key, there, ok = it.Next() {
		host := string(key[len(prefix):])
		if self != nil && !self.InTrash() && self.Host == host && self.Group() == group {
			there = there.with(&self.Rules, -1)
		}
		if host == h.Name {
			onHost = tally(there.count, there.perHost)
		}
		if s.zone(host) == h.Zone() {
			inZone = inZone.merge(tally(there.count, there.perZone))
		}
	}
	return onHost, inZone
}

func (s *State) zone(host string) string {
	if h := s.hosts[host]; h != nil {
		return h.Zone()
	}
	return ""
}

// candidate describes a host for Admit, without counting the container against itself.
func (s *State) candidate(h *Host, c *Container) Candidate {
	onHost, inZone := s.groupTallies(c, h)
	free := s.Free(h.Name)
	if own := s.claim(s.containers.get(c.ID)); own.holds(h.Name) {
		free = free.Add(own.c.Need())
	}
	return Candidate{Host: h, Free: free, OnHost: onHost, InZone: inZone}
}

// Forbids returns the rule that keeps a container off another host, or "". It does not check capacity.
func (s *State) Forbids(c *Container, host string) string {
	h := s.hosts[host]
	if h == nil {
		return "there is no such host"
	}
	rules := c.PlacementRules()
	if why := rules.HostViolation(h); why != "" {
		return why
	}
	onHost, inZone := s.groupTallies(c, h)
	return c.Rules.GroupViolation(onHost, inZone)
}
