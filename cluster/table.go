package cluster

import (
	"encoding/binary"
	"maps"
	"net/netip"
	"slices"

	iradix "github.com/hashicorp/go-immutable-radix/v2"
)

// table holds the containers and their indexes, so that the cost of a command does not grow with their number. It is
// persistent, like tree.
type table struct {
	byID      tree[*Container]
	byName    tree[*Container]
	byHost    tree[*Container] // host, 0, CTID
	ha        tree[*Container] // by CTID: those that need a standby
	use       tree[hostUse]    // by host
	addresses tree[int]        // address to CTID
	uids      tree[int]        // containers per UID range
	digests   tree[int]        // containers per template digest and project, counting snapshots
	groups    tree[groupCount] // group, 0, host
	projects  tree[Usage]      // by stored project
	n         int              // containers

	// Search hints: nothing below these values is free. They do not affect results.
	lowUID uint32
	low    map[netip.Prefix]netip.Addr // by pool
}

// hostUse is what containers, standbys and incoming migrations reserve on a host.
type hostUse struct {
	reserved   Resources
	containers int // excludes standbys and incoming migrations
}

func newTable() table {
	return table{
		byID: newTree[*Container](), byName: newTree[*Container](), byHost: newTree[*Container](),
		use: newTree[hostUse](), addresses: newTree[int](), uids: newTree[int](), digests: newTree[int](),
		groups: newTree[groupCount](), ha: newTree[*Container](), projects: newTree[Usage](),
	}
}

// uint32Key returns a key that sorts numerically.
func uint32Key(n uint32) []byte { return binary.BigEndian.AppendUint32(nil, n) }

func hostKey(host string, id int) []byte {
	return binary.BigEndian.AppendUint32(append([]byte(host), 0), uint32(id))
}

func (t *table) get(id int) *Container {
	if id < 0 || id > maxCTID {
		return nil
	}
	c, _ := t.byID.get(uint32Key(uint32(id)))
	return c
}

func (t *table) named(project, name string) *Container {
	c, _ := t.byName.get([]byte(project + "/" + name))
	return c
}

func (t *table) len() int { return t.n }

// all returns the containers, sorted by CTID.
func (t *table) all() []*Container { return list(t.byID.root(), t.len()) }

func (t *table) on(host string) []*Container {
	it := t.byHost.root().Iterator()
	it.SeekPrefix(append([]byte(host), 0))
	var out []*Container
	for _, c, ok := it.Next(); ok; _, c, ok = it.Next() {
		out = append(out, c)
	}
	return out
}

func list(root *iradix.Node[*Container], n int) []*Container {
	out := make([]*Container, 0, n)
	root.Walk(func(_ []byte, c *Container) bool {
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
	c  *Container
	to string // migration target, or empty
}

// holds reports whether the claim includes a host other than the owner.
func (k claim) holds(host string) bool { return k.c != nil && (k.to == host || k.c.HA.Standby == host) }

// begin makes changes in place until end. Copies of the table from before begin are unaffected.
func (t *table) begin() {
	t.byID.begin()
	t.byName.begin()
	t.byHost.begin()
	t.use.begin()
	t.addresses.begin()
	t.uids.begin()
	t.digests.begin()
	t.groups.begin()
	t.ha.begin()
	t.projects.begin()
}

func (t *table) end() {
	t.byID.end()
	t.byName.end()
	t.byHost.end()
	t.use.end()
	t.addresses.end()
	t.uids.end()
	t.digests.end()
	t.groups.end()
	t.ha.end()
	t.projects.end()
}

// replace exchanges one claim for another. Either may have a nil container.
func (t *table) replace(old, now claim) {
	if old.c != nil {
		t.release(old)
	}
	if now.c != nil {
		t.take(now)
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
	if c.needsStandby() || c.HA.Standby != "" {
		t.ha.put(uint32Key(uint32(c.ID)), c)
	}
	for _, d := range c.digests() {
		t.count(&t.digests, []byte(d+"/"+c.Project), 1)
	}
	t.reserve(k, 1)
	t.countUsage(c, 1)
	t.count(&t.uids, uint32Key(c.UIDBase), 1)
	for _, a := range c.bareAddresses() {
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
	if c.needsStandby() || c.HA.Standby != "" {
		t.ha.drop(uint32Key(uint32(c.ID)))
	}
	for _, d := range c.digests() {
		t.count(&t.digests, []byte(d+"/"+c.Project), -1)
	}
	t.reserve(k, -1)
	t.countUsage(c, -1)
	t.count(&t.uids, uint32Key(c.UIDBase), -1)
	t.lowUID = min(t.lowUID, c.UIDBase)
	for _, a := range c.bareAddresses() {
		t.addresses.drop(a.AsSlice())
		t.maybeFree(a)
	}
}

func (t *table) count(in *tree[int], key []byte, by int) {
	n, _ := in.get(key)
	if n += by; n == 0 {
		in.drop(key)
		return
	}
	in.put(key, n)
}

// reserve adds a claim to its hosts' reservations, or subtracts it if sign is negative.
func (t *table) reserve(k claim, ellipsis int) {
	change := func(host string, containers int, member bool) {
		u, need := t.usage(host), k.c.Need()
		if ellipsis < 0 {
			u.reserved = u.reserved.Sub(need)
		} else {
			u.reserved = u.reserved.Add(need)
		}
		u.containers += ellipsis * containers
		if member && !k.c.InTrash() {
			t.countGroupMember(k.c, host, ellipsis)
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

// digests returns the templates that the container and its snapshots use.
func (c *Container) digests() []string {
	out := []string{c.Digest}
	for _, s := range c.Snapshots {
		if !slices.Contains(out, s.Digest) {
			out = append(out, s.Digest)
		}
	}
	return out
}

func (c *Container) bareAddresses() []netip.Addr {
	var out []netip.Addr
	for _, n := range c.AllNICs() {
		for _, text := range n.Addresses {
			if p, err := netip.ParsePrefix(text); err == nil {
				out = append(out, p.Addr())
			}
		}
	}
	return out
}

// setLowestFree records that no address of a pool below a is free.
func (t *table) setLowestFree(pool netip.Prefix, a netip.Addr) {
	if t.low[pool] == a {
		return
	}
	low := maps.Clone(t.low)
	if low == nil {
		low = map[netip.Prefix]netip.Addr{}
	}
	low[pool] = a
	t.low = low
}

// maybeFree lowers the search hint to an address that may now be free.
func (t *table) maybeFree(a netip.Addr) {
	for pool, low := range t.low {
		if pool.Contains(a) && a.Less(low) {
			t.setLowestFree(pool, a)
			return // pools do not overlap
		}
	}
}

// addressOwner describes the container that has an address, or returns "".
func (t *table) addressOwner(a netip.Addr) string {
	if id, ok := t.addresses.get(a.AsSlice()); ok {
		return t.get(id).describeAsOwner()
	}
	return ""
}

// putContainer stores a new or changed container.
func (s *State) putContainer(c *Container) {
	old := s.containers.get(c.ID)
	c.updateHA(old)
	c.updateDiskFault(old)
	if c.State != Running && c.State != Migrating { // only a running container has a network
		c.NetworkFault = ""
	}
	s.containers.replace(s.claim(old), s.claim(c))
	s.written(c.Project)
	s.recordChange(c.ID)
	s.touch()
}

// claim returns a container's claim. It reads the locking operation, so that must be stored before the container.
func (s *State) claim(c *Container) claim {
	if c == nil {
		return claim{}
	}
	if op := s.operations[c.Operation]; op != nil && op.To != c.Host {
		return claim{c, op.To}
	}
	return claim{c: c}
}

func (s *State) dropContainer(c *Container) {
	s.containers.replace(s.claim(c), claim{})
	s.recordChange(c.ID)
	s.touch()
}
