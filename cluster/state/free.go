package state

import (
	"encoding/binary"
	"maps"
	"net/netip"

	"github.com/vzcluster/vzcluster/cluster"
)

// freeHints finds the lowest free UID range or address without a scan of those in use. A search continues at its mark,
// and everything that is free below a mark is in a tree. The hints are not in snapshots, so they must not affect any
// result.
type freeHints struct {
	uidMark      uint32
	uids         tree[struct{}]
	addressMarks map[addressPool]netip.Addr
	addresses    tree[netip.Addr] // by addressKey
}

// forgetAddresses makes the next search of each pool start at its first address.
func (h *freeHints) forgetAddresses() {
	h.addressMarks = nil
	h.addresses = newTree[netip.Addr]()
}

// addressKey returns a key of a fixed length that sorts like the address.
func addressKey(a netip.Addr) []byte {
	b := a.As16()
	return append([]byte{byte(a.BitLen())}, b[:]...)
}

// updateHints is called after the indexes have taken in or given up a container's record.
func (t *table) updateHints(c *cluster.Container) {
	h := &t.free
	key := uint32Key(c.UIDBase)
	_, used := t.uids.get(key)
	allocatable := c.UIDBase >= cluster.FirstUID && c.UIDBase%cluster.UIDsPerRange == 0
	if _, listed := h.uids.get(key); used && listed {
		h.uids.drop(key)
	} else if !used && allocatable && c.UIDBase < h.uidMark {
		h.uids.put(key, struct{}{})
	}
	for _, a := range c.BareAddresses() {
		_, used := t.addresses.get(a.AsSlice())
		if _, listed := h.addresses.get(addressKey(a)); used && listed {
			h.addresses.drop(addressKey(a))
		} else if !used && h.belowMark(a) {
			h.addresses.put(addressKey(a), a)
		}
	}
}

func (h *freeHints) belowMark(a netip.Addr) bool {
	for pool, mark := range h.addressMarks {
		if pool.prefix.Contains(a) && a.Less(mark) {
			return true
		}
	}
	return false
}

// freeUIDs returns the first ID of the lowest UID range that no container has.
func (s *State) freeUIDs() (uint32, error) {
	h := &s.containers.free
	if key, _, found := h.uids.root().Minimum(); found {
		return binary.BigEndian.Uint32(key), nil
	}
	for base := uint64(max(cluster.FirstUID, h.uidMark)); base <= cluster.LastUID; base += cluster.UIDsPerRange {
		if _, used := s.containers.uids.get(uint32Key(uint32(base))); !used {
			h.uidMark = uint32(base)
			return uint32(base), nil
		}
	}
	return 0, cluster.Refuse(cluster.ErrConflict, "all user id ranges are taken; destroy a container first")
}

// lowestFree returns the lowest address of a pool that is neither used nor already chosen.
func (s *State) lowestFree(p *addressPool, chosen func(netip.Addr) bool) (netip.Addr, error) {
	h := &s.containers.free
	hosts := s.hostAddresses()
	free := func(a netip.Addr) bool {
		_, used := s.containers.addresses.get(a.AsSlice())
		return !used && hosts[a] == "" && p.reserved(a) == ""
	}
	mark, known := h.addressMarks[*p]
	if !known {
		mark = p.first
	}
	released := h.addresses.root().Iterator()
	released.SeekLowerBound(addressKey(p.first))
	for _, value, ok := released.Next(); ok; _, value, ok = released.Next() {
		a := value.(netip.Addr)
		if !a.Less(mark) {
			break
		}
		if free(a) && !chosen(a) {
			return a, nil
		}
	}

	marked := false
	for a := mark; a.IsValid() && !p.last.Less(a); a = a.Next() {
		if !free(a) {
			continue
		}
		if !marked { // a chosen address may never be recorded, so the mark must not pass it
			marks := map[addressPool]netip.Addr{}
			maps.Copy(marks, h.addressMarks)
			marks[*p] = a
			h.addressMarks = marks
			marked = true
		}
		if !chosen(a) {
			return a, nil
		}
	}
	return netip.Addr{}, cluster.Refuse(cluster.ErrConflict,
		"all addresses from %s to %s are taken; destroy a container, or create this one with --ip none",
		p.first, p.last)
}
