package fence

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
)

// Container is the desired state of the qdiscs and filters of a container. The Fence knows whether it has a lease.
// Interfaces that do not exist are skipped.
type Container struct {
	ID              int
	Ports, StandIns []string
	RateIn          int64          // the limit of each port, as for LimitIn; 0: the root qdisc is not compared
	Proxied         []netip.Prefix // the addresses for which the host answers on the main bridge
}

// Compare compares the fences of containers with the kernel. A container without a lease and proxied addresses costs no
// system call.
func (f *Fence) Compare(want []Container) (all []drift.Difference, err error) {
	for _, c := range want {
		failed := f.with(func(t *table) error {
			fences, err := f.compareFence(t, c)
			claims, failed := f.compareClaims(t, c)
			all = append(all, slices.Concat(fences, claims)...)
			return errors.Join(err, failed)
		})
		err = errors.Join(err, failed)
	}
	return all, err
}

// compareFence needs mu.
func (f *Fence) compareFence(t *table, c Container) (all []drift.Difference, err error) {
	l := t.leases[c.ID]
	if l == nil {
		return nil, nil
	}
	ports, err := find(slices.Concat(c.Ports, c.StandIns)...)
	if err != nil {
		return nil, err
	}
	filters, err := f.filtersOf(t, l, ports, c.Proxied)
	if err != nil {
		return nil, err
	}
	add := func(found finding, apply func() error) {
		all = append(all, found.difference([]int{c.ID}, func() error {
			f.mu.Lock()
			defer f.mu.Unlock()
			if t.leases[c.ID] != l { // released since the comparison
				return nil
			}
			return apply()
		})...)
	}

	add(l.unreported, func() error {
		l.unreported = finding{}
		return nil
	})
	for _, port := range ports {
		add(inspectDormant(port, f.Disconnected(c.ID)), func() error { return setDormant(port, f.Disconnected(c.ID)) })
	}
	for _, want := range filters {
		found, failed := want.inspect()
		err = errors.Join(err, failed)
		if l.inherited && found.problem == drift.Changed { // by an upgrade; Lease replaces it
			continue
		}
		l.suspect = l.suspect || found.bypassed
		add(found, func() error { return f.attach(t, want) })
	}
	return all, err
}

// filtersOf returns the filters without which a container can disturb its next copy. It needs mu.
func (f *Fence) filtersOf(t *table, l *lease, ports []netlink.Link, proxied []netip.Prefix) (all []filter, err error) {
	if l.program == nil {
		if l.program, err = fenceKind().load(portProgram(t.slotMap, t.claims, l.slot, l.id)); err != nil {
			return nil, err
		}
	}
	for _, port := range ports {
		all = append(all, t.filter(port, map[direction]*program{ingress: l.program, egress: l.program}))
	}
	if len(proxied) == 0 {
		return all, nil
	}
	bridge, err := f.host.Bridge()
	if bridge != nil {
		all = append(all, t.bridgeFilter(bridge))
	}
	return all, err
}

// compareClaims needs mu.
func (f *Fence) compareClaims(t *table, c Container) (all []drift.Difference, err error) {
	if len(c.Proxied) == 0 {
		return nil, nil
	}
	bridge, err := f.host.Bridge()
	if bridge == nil {
		return nil, err
	}
	for _, a := range c.Proxied {
		found := finding{
			object:  fmt.Sprintf("fence of %s on %s", a.Addr(), bridge.Attrs().Name),
			problem: t.claimProblem(c.ID, claimOf(bridge, a)),
		}
		all = append(all, found.difference([]int{c.ID}, func() error {
			return f.with(func(t *table) error { return t.claim(c.ID, bridge, []netip.Prefix{a}) })
		})...)
	}
	return all, nil
}

// CompareBridges compares the filters of the main bridge and of the bridges with claims. Its differences name no
// containers: Compare reports those that depend on such a filter at other times than during an announcement.
func (f *Fence) CompareBridges() (all []drift.Difference, err error) {
	err = f.with(func(t *table) error {
		claims, err := t.readClaims()
		indexes := map[int]bool{}
		for c := range claims {
			indexes[int(c.Bridge)] = true
		}
		main, failed := f.host.Bridge()
		err = errors.Join(err, failed)
		if main != nil && len(t.leases) > 0 {
			indexes[main.Attrs().Index] = true
		}
		for index := range indexes {
			bridge, failed := netlink.LinkByIndex(index)
			if failed != nil {
				err = errors.Join(err, ignoreGone(failed))
				continue
			}
			want := t.bridgeFilter(bridge)
			found, failed := want.inspect()
			err = errors.Join(err, failed)
			all = append(all, found.difference([]int{}, func() error {
				return f.with(func(t *table) error { return f.attach(t, want) })
			})...)
		}
		return err
	})
	return all, err
}

// WithTCX returns the indexes of the interfaces that should have tcx programs by now, by their names.
func (f *Fence) WithTCX() map[string]int {
	f.mu.Lock()
	defer f.mu.Unlock()
	if t := f.table.Load(); t != nil {
		return maps.Clone(t.expectsTCX)
	}
	return map[string]int{}
}

// Restore attaches the fences that a comparison has found out of force, and returns the errors by CTID. Without such a
// fence it makes no system call.
func (f *Fence) Restore() map[int]error {
	f.mu.Lock()
	defer f.mu.Unlock()
	lost := map[int]error{}
	t := f.table.Load()
	if t == nil {
		return lost
	}
	for id, l := range t.leases {
		if !l.suspect {
			continue
		}
		if err := f.protect(t, l, true); err != nil {
			lost[id] = err
		}
	}
	return lost
}

// protect puts the fence of a container in force on the interfaces that it has now. With report, the next comparison
// returns what was missing. It needs mu.
func (f *Fence) protect(t *table, l *lease, report bool) (err error) {
	defer func() { l.suspect = err != nil }()
	ports, err := f.host.Ports(l.id)
	if err != nil {
		return err
	}
	proxied, err := f.host.Proxied(l.id)
	if err != nil {
		return err
	}
	filters, err := f.filtersOf(t, l, ports, proxied)
	for _, want := range filters {
		found, _ := want.inspect() // attach reports the error
		if failed := f.attach(t, want); failed != nil {
			err = errors.Join(err, failed)
		} else if report && found.problem == drift.Missing && inUse(want.link) {
			l.unreported = found
		}
	}
	bridge, failed := f.host.Bridge()
	if bridge == nil {
		return errors.Join(err, failed)
	}
	return errors.Join(err, t.claim(l.id, bridge, proxied))
}

// inUse reports false for a port that is still being set up, or held for a migration.
func inUse(link netlink.Link) bool { return !isPort(link) || link.Attrs().MasterIndex != 0 }

// attach puts a filter in force. The tcx programs of a new interface follow in the background, because attaching them
// would add to the downtime of a migration, and delay the first renewals after an upgrade. It needs mu.
func (f *Fence) attach(t *table, want filter) error {
	if want.tcxLater {
		t.awaitingTCX[want.link.Attrs().Index] = want
		if !t.completing {
			t.completing = true
			go f.complete(t)
		}
	}
	return want.restore()
}

// tcxInterval leaves the kernel time for other changes of the network between two interfaces.
const tcxInterval = 100 * time.Millisecond

// complete attaches the tcx programs that attach has left out, and returns when there are none.
func (f *Fence) complete(t *table) {
	ready := 0 // the index of an interface that was in use one interval ago, so that its container runs by now
	for more := true; more; {
		time.Sleep(tcxInterval)
		f.mu.Lock()
		if want, ok := t.awaitingTCX[ready]; ok {
			want.tcxLater = false
			_ = want.restoreTCX() // comparisons find it missing from now on
			delete(t.awaitingTCX, ready)
			t.expectsTCX[want.link.Attrs().Name] = ready
		}
		ready = t.nextInUse()
		more = len(t.awaitingTCX) > 0
		t.completing = more
		f.mu.Unlock()
	}
}

// nextInUse returns the index of an interface that awaits its tcx programs and is in use, or 0.
func (t *table) nextInUse() int {
	for index := range t.awaitingTCX {
		link, err := netlink.LinkByIndex(index)
		if err != nil {
			delete(t.awaitingTCX, index)
		} else if inUse(link) {
			return index
		}
	}
	return 0
}
