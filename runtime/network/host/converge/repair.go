package converge

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/vzcluster/vzcluster/runtime/network/fence"
	"github.com/vzcluster/vzcluster/runtime/network/host/desired"
	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/host/object"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/rtnl"
)

// repairer finds and repairs what other programs have changed.
type repairer struct {
	host   *Host
	view   *rtnl.View
	failed map[desired.ID][]drift.Outcome // in the last round

	detoured bool // the last round has found foreign routing in the way of a container

	facts   desired.Facts   // of the last round that compared the shared parts
	planned *desired.Inputs // from which silent and tunnel were computed
	silent  object.Set      // the wanted entries whose changes send no event
	tunnel  *desired.Tunnel

	filtered []string             // the interfaces with gates or drops
	tcx      map[string][2]uint64 // the revisions of the tcx programs at the last poll, by interface
}

// round compares the parts in a scope and those that have failed before. It returns the repairs and all failures.
func (r *repairer) round(s scope) []drift.Outcome {
	if r.host.Inputs().Bridge == "" { // the host belongs to no cluster
		return nil
	}
	for id := range r.failed {
		s.include(id)
	}
	s.shared = s.shared || s.all
	results := results{all: s.repaired, failed: map[desired.ID][]drift.Outcome{}}
	tables := desired.Part{ID: desired.ID{Kind: desired.Tables}}
	repairs := applyAll(tables, r.host.kernel.Rules.Compare(), nil)
	results.add(tables.ID, repairs)
	for _, o := range repairs { // their firewalls may have lost their flows
		for _, id := range o.Containers {
			r.notify(id)
		}
	}
	if s.shared {
		r.repairShared(&results)
	}
	r.repairContainers(s, &results)
	r.failed = results.failed
	return append(results.all, r.findDetours(s)...)
}

// results collects the outcomes of a round.
type results struct {
	all    []drift.Outcome
	failed map[desired.ID][]drift.Outcome
}

func (r *results) add(id desired.ID, outcomes []drift.Outcome) {
	r.all = append(r.all, outcomes...)
	for _, o := range outcomes {
		if hasFailed(o) {
			r.failed[id] = append(r.failed[id], o)
		}
	}
}

func (r *repairer) repairShared(results *results) {
	r.host.removeLeftovers() // their last port may have left
	r.view.Reset()
	in := new(*r.host.Inputs())
	stale := observer{r.host, r.view}.shared(in) != nil // converge reports the error
	r.facts = in.Facts
	r.planned = nil
	for _, id := range in.Shared() {
		if stale || r.differs(in, id) {
			outcomes := r.repair(id, func() []drift.Outcome { return r.repairIfWanted(id) })
			results.add(id, outcomes)
			// Later parts lose their objects with an interface, and could not be compared without it.
			stale = stale || slices.ContainsFunc(outcomes, func(o drift.Outcome) bool { return o.Err == nil })
		}
	}
	main := desired.Part{ID: desired.ID{Kind: desired.MainBridge}}
	found, err := r.host.kernel.Fence.CompareBridges()
	results.add(main.ID, applyAll(main, found, err))
}

// repairIfWanted skips a shared part that a request has removed or replaced since the comparison.
func (r *repairer) repairIfWanted(id desired.ID) []drift.Outcome {
	if !slices.Contains(r.host.Inputs().Shared(), id) {
		return nil
	}
	return r.host.converge(id, forRepair)
}

// manyContainers is the number of containers from which one dump of all interfaces is cheaper than their lookups.
const manyContainers = 20

func (r *repairer) repairContainers(s scope, results *results) {
	in := new(*r.host.Inputs())
	var ids []int
	for id, c := range in.Containers {
		onSharedLinks := s.shared && len(c.RoutedAddresses()) > 0
		if s.all || s.containers[id] || onSharedLinks {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	r.view.Reset()
	if len(ids) >= manyContainers {
		_, _ = r.view.Links() // otherwise they are looked up
	}
	stale := observer{r.host, r.view}.containers(in, ids...) != nil
	brokenRules := results.failed[desired.ID{Kind: desired.Tables}]
	for _, id := range ids {
		part := desired.ID{Kind: desired.Ports, Container: id}
		if stale || r.differs(in, part) {
			results.add(part, r.repair(part, func() []drift.Outcome { return r.repairContainer(part, brokenRules) }))
		}
		r.notify(id)
	}
}

// notify calls Hooks.Compared.
func (r *repairer) notify(id int) {
	if c := r.host.Inputs().Containers[id]; c != nil && len(c.NICs) > 0 && c.NICs[0].Firewall != nil {
		r.host.kernel.Compared(id)
	}
}

func (r *repairer) differs(in *desired.Inputs, id desired.ID) bool {
	c := comparison{r.host.kernel, r.host, r.view, in, in.Part(id)}
	return c.differs()
}

// repair calls do under the lock of a part. It leaves the part to a request that is under way, and compares it again in
// the next round.
func (r *repairer) repair(id desired.ID, do func() []drift.Outcome) []drift.Outcome {
	if unlock, free := r.host.locks.TryLock(lockKey(id)); free {
		defer unlock()
		if !r.host.isRequested(id) {
			return do()
		}
	}
	r.host.pending.add(func(s *scope) { s.include(id) })
	return r.failed[id]
}

func (r *repairer) repairContainer(part desired.ID, brokenRules []drift.Outcome) []drift.Outcome {
	id := part.Container
	c := r.host.Inputs().Containers[id]
	if c == nil {
		return nil
	}
	if err := r.mayConnect(id, c, brokenRules); err != nil {
		return append(r.host.converge(part, forProtection), unchecked(part, err))
	}
	outcomes := r.host.converge(part, forRepair)

	// The kernel does not tell whether the host or the guest has deleted a veth pair.
	plugged := slices.ContainsFunc(outcomes, func(o drift.Outcome) bool {
		isPort := func(port string) bool { return o.Object == object.Link{Name: port}.String() }
		return o.Problem == drift.Missing && slices.ContainsFunc(naming.Ports(id), isPort)
	})
	for i, o := range outcomes {
		outcomes[i].NoFault = plugged || errors.Is(o.Err, rtnl.ErrNoLink)
	}
	if slices.ContainsFunc(outcomes, func(o drift.Outcome) bool { return o.Err == nil }) {
		if err := r.host.kernel.Reconnected(id, *c, plugged); err != nil { // the guest can cause that
			r.host.log.Warn("failed to restore the NICs of a container", "container", id, "error", err)
		}
	}
	return outcomes
}

// mayConnect fails unless the rules and the lease of a container are in force.
func (r *repairer) mayConnect(id int, c *desired.Container, brokenRules []drift.Outcome) error {
	for _, o := range brokenRules {
		if slices.Contains(o.Containers, id) {
			return fmt.Errorf("they need %s", o.Object)
		}
	}
	if c.Leased {
		leases, err := r.host.kernel.Fence.Leases()
		if _, found := leases[id]; !found {
			return cmp.Or(err, errors.New("its lease was lost while no agent ran; they wait for the next one"))
		}
	}
	return r.host.kernel.MayConnect()
}

// changedSilently compares the objects whose changes send no event. It is all that an idle host does.
func (r *repairer) changedSilently() bool {
	if in := r.host.Inputs(); in != r.planned {
		r.planned = in
		r.plan(*in)
	}
	r.view.Reset()
	r.pollTCX()
	found, err := r.view.CompareEntries(r.silent, object.Sysctls, object.Proxies)
	if len(found) == 0 && r.tunnel != nil { // it is in another network namespace
		found, err = r.host.kernel.Tunnel.Compare(r.tunnel.MTU, r.tunnel.Peers)
	}
	return len(found) > 0 || err != nil
}

// pollTCX adds the interfaces whose tcx programs have changed to the next round.
func (r *repairer) pollTCX() {
	links := r.host.kernel.Fence.WithTCX()
	for _, name := range r.filtered {
		if link, _ := r.view.Link(name); link != nil { // its removal has sent an event
			links[name] = link.Index
		}
	}
	before := r.tcx
	r.tcx = map[string][2]uint64{}
	for name, index := range links {
		r.tcx[name] = fence.TCXRevisions(index)
		if r.tcx[name] != before[name] {
			r.host.pending.notice(rtnl.Event{Link: name})
		}
	}
}

func (r *repairer) plan(in desired.Inputs) {
	in.Facts = r.facts
	r.silent = object.Set{}
	r.tunnel = nil
	r.filtered = nil
	for _, part := range desired.Host(&in) {
		r.silent.Add(slices.DeleteFunc(part.Entries, rtnl.HasEvents)...)
		r.silent.Unwanted = append(r.silent.Unwanted, slices.DeleteFunc(part.Unwanted, rtnl.HasEvents)...)
		for name, addresses := range part.Drops {
			if len(addresses) > 0 {
				r.filtered = append(r.filtered, name)
			}
		}
		if part.Gates != nil {
			for _, g := range *part.Gates {
				r.filtered = append(r.filtered, g.Link)
			}
		}
		if part.Tunnel != nil && part.Tunnel.MTU != 0 {
			r.tunnel = part.Tunnel
		}
	}
}
