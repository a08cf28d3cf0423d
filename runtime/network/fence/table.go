package fence

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Capacity of a host.
const maxLeases, maxClaims = 1 << 14, 1 << 16

// slot is an entry of the table. It is changed in place, so a filter sees either the old or the new expiry.
type slot struct {
	expiry atomic.Int64 // nanoseconds of CLOCK_BOOTTIME outside of any time namespace
	id     atomic.Int64 // the CTID; 0: the slot is free
}

// claim is the key of an address on a bridge. Its value is the number of a slot.
type claim struct {
	Bridge  uint32
	Address [16]byte
}

// table is the state that is shared with the kernel. Only the expiries may be changed without Fence.mu.
type table struct {
	slotMap, claims *ebpf.Map
	slots           []slot
	offset          time.Duration // of this process's CLOCK_BOOTTIME

	leases   map[int]*lease // by CTID
	onBridge *program

	awaitingTCX map[int]filter // by the index of the interface
	completing  bool           // Fence.complete runs
	expectsTCX  map[string]int // the name of each interface that it has finished, to the index
}

// lease is a container with a slot.
type lease struct {
	id         int
	slot       uint32
	program    *program // of its ports; nil until it is needed
	inherited  bool     // from an earlier agent, and not yet set by this one
	suspect    bool     // its fence was found out of force, and not checked since
	unreported finding  // what was restored outside of a comparison
}

func fenceKind() kind { return kind{"vzcluster_fence", 0x767a, 1} }

func (t *table) filter(link netlink.Link, programs map[direction]*program) filter {
	isNew := t.expectsTCX[link.Attrs().Name] != link.Attrs().Index
	return filter{kind: fenceKind(), link: link, programs: programs, tcxLater: isNew}
}

func (t *table) bridgeFilter(bridge netlink.Link) filter {
	return t.filter(bridge, map[direction]*program{egress: t.onBridge})
}

// findTable returns the table of an earlier agent, or nil. The bridge may be nil.
func findTable(bridge netlink.Link, links []netlink.Link) (*table, error) {
	if bridge != nil {
		links = slices.Insert(links, 0, bridge)
	}
	used, err := fenceKind().findMaps(links, 2)
	if used == nil {
		return nil, err
	}
	return mapTable(used[1], used[0])
}

func createTable() (*table, error) {
	slots, err := ebpf.NewMap(&ebpf.MapSpec{
		Name: "vz_leases", Type: ebpf.Array, KeySize: 4, ValueSize: uint32(unsafe.Sizeof(slot{})),
		MaxEntries: maxLeases, Flags: unix.BPF_F_MMAPABLE,
	})
	if err != nil {
		return nil, err
	}
	claims, err := ebpf.NewMap(&ebpf.MapSpec{
		Name: "vz_claims", Type: ebpf.Hash, KeySize: uint32(unsafe.Sizeof(claim{})), ValueSize: 4,
		MaxEntries: maxClaims, Flags: unix.BPF_F_NO_PREALLOC,
	})
	if err != nil {
		return nil, errors.Join(err, slots.Close())
	}
	return mapTable(slots, claims)
}

// mapTable maps the slots into this process for the rest of its life.
func mapTable(slots, claims *ebpf.Map) (*table, error) {
	onBridge, err := fenceKind().load(bridgeProgram(slots, claims))
	if err != nil {
		return nil, errors.Join(err, slots.Close(), claims.Close())
	}
	memory, err := unix.Mmap(slots.FD(), 0, maxLeases*int(unsafe.Sizeof(slot{})), unix.PROT_READ|unix.PROT_WRITE,
		unix.MAP_SHARED)
	if err != nil {
		return nil, errors.Join(err, slots.Close(), claims.Close())
	}
	t := &table{
		slotMap: slots, claims: claims, slots: unsafe.Slice((*slot)(unsafe.Pointer(&memory[0])), maxLeases),
		offset: clockOffset(), onBridge: onBridge,
		leases: map[int]*lease{}, awaitingTCX: map[int]filter{}, expectsTCX: map[string]int{},
	}
	for n := range t.slots {
		if id := t.slots[n].id.Load(); id != 0 {
			t.leases[int(id)] = &lease{id: int(id), slot: uint32(n), inherited: true}
		}
	}
	return t, nil
}

// clockOffset returns how far this process's time namespace is ahead of the clock that the filters read.
func clockOffset() time.Duration {
	return proc.OwnBootTimeOffset()
}

func (t *table) set(n uint32, expiry time.Duration) {
	t.slots[n].expiry.Store(int64(expiry - t.offset))
}

// allocate sets the expiry in the slot of a container, which gets a free one if it has none.
func (t *table) allocate(id int, expiry time.Duration) (*lease, error) {
	l := t.leases[id]
	if l == nil {
		l = &lease{id: id}
		for t.slots[l.slot].id.Load() != 0 {
			if l.slot++; l.slot == maxLeases {
				return nil, fmt.Errorf("a host can hold at most %d leases", maxLeases)
			}
		}
	}
	t.set(l.slot, expiry)
	t.slots[l.slot].id.Store(int64(id))
	t.leases[id] = l
	return l, nil
}

// claimProblem compares the claim of an address that a container uses.
func (t *table) claimProblem(id int, key claim) string {
	var have uint32
	claimed := t.claims.Lookup(key, &have) == nil
	switch l := t.leases[id]; {
	case l == nil && claimed:
		return drift.Unwanted
	case l == nil:
		return ""
	case !claimed:
		return drift.Missing
	case have != l.slot:
		return drift.Changed
	}
	return ""
}

// claim replaces no entry that is right, because a filter could miss it meanwhile.
func (t *table) claim(id int, bridge netlink.Link, addresses []netip.Prefix) (err error) {
	for _, a := range addresses {
		key := claimOf(bridge, a)
		switch t.claimProblem(id, key) {
		case drift.Unwanted:
			err = t.claims.Delete(key)
		case drift.Missing, drift.Changed:
			err = t.claims.Put(key, t.leases[id].slot)
		}
		if err != nil {
			return fmt.Errorf("failed to fence address %s: %w", a.Addr(), err)
		}
	}
	return nil
}

func claimOf(bridge netlink.Link, a netip.Prefix) claim {
	return claim{uint32(bridge.Attrs().Index), a.Addr().As16()}
}

func (t *table) readClaims() (map[claim]uint32, error) {
	all := map[claim]uint32{}
	var key claim
	var slot uint32
	entries := t.claims.Iterate()
	for entries.Next(&key, &slot) {
		all[key] = slot
	}
	return all, entries.Err()
}

// forget drops the claims of a container and the records of its ports.
func (t *table) forget(id int) error {
	l := t.leases[id]
	if l == nil {
		return nil
	}
	for _, name := range append(naming.Ports(id), naming.StandIns(id)...) {
		delete(t.expectsTCX, name)
	}
	for index, want := range t.awaitingTCX {
		if want.programs[egress] == l.program {
			delete(t.awaitingTCX, index)
		}
	}
	claims, err := t.readClaims()
	for key, slot := range claims {
		if slot == l.slot {
			err = errors.Join(err, t.claims.Delete(key))
		}
	}
	return err
}
