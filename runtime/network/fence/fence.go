// Package fence makes the kernel enforce the leases of containers. A lease is an absolute time in a table that the
// agent shares with the kernel. A tc filter on each port of a leased container compares it with the clock for every
// frame. A filter on the bridge does the same for what the host says about the container's addresses. Gate does
// it for floating addresses. DropTo installs a filter of the same kind without a lease.
//
// The one rule for callers: call Guard for a port before it joins a bridge, and Claim for an address before the host
// announces it or answers for it.
package fence

import (
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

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

// Host finds the interfaces and addresses of a host.
type Host interface {
	// Bridge returns the host's main bridge, or nil before it exists. Its filter keeps the table alive between agents.
	Bridge() (netlink.Link, error)
	// Ports returns the existing ports of a container.
	Ports(id int) ([]netlink.Link, error)
	// Proxied returns the addresses of a container for which the host answers on the main bridge.
	Proxied(id int) ([]netip.Prefix, error)
}

// Fence holds the leases of a host. It installs nothing before the first lease. Its methods may be called concurrently.
type Fence struct {
	host  Host
	table atomic.Pointer[table] // nil: there has been no lease since the host booted, or searched is false

	mu       sync.Mutex // held while filters or claims change, which can be slow
	searched bool       // for the table of an earlier agent

	renewing sync.Mutex     // guards armed; taken after mu
	armed    map[int]uint32 // slots of the containers whose filters this process has attached
}

// table is the state that is shared with the kernel. Only the expiries may be changed without Fence.mu.
type table struct {
	slotMap, claims *ebpf.Map
	slots           []slot
	offset          time.Duration // of this process's CLOCK_BOOTTIME

	used    map[int]uint32 // CTID to slot
	guarded map[int]int    // index of each interface whose filter this process has attached, to its CTID or 0
}

// New returns the fence of a host.
func New(h Host) *Fence { return &Fence{host: h, armed: map[int]uint32{}} }

// Lease sets the expiry of leases, as values of kernel.BootTime. A renewal makes no system call.
func (f *Fence) Lease(expiry map[int]time.Duration) (err error) {
	for _, id := range f.renew(expiry) {
		if failed := f.arm(id, expiry[id]); failed != nil {
			err = errors.Join(err, fmt.Errorf("failed to set the lease of container %d: %w", id, failed))
		}
	}
	return err
}

// renew sets the expiry of the armed containers and returns the others.
func (f *Fence) renew(expiry map[int]time.Duration) (unarmed []int) {
	f.renewing.Lock()
	defer f.renewing.Unlock()
	for id, at := range expiry {
		if n, ok := f.armed[id]; ok {
			f.table.Load().set(n, at)
		} else {
			unarmed = append(unarmed, id)
		}
	}
	return unarmed
}

// arm gives a container a lease and attaches its filters. It completes what a crashed agent has begun.
func (f *Fence) arm(id int, expiry time.Duration) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	bridge, err := f.host.Bridge()
	if bridge == nil {
		return errors.Join(errors.New("the host's bridge does not exist"), err)
	}
	t, err := f.open()
	if t == nil && err == nil {
		if t, err = createTable(); err == nil {
			f.table.Store(t)
		}
	}
	if err != nil {
		return err
	}
	n, err := t.allocate(id, expiry)
	if err != nil {
		return err
	}
	ports, err := f.host.Ports(id)
	for _, port := range ports {
		err = errors.Join(err, t.guard(id, port))
	}
	addresses, failed := f.host.Proxied(id)
	if err := errors.Join(err, failed, t.claim(n, bridge, addresses)); err != nil {
		return err
	}
	f.renewing.Lock()
	defer f.renewing.Unlock()
	f.armed[id] = n
	return nil
}

// Leases returns the expiry of every lease, including the expired ones.
func (f *Fence) Leases() (map[int]time.Duration, error) {
	all := map[int]time.Duration{}
	return all, f.with(func(t *table) error {
		for id, n := range t.used {
			all[id] = time.Duration(t.slots[n].expiry.Load()) + t.offset
		}
		return nil
	})
}

// Release removes the lease and the filters of a container. It is idempotent.
func (f *Fence) Release(id int) error {
	return f.with(func(t *table) error {
		n, leased := t.used[id]
		if !leased {
			return nil
		}
		f.renewing.Lock()
		delete(f.armed, id)
		f.renewing.Unlock()
		ports, err := f.host.Ports(id)
		for _, port := range ports {
			err = errors.Join(err, detach(port))
		}
		if err := errors.Join(err, t.forget(id)); err != nil { // the slot stays in use while anything refers to it
			return fmt.Errorf("failed to release the lease of container %d: %w", id, err)
		}
		t.slots[n].id.Store(0)
		delete(t.used, id)
		return nil
	})
}

// Guard puts a port under the lease of its container, if that has one. It is idempotent.
func (f *Fence) Guard(id int, port netlink.Link) error {
	return f.with(func(t *table) error { return t.guard(id, port) })
}

// Claim puts the ARP frames and neighbour advertisements that the host sends for addresses on a bridge under the lease
// of a container, instead of that of an earlier user of the addresses. It reports whether the container has a lease.
func (f *Fence) Claim(id int, bridge netlink.Link, addresses []netip.Prefix) (leased bool, err error) {
	err = f.with(func(t *table) (err error) {
		var n uint32
		if n, leased = t.used[id]; leased {
			return t.claim(n, bridge, addresses)
		}
		for _, a := range addresses {
			if failed := t.claims.Delete(claimOf(bridge, a)); !errors.Is(failed, ebpf.ErrKeyNotExist) {
				err = errors.Join(err, failed)
			}
		}
		return err
	})
	return leased, err
}

// Unplugged drops the claims of a container that has no ports any more. Its lease remains.
func (f *Fence) Unplugged(id int) error {
	return f.with(func(t *table) error { return t.forget(id) })
}

// with calls do unless the host has no table.
func (f *Fence) with(do func(*table) error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	t, err := f.open()
	if t == nil {
		return err
	}
	return do(t)
}

// open returns the table, which an earlier agent may have created, or nil.
func (f *Fence) open() (*table, error) {
	if !f.searched {
		bridge, err := f.host.Bridge()
		if bridge == nil {
			return nil, err
		}
		t, err := findTable(bridge)
		if err != nil {
			return nil, fmt.Errorf("failed to read the leases from the filter of %s: %w", bridge.Attrs().Name, err)
		}
		f.table.Store(t)
		f.searched = true
	}
	return f.table.Load(), nil
}

func findTable(bridge netlink.Link) (*table, error) {
	program, err := fenceFilter().attached(bridge, egress)
	if program == 0 {
		return nil, err
	}
	used, err := mapsOf(program, 2)
	if err != nil {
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
	memory, err := unix.Mmap(slots.FD(), 0, maxLeases*int(unsafe.Sizeof(slot{})), unix.PROT_READ|unix.PROT_WRITE,
		unix.MAP_SHARED)
	if err != nil {
		return nil, errors.Join(err, slots.Close(), claims.Close())
	}
	t := &table{
		slotMap: slots, claims: claims, slots: unsafe.Slice((*slot)(unsafe.Pointer(&memory[0])), maxLeases),
		offset: clockOffset(),
		used:   map[int]uint32{}, guarded: map[int]int{},
	}
	for n := range t.slots {
		if id := t.slots[n].id.Load(); id != 0 {
			t.used[int(id)] = uint32(n)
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
func (t *table) allocate(id int, expiry time.Duration) (uint32, error) {
	n, leased := t.used[id]
	for !leased && t.slots[n].id.Load() != 0 {
		if n++; n == maxLeases {
			return 0, fmt.Errorf("a host can hold at most %d leases", maxLeases)
		}
	}
	t.set(n, expiry)
	t.slots[n].id.Store(int64(id))
	t.used[id] = n
	return n, nil
}

func (t *table) guard(id int, port netlink.Link) error {
	n, leased := t.used[id]
	if !leased || t.guarded[port.Attrs().Index] == id {
		return nil
	}
	if err := fenceFilter().attach(port, portProgram(t.slotMap, n), ingress, egress); err != nil {
		return ignoreGone(err)
	}
	t.guarded[port.Attrs().Index] = id
	return nil
}

func (t *table) claim(n uint32, bridge netlink.Link, addresses []netip.Prefix) error {
	if _, done := t.guarded[bridge.Attrs().Index]; !done {
		if err := fenceFilter().attach(bridge, bridgeProgram(t.slotMap, t.claims), egress); err != nil {
			return err
		}
		t.guarded[bridge.Attrs().Index] = 0
	}
	for _, a := range addresses {
		var old uint32
		if t.claims.Lookup(claimOf(bridge, a), &old) == nil && old == n {
			continue // a filter could miss an entry while it is replaced
		}
		if err := t.claims.Put(claimOf(bridge, a), n); err != nil {
			return fmt.Errorf("failed to fence address %s: %w", a.Addr(), err)
		}
	}
	return nil
}

func claimOf(bridge netlink.Link, a netip.Prefix) claim {
	return claim{uint32(bridge.Attrs().Index), a.Addr().As16()}
}

// forget drops the claims of a container and the record of its filters.
func (t *table) forget(id int) error {
	n, leased := t.used[id]
	if !leased {
		return nil
	}
	for index, of := range t.guarded {
		if of == id {
			delete(t.guarded, index)
		}
	}
	var (
		key   claim
		value uint32
		own   []claim
	)
	entries := t.claims.Iterate()
	for entries.Next(&key, &value) {
		if value == n {
			own = append(own, key)
		}
	}
	err := entries.Err()
	for _, key := range own {
		err = errors.Join(err, t.claims.Delete(key))
	}
	return err
}
