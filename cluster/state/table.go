package state

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// groupCount counts the members of a group on one host, in total and by their limits. It is immutable.
type groupCount struct {
	count            int
	perHost, perZone []limitCount // by limit
}

// limitCount counts the containers that have one limit.
type limitCount struct{ limit, containers int }

// with returns the count with a container added (by 1) or removed (by -1).
func (c groupCount) with(r *cluster.Rules, by int) groupCount {
	return groupCount{c.count + by, adjust(c.perHost, r.MaxPerHost, by), adjust(c.perZone, r.MaxPerZone, by)}
}

func adjust(counts []limitCount, limit, by int) []limitCount {
	if limit <= 0 {
		return counts
	}
	out := slices.Clone(counts)
	i, found := slices.BinarySearchFunc(out, limit,
		func(l limitCount, limit int) int { return cmp.Compare(l.limit, limit) })
	if !found {
		out = slices.Insert(out, i, limitCount{limit: limit})
	}
	out[i].containers += by
	if out[i].containers == 0 {
		out = slices.Delete(out, i, i+1)
	}
	if len(out) == 0 {
		return nil
	}
	return out
}

func tally(count int, limits []limitCount) cluster.Tally {
	t := cluster.Tally{Count: count}
	if len(limits) > 0 {
		t.Max = limits[0].limit
	}
	return t
}

// mergeTally adds the tally of another host in the zone.
func mergeTally(t cluster.Tally, o cluster.Tally) cluster.Tally {
	t.Count += o.Count
	stricter := t.Max == 0 || o.Max < t.Max
	if o.Max > 0 && stricter {
		t.Max = o.Max
	}
	return t
}

func groupKey(group, host string) []byte { return append(append([]byte(group), 0), host...) }

// countGroupMember adds a container to its group's count on a host, or removes it.
func (t *table) countGroupMember(c *cluster.Container, host string, by int) {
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
func (s *State) groupTallies(c *cluster.Container, h *cluster.Host) (onHost, inZone cluster.Tally) {
	group := c.Group()
	if group == "" {
		return cluster.Tally{}, cluster.Tally{}
	}
	self := s.containers.get(c.ID)
	selfCounted := self != nil && !self.InTrash() && self.Group() == group

	prefix := groupKey(group, "")
	s.containers.groups.walk(prefix, func(key []byte, there groupCount) bool {
		host := string(key[len(prefix):])
		if selfCounted && self.Host == host {
			there = there.with(&self.Rules, -1)
		}
		if host == h.Name {
			onHost = tally(there.count, there.perHost)
		}
		if s.zone(host) == h.Zone() {
			inZone = mergeTally(inZone, tally(there.count, there.perZone))
		}
		return false
	})
	return onHost, inZone
}

func (s *State) zone(host string) string {
	if h := s.hosts[host]; h != nil {
		return h.Zone()
	}
	return ""
}

// candidate describes a host for Admit, without counting the container against itself.
func (s *State) candidate(h *cluster.Host, c *cluster.Container) cluster.Candidate {
	onHost, inZone := s.groupTallies(c, h)
	site := cluster.Candidate{Host: h, Free: s.Free(h.Name), OnHost: onHost, InZone: inZone}
	if own := s.claim(s.containers.get(c.ID)); own.holds(h.Name) {
		reserved := own.c.Need()
		site.Free = site.Free.Add(reserved)
		site.HasDisks = reserved.Pools == c.Need().Pools
	}
	return site
}

// Forbids returns the rule that keeps a container off another host, or "". It does not check capacity.
func (s *State) Forbids(c *cluster.Container, host string) string {
	h := s.hosts[host]
	if h == nil {
		return "there is no such host"
	}
	rules := s.Constrained(c).PlacementRules()
	if why := rules.HostViolation(h); why != "" {
		return why
	}
	if why := h.StorageViolation(c.Need().Pools); why != "" {
		return why
	}
	onHost, inZone := s.groupTallies(c, h)
	return c.Rules.GroupViolation(onHost, inZone)
}

// table holds the containers and their indexes, so that the cost of a command does not grow with their number. It is
// persistent, like tree.
type table struct {
	byID      tree[*cluster.Container]
	byName    tree[*cluster.Container]
	byHost    tree[*cluster.Container] // host, 0, CTID
	ha        tree[*cluster.Container] // by CTID: those that need a standby
	use       tree[hostUse]            // by host
	addresses tree[int]                // address to CTID
	macs      tree[int]                // MAC address to CTID, unless it follows from the CTID
	uids      tree[int]                // containers per UID range
	digests   tree[int]                // containers per template digest and project, counting snapshots
	groups    tree[groupCount]         // group, 0, host
	projects  tree[cluster.Usage]      // by stored project
	taken     tree[int]                // addresses by stored project, 0, network
	traits    tree[*cluster.Container] // Trait, CTID
	n         int                      // containers

	free freeHints
}

// hostUse is what containers, standbys and incoming migrations reserve on a host.
type hostUse struct {
	reserved   cluster.Resources
	containers int // excludes standbys and incoming migrations
}

func newTable() table {
	return table{
		byID: newTree[*cluster.Container](), byName: newTree[*cluster.Container](),
		byHost: newTree[*cluster.Container](),
		use:    newTree[hostUse](), addresses: newTree[int](), uids: newTree[int](), digests: newTree[int](),
		groups: newTree[groupCount](), ha: newTree[*cluster.Container](), projects: newTree[cluster.Usage](),
		macs: newTree[int](), taken: newTree[int](), traits: newTree[*cluster.Container](),
		free: freeHints{uids: newTree[struct{}](), addresses: newTree[netip.Addr]()},
	}
}

// uint32Key returns a key that sorts numerically.
func uint32Key(n uint32) []byte { return binary.BigEndian.AppendUint32(nil, n) }

func hostKey(host string, id int) []byte {
	return binary.BigEndian.AppendUint32(append([]byte(host), 0), uint32(id))
}

func (t *table) get(id int) *cluster.Container {
	if id < 0 || id > cluster.MaxCTID {
		return nil
	}
	c, _ := t.byID.get(uint32Key(uint32(id)))
	return c
}

func (t *table) named(project, name string) *cluster.Container {
	c, _ := t.byName.get([]byte(project + "/" + name))
	return c
}

func (t *table) len() int { return t.n }

// all returns the containers, sorted by CTID.
func (t *table) all() []*cluster.Container { return list(&t.byID, t.len()) }

func (t *table) on(host string) []*cluster.Container {
	var out []*cluster.Container
	t.byHost.walk(append([]byte(host), 0), func(_ []byte, c *cluster.Container) bool {
		out = append(out, c)
		return false
	})
	return out
}

func list(containers *tree[*cluster.Container], n int) []*cluster.Container {
	out := make([]*cluster.Container, 0, n)
	containers.walk(nil, func(_ []byte, c *cluster.Container) bool {
		out = append(out, c)
		return false
	})
	return out
}

func (t *table) usage(host string) hostUse {
	u, _ := t.use.get([]byte(host))
	return u
}

// claim is a container's reservation on its host, on its standby's host and, during a migration, on the target.
type claim struct {
	c  *cluster.Container
	to string // migration target, or empty
	// moved is the record after a move to another storage pool that is in progress, or nil. The hosts that will have a
	// copy there reserve space in both storage pools.
	moved *cluster.Container
}

// holds reports whether the claim includes a host other than the owner.
func (k claim) holds(host string) bool {
	if k.c == nil {
		return false
	}
	return k.to == host || k.c.HA.Standby == host
}

// needOn returns what the claim reserves on one of its hosts.
func (k claim) needOn(host string) cluster.Resources {
	leaves := host == k.c.Host && k.to != ""
	switch {
	case k.moved == nil || leaves:
		return k.c.Need()
	case host == k.to && host != k.c.HA.Standby:
		return k.moved.Need()
	}
	return k.c.Need().Add(growth(k.c, k.moved))
}

// begin makes changes in place until end. Copies of the table from before begin are unaffected.
func (t *table) begin() {
	t.byID.begin()
	t.byName.begin()
	t.byHost.begin()
	t.use.begin()
	t.addresses.begin()
	t.macs.begin()
	t.uids.begin()
	t.digests.begin()
	t.groups.begin()
	t.ha.begin()
	t.projects.begin()
	t.taken.begin()
	t.traits.begin()
}

func (t *table) end() {
	t.byID.end()
	t.byName.end()
	t.byHost.end()
	t.use.end()
	t.addresses.end()
	t.macs.end()
	t.uids.end()
	t.digests.end()
	t.groups.end()
	t.ha.end()
	t.projects.end()
	t.taken.end()
	t.traits.end()
}

// replace exchanges one claim for another. Either may have a nil container.
func (t *table) replace(old, now claim) {
	if old.c != nil {
		t.release(old)
	}
	if now.c != nil {
		t.take(now)
		t.updateHints(now.c)
	}
	if old.c != nil {
		t.updateHints(old.c)
	}
}

func (t *table) take(k claim) {
	c := k.c
	t.n++
	t.byID.put(uint32Key(uint32(c.ID)), c)
	if !c.InTrash() {
		t.byName.put([]byte(c.Project+"/"+c.Name), c)
	}
	t.byHost.put(hostKey(c.Host, c.ID), c)
	if c.NeedsStandby() || c.HA.Standby != "" {
		t.ha.put(uint32Key(uint32(c.ID)), c)
	}
	for _, d := range c.Digests() {
		t.count(&t.digests, []byte(d+"/"+c.Project), 1)
	}
	t.reserve(k, 1)
	t.countUsage(c, 1)
	t.indexMACs(c, 1)
	t.indexTraits(c, 1)
	t.count(&t.uids, uint32Key(c.UIDBase), 1)
	for _, a := range c.BareAddresses() {
		t.addresses.put(a.AsSlice(), c.ID)
	}
}

func (t *table) release(k claim) {
	c := k.c
	t.n--
	t.byID.drop(uint32Key(uint32(c.ID)))
	if !c.InTrash() {
		t.byName.drop([]byte(c.Project + "/" + c.Name))
	}
	t.byHost.drop(hostKey(c.Host, c.ID))
	if c.NeedsStandby() || c.HA.Standby != "" {
		t.ha.drop(uint32Key(uint32(c.ID)))
	}
	for _, d := range c.Digests() {
		t.count(&t.digests, []byte(d+"/"+c.Project), -1)
	}
	t.reserve(k, -1)
	t.countUsage(c, -1)
	t.indexMACs(c, -1)
	t.indexTraits(c, -1)
	t.count(&t.uids, uint32Key(c.UIDBase), -1)
	for _, a := range c.BareAddresses() {
		t.addresses.drop(a.AsSlice())
	}
}

func (t *table) count(in *tree[int], key []byte, by int) {
	n, _ := in.get(key)
	n += by
	if n == 0 {
		in.drop(key)
		return
	}
	in.put(key, n)
}

// reserve adds a claim to its hosts' reservations, or subtracts it if sign is negative.
func (t *table) reserve(k claim, sign int) {
	change := func(host string, containers int, member bool) {
		u := t.usage(host)
		need := k.needOn(host)
		if sign < 0 {
			u.reserved = u.reserved.Sub(need)
		} else {
			u.reserved = u.reserved.Add(need)
		}
		u.containers += sign * containers
		if member && !k.c.InTrash() {
			t.countGroupMember(k.c, host, sign)
		}
		if u == (hostUse{}) {
			t.use.drop([]byte(host))
			return
		}
		t.use.put([]byte(host), u)
	}
	if k.c.Waiting() {
		return // a waiting container reserves nothing
	}
	change(k.c.Host, 1, true)
	if k.to != "" {
		change(k.to, 0, true)
	}
	if standby := k.c.HA.Standby; standby != "" && standby != k.to {
		change(standby, 0, false) // it does not run, so it is no member of its group
	}
}

// addressOwner describes the container that has an address, or returns "".
func (t *table) addressOwner(a netip.Addr) string {
	if id, ok := t.addresses.get(a.AsSlice()); ok {
		return describeAsOwner(t.get(id))
	}
	return ""
}

// putContainer stores a new or changed container.
func (s *State) putContainer(c *cluster.Container) {
	old := s.containers.get(c.ID)
	s.updateHold(c)
	updateHA(c, old)
	updateDiskFault(c, old)
	c.UpdateDHCP()
	c.UpdateSleep(s.policy)
	c.UpdateDemand(s.policy)
	if c.State != cluster.Running && c.State != cluster.Migrating { // only a running container has a network
		c.NetworkFault = ""
		c.Pending = ""
	}
	s.containers.replace(s.claim(old), s.claim(c))
	s.written(c.Project)
	s.recordChange(c.ID)
	s.touch()
}

// claim returns a container's claim. It reads the locking operation, so that must be stored before the container.
func (s *State) claim(c *cluster.Container) claim {
	if c == nil {
		return claim{}
	}
	if op := s.operations[c.Operation]; op != nil && op.To != c.Host {
		k := claim{c: c, to: op.To}
		if op.Storage != "" {
			k.moved = c.InStorage(op.Storage, op.Volumes)
		}
		return k
	}
	return claim{c: c}
}

func (s *State) dropContainer(c *cluster.Container) {
	s.containers.replace(s.claim(c), claim{})
	s.recordChange(c.ID)
	s.touch()
}
