package converge

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/runtime/network/fence"
	"github.com/vzcluster/vzcluster/runtime/network/host/desired"
	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
	"github.com/vzcluster/vzcluster/runtime/network/host/object"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/rtnl"
)

// comparison compares one part with the kernel.
type comparison struct {
	Kernel
	host *Host
	view *rtnl.View
	in   *desired.Inputs
	want desired.Part
}

// purpose says why a part is converged. Each purpose runs the steps of those before it too.
type purpose int

const (
	forDisconnection purpose = iota // only remove what must go
	forProtection                   // connect nothing, but keep the fences in force
	forRequest                      // apply a change of the inputs
	forRepair                       // also restore what the kernel makes, and report what others must repair
)

// step is a row of steps. It compares one kind of object, or passes a value to a writer that compares by itself.
type step struct {
	name    string // in the error if a comparison fails
	from    purpose
	compare func() ([]drift.Difference, error)
	write   func() error
	guards  bool // the later steps would be unsafe without it
}

// steps returns the steps for a purpose, in the order in which objects depend on each other. Each step reads what the
// earlier ones have left: a new MAC or a removed address flushes neighbours.
func (c *comparison) steps(p purpose) []step {
	all := []step{
		// What must go is disconnected first, so that no failure below keeps it connected.
		{name: "unwanted interfaces", from: forDisconnection, compare: c.unwantedLinks},
		{name: "unwanted addresses and routes", from: forDisconnection, compare: c.unwantedEntries},

		// Rules and fences are in force before an interface joins a bridge.
		{name: "encryption", from: forRequest, write: c.checkEncryption, guards: true},
		{name: "rules of ports", from: forRequest, write: c.writePortRules, guards: true},
		{name: "interfaces", from: forRequest, compare: c.links(object.Existence)},
		{name: "fences", from: forProtection, compare: c.filters, guards: true},
		{name: "rate limits", from: forRequest, compare: c.rates},
		{name: "shared rules", from: forRequest, write: c.writeTables, guards: true},

		// These steps connect.
		{name: "uplink", from: forRequest, compare: c.uplink, guards: true},
		{name: "bridge ports and settings of interfaces", from: forRequest, compare: c.links(object.Settings)},
		{name: "sysctls", from: forRequest, compare: c.entries(object.Sysctls)},
		{name: "addresses", from: forRequest, compare: c.entries(object.ForwardingSysctls, object.Addresses)},
		{name: "routing", from: forRequest, compare: c.entries(object.TunnelEntries, object.BridgeEntries,
			object.Neighbours, object.Routes, object.Rules, object.Proxies)},
		{name: "WireGuard tunnel", from: forRequest, compare: c.tunnel},
		{name: "unwanted fences of floating addresses", from: forRequest, write: c.removeGates},

		// What these steps find is no reason to fail a request.
		{name: "dormant interfaces", from: forRepair, compare: c.dormantLinks},
		{name: "qdiscs of other programs", from: forRepair, compare: c.foreignQueues},
		{name: "local bridge entries", from: forRepair, compare: c.localEntries},
		{name: "interfaces of other programs", from: forRepair, compare: c.needs},
	}
	return slices.DeleteFunc(all, func(s step) bool { return s.from > p })
}

// converge makes a part as desired. The caller holds its lock.
func (h *Host) converge(id desired.ID, p purpose) (all []drift.Outcome) {
	view, err := rtnl.Open()
	if err != nil {
		return []drift.Outcome{unchecked(id, err)}
	}
	defer view.Close()
	in, err := observer{h, view}.inputsFor(id)
	if err != nil {
		return []drift.Outcome{unchecked(id, err)}
	}

	c := &comparison{h.kernel, h, view, in, in.Part(id)}
	for _, s := range c.steps(p) {
		outcomes := c.apply(s)
		all = append(all, outcomes...)
		if s.guards && slices.ContainsFunc(outcomes, hasFailed) {
			break
		}
	}
	return all
}

func (c *comparison) apply(s step) []drift.Outcome {
	if s.write != nil {
		return applyAll(c.want, nil, s.write())
	}
	found, err := s.compare()
	if err != nil {
		err = fmt.Errorf("%s: %w", s.name, err)
	}
	if len(found) > 0 {
		defer c.view.Reset()
	}
	return applyAll(c.want, found, err)
}

// applyAll applies the result of a comparison.
func applyAll(part desired.Part, found []drift.Difference, err error) (all []drift.Outcome) {
	for _, d := range found {
		if d.Containers == nil {
			d.Containers = part.Containers
		}
		all = append(all, drift.Outcome{Difference: d, Err: d.Apply()})
	}
	if err != nil {
		all = append(all, unchecked(part.ID, err))
	}
	return all
}

func hasFailed(o drift.Outcome) bool { return o.Err != nil }

// unchecked returns the outcome of an error that belongs to no single object.
func unchecked(id desired.ID, err error) drift.Outcome {
	d := drift.Difference{Object: "the host's network", Problem: "cannot be checked"}
	if id.Kind == desired.Ports {
		d.Object = fmt.Sprintf("the ports of container %d", id.Container)
	}
	return drift.Outcome{Difference: d, Err: err}
}

// differs reports whether converge has anything to do. It changes nothing, and needs no lock.
func (c *comparison) differs() bool {
	if c.inputsAreStale() {
		return true
	}
	return slices.ContainsFunc(c.steps(forRepair), func(s step) bool {
		if s.compare == nil {
			return false
		}
		found, err := s.compare()
		return len(found) > 0 || err != nil
	})
}

func (c *comparison) unwantedLinks() ([]drift.Difference, error) {
	return c.view.CompareLinks(c.want.Links, object.Disconnect, nil)
}

func (c *comparison) unwantedEntries() ([]drift.Difference, error) {
	unwanted := object.Set{Unwanted: c.want.Unwanted}
	return c.view.CompareEntries(unwanted, object.Addresses, object.Routes, object.Neighbours, object.Proxies)
}

func (c *comparison) links(diff object.LinkDiff) func() ([]drift.Difference, error) {
	isRemoved := func(l object.Link) bool { return l.Role == object.Removed }
	wanted := slices.DeleteFunc(slices.Clone(c.want.Links), isRemoved)
	return func() ([]drift.Difference, error) { return c.view.CompareLinks(wanted, diff, c.create) }
}

func (c *comparison) entries(kinds ...object.Kind) func() ([]drift.Difference, error) {
	return func() ([]drift.Difference, error) { return c.view.CompareEntries(c.want.Set, kinds...) }
}

// dormantLinks leaves a leased container to the fence, which makes ports dormant on purpose. It skips uplinks, which
// are dormant during 802.1X authentication, and their VLANs meanwhile.
func (c *comparison) dormantLinks() (all []drift.Difference, err error) {
	if container := c.in.Containers[c.want.Container]; container != nil && container.Leased {
		return nil, nil
	}
	for _, want := range c.want.Links {
		if want.Type == "" || want.Type == object.Bridge {
			continue
		}
		have, failed := c.view.Link(want.Name)
		err = errors.Join(err, failed)
		if have == nil || !have.Dormant || c.waitsForParent(want) {
			continue
		}
		apply := func() error { return c.Fence.Activate(want.Name) }
		if c.in.Disconnected[c.want.Container] {
			apply = drift.Refuse("the agent has found it so, and a fence may have caused that; restart the container")
		}
		all = append(all, drift.Difference{Object: want.String(), Problem: "is dormant", Apply: apply})
	}
	return all, err
}

func (c *comparison) waitsForParent(l object.Link) bool {
	if l.Parent == "" {
		return false
	}
	parent, _ := c.view.Link(l.Parent) // its loss is reported elsewhere
	return parent == nil || parent.Waiting
}

// foreignQueues finds the root qdiscs of other programs, which can drop or delay any packet. The administrator may
// shape the traffic of the main bridge and the uplink, and rates compares the ports that have a limit.
func (c *comparison) foreignQueues() (all []drift.Difference, err error) {
	if c.want.Kind == desired.MainBridge {
		return nil, nil
	}
	for _, want := range c.want.Links {
		limits := func(f fence.Container) bool { return f.RateIn > 0 && slices.Contains(f.Ports, want.Name) }
		if want.Type == "" || slices.ContainsFunc(c.want.Filters, limits) {
			continue
		}
		have, err := c.view.Link(want.Name)
		if err != nil {
			return nil, err
		}
		queues, err := c.view.Qdiscs()
		if err != nil {
			return nil, err
		}
		if have != nil {
			all = append(all, fence.CompareUnlimited(want.Name, have.Index, queues)...)
		}
	}
	return all, nil
}

// localEntries covers the MACs at which the host receives frames.
func (c *comparison) localEntries() (all []drift.Difference, err error) {
	for _, l := range c.want.Links {
		if l.MAC != (object.MAC{}) && l.Type != object.Tap {
			found, failed := c.view.CompareLocalEntry(l)
			all = append(all, found...)
			err = errors.Join(err, failed)
		}
	}
	return all, err
}

func (c *comparison) create(want object.Link) error {
	if want.Type == object.Tap {
		return c.CreateTap(want.Name)
	}
	err := rtnl.Create(want, c.Tunnel.AddLink)
	if err != nil && want.Encrypted {
		return fmt.Errorf("cannot encrypt the network: %w; see 'vzcluster doctor'", err)
	}
	if err == nil && want.Type == object.Bridge && c.want.Segment.VNI != 0 { // until the routes say that it has IPv6
		silent := object.Sysctl{Path: "ipv6/conf/" + want.Name + "/disable_ipv6", Value: "1"}
		return drift.Apply(c.view.CompareEntries(object.Set{Entries: []object.Entry{silent}}, object.Sysctls))
	}
	return err
}

func (c *comparison) writePortRules() error {
	if c.want.PortRules == nil {
		return nil
	}
	nics := *c.want.PortRules
	return errors.Join(c.Rules.SetPorts(c.want.Container, nics), c.Steering.SetPresent(c.want.Container, nics))
}

// writeTables writes the shared rules. Those for floating addresses follow their fences, and those that restrict
// forwarding come before its sysctl.
func (c *comparison) writeTables() error {
	tables := desired.ID{Kind: desired.Tables}
	switch c.want.Kind {
	case desired.Tables:
		if err := c.Rules.SetHost(*c.want.Tables); err != nil {
			c.host.tables.Store(nil)
			return err
		}
		c.host.tables.Store(c.want.Tables)
	case desired.Floating:
		return c.host.Request(func(in *desired.Inputs) { in.Fenced = c.in.Subnets }, tables)
	case desired.Forwarding:
		return c.host.Request(func(in *desired.Inputs) {
			in.External = c.in.External
			in.Owned.Forwarding = c.in.Owned.Forwarding
			in.Owned.Advertised = c.in.Owned.Advertised
		}, tables)
	}
	return nil
}

// inputsAreStale reports whether the interfaces that writeTables has recorded have changed.
func (c *comparison) inputsAreStale() bool {
	written := c.host.Inputs()
	switch c.want.Kind {
	case desired.Floating:
		return !maps.Equal(written.Fenced, c.in.Subnets)
	case desired.Forwarding:
		sameAdvertised := slices.Equal(written.Owned.Advertised, c.in.Owned.Advertised)
		return !sameAdvertised || !slices.Equal(written.External, c.in.External)
	}
	return false
}

func (c *comparison) filters() ([]drift.Difference, error) {
	switch {
	case c.want.Filters != nil:
		return c.Fence.Compare(c.want.Filters)
	case c.want.Drops != nil:
		return c.Drops.Compare(c.want.Drops)
	case c.want.Gates != nil:
		places, err := c.places()
		if err != nil {
			return nil, err
		}
		return c.Gate.Compare(places)
	}
	return nil, nil
}

func (c *comparison) rates() ([]drift.Difference, error) {
	return fence.CompareRates(c.want.Filters, c.view.Qdiscs)
}

// places returns the wanted gates whose interfaces exist.
func (c *comparison) places() (all []fence.Place, err error) {
	for _, g := range *c.want.Gates {
		link, err := c.view.Link(g.Link)
		if err != nil {
			return nil, err
		}
		if link != nil {
			all = append(all, fence.Place{Link: link.Index, Address: g.Address})
		}
	}
	return all, nil
}

// removeGates keeps the gates while one of their addresses could not be removed.
func (c *comparison) removeGates() error {
	if c.want.Gates == nil {
		return nil
	}
	left, err := c.view.CompareEntries(object.Set{Unwanted: c.want.Unwanted}, object.Addresses)
	if err != nil || len(left) > 0 {
		return err
	}
	places, err := c.places()
	if err != nil {
		return err
	}
	return c.Gate.Keep(places)
}

func (c *comparison) needs() (all []drift.Difference, err error) {
	for _, need := range c.want.Needs {
		link, err := c.view.Link(need.Link)
		if err != nil {
			return nil, err
		}
		var have *object.Link
		if link != nil {
			have = &link.Link
		}
		if problem, advice := need.Check(have); problem != "" {
			all = append(all, drift.Difference{
				Object: object.Link{Name: need.Link}.String(), Problem: problem, Containers: need.Containers,
				Apply: drift.Refuse(advice),
			})
		}
	}
	return all, nil
}
