// Package fence makes the kernel enforce the leases of containers. A lease is an absolute time in a table that the
// agent shares with the kernel. A tc filter on each port of a leased container compares it with the clock for every
// frame. A filter on the bridge does the same for what the host says about the container's addresses. Gate does
// it for floating addresses. The package also holds the agent's other filters and qdiscs: Drops and inbound rate
// limits. It compares all of them with the kernel, as package drift describes.
//
// The one rule for callers: apply the result of Compare for a port before it joins a bridge and for an address before
// the host answers for it, and call Claim for an address before the host announces it.
package fence

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
)

// Host finds the interfaces and addresses of a host.
type Host interface {
	// Bridge returns the host's main bridge, or nil before it exists.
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

	mu       sync.Mutex  // held while filters or claims change, which can be slow
	searched atomic.Bool // for the table of an earlier agent

	disconnected sync.Map // has the CTIDs between Disconnect and Reconnect; changed under mu

	renewing sync.Mutex     // guards armed; taken after mu
	armed    map[int]uint32 // slots of the containers whose filters this process has attached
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
	t, err := f.open()
	if t == nil && err == nil {
		if t, err = createTable(); err == nil {
			f.table.Store(t)
		}
	}
	if err != nil {
		return err
	}
	l, err := t.allocate(id, expiry)
	if err != nil {
		return err
	}
	if err := f.protect(t, l, l.inherited); err != nil {
		return err
	}
	l.inherited = false
	if bridge, _ := f.host.Bridge(); bridge != nil { // its filter keeps the table alive while there are no ports
		_ = f.attach(t, t.bridgeFilter(bridge)) // CompareBridges reports a failure
	}
	f.renewing.Lock()
	defer f.renewing.Unlock()
	f.armed[id] = l.slot
	return nil
}

// Leases returns the expiry of every lease, including the expired ones.
func (f *Fence) Leases() (map[int]time.Duration, error) {
	all := map[int]time.Duration{}
	return all, f.with(func(t *table) error {
		for id, l := range t.leases {
			all[id] = time.Duration(t.slots[l.slot].expiry.Load()) + t.offset
		}
		return nil
	})
}

// Release removes the lease and the filters of a container, and reconnects it. It is idempotent.
func (f *Fence) Release(id int) error {
	err := f.with(func(t *table) error {
		l := t.leases[id]
		if l == nil {
			return nil
		}
		f.renewing.Lock()
		delete(f.armed, id)
		f.renewing.Unlock()
		if err := t.forget(id); err != nil { // the slot stays in use while a claim refers to it
			return err
		}
		t.slots[l.slot].id.Store(0)
		delete(t.leases, id)
		return nil
	})
	if err == nil {
		err = f.unguard(id)
	}
	if err != nil {
		return fmt.Errorf("failed to release the lease of container %d: %w", id, err)
	}
	return nil
}

// unguard undoes all changes to the ports of a container, also if their table was lost.
func (f *Fence) unguard(id int) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	ports, err := f.host.Ports(id)
	for _, port := range ports {
		err = errors.Join(err, fenceKind().detach(port))
	}
	return errors.Join(err, f.connect(id))
}

// Claim puts the ARP frames and neighbour advertisements that the host sends for addresses on a bridge under the lease
// of a container, instead of that of an earlier user of the addresses. It reports whether the container has a lease.
func (f *Fence) Claim(id int, bridge netlink.Link, addresses []netip.Prefix) (leased bool, err error) {
	err = f.with(func(t *table) error {
		leased = t.leases[id] != nil
		if err := t.claim(id, bridge, addresses); err != nil || !leased {
			return err
		}
		want := t.bridgeFilter(bridge)
		found, err := want.inspect()
		if found.bypassed || want.tcxLater {
			return f.attach(t, want)
		}
		return err
	})
	return leased, err
}

// Unplugged drops the claims of a container that has no ports any more. Its lease remains. Without a lease,
// the container no longer counts as disconnected.
func (f *Fence) Unplugged(id int) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	t, err := f.open()
	if err != nil {
		return err
	}
	if t == nil || t.leases[id] == nil {
		f.disconnected.Delete(id)
	}
	if t == nil {
		return nil
	}
	return t.forget(id)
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
	if f.searched.Load() {
		return f.table.Load(), nil
	}
	bridge, err := f.host.Bridge()
	if err != nil {
		return nil, err
	}
	ports, err := allPorts()
	if err != nil {
		return nil, err
	}
	for _, port := range ports {
		if id, _ := containerOf(port); isDormant(port) {
			f.disconnected.Store(id, true)
		}
	}
	t, err := findTable(bridge, ports)
	if err != nil {
		return nil, fmt.Errorf("failed to read the leases from the filters of an earlier agent: %w", err)
	}
	f.table.Store(t)
	f.searched.Store(true)
	return t, nil
}

// allPorts returns the ports and stand-ins of all containers.
func allPorts() ([]netlink.Link, error) {
	links, err := netlink.LinkList()
	for try := 0; try < 10 && errors.Is(err, netlink.ErrDumpInterrupted); try++ {
		links, err = netlink.LinkList()
	}
	return slices.DeleteFunc(links, func(l netlink.Link) bool { return !isPort(l) }), err
}
