package state

import (
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// setPorts applies the command's changes to the published ports.
func (c SetContainer) setPorts(s *State, ct *cluster.Container) error {
	ct.Ports = slices.Clone(ct.Ports)
	for _, p := range c.Unpublish {
		if err := unpublish(ct, p); err != nil {
			return err
		}
	}
	for _, auto := range []bool{false, true} { // an automatic port must not take one that the command names
		for _, p := range c.Publish {
			if p.Auto != auto {
				continue
			}
			if err := s.publish(ct, p); err != nil {
				return err
			}
		}
	}
	return nil
}

func unpublish(ct *cluster.Container, p cluster.PublishedPort) error {
	removed := func(o cluster.PublishedPort) bool { return o.RemovedBy(p) }
	if slices.ContainsFunc(ct.Ports, removed) {
		ct.Ports = slices.DeleteFunc(ct.Ports, removed)
		return nil
	}
	if i := slices.IndexFunc(ct.Ports, p.Overlaps); i >= 0 && !p.Auto {
		return cluster.Refuse(cluster.ErrInvalid, "%s has %s published, not %s; unpublish exactly those ports",
			ct.Ref(), ct.Ports[i].Ref(), p.Ref())
	}
	return cluster.Refuse(cluster.ErrInvalid, "port %s is not published for %s", p.Ref(), ct.Ref())
}

// publish adds a port to a container, unless it has one that satisfies the request.
func (s *State) publish(ct *cluster.Container, p cluster.PublishedPort) (err error) {
	if err := p.Check(); err != nil {
		return err
	}
	if slices.ContainsFunc(ct.Ports, func(o cluster.PublishedPort) bool { return o.Satisfies(p) }) {
		return nil
	}
	if p.Count == 1 { // equal ports must compare equal
		p.Count = 0
	}
	if p.Auto {
		if p, err = s.choosePort(ct, p); err != nil {
			return err
		}
	}
	if err := s.checkPort(ct, p); err != nil {
		return err
	}
	ct.Ports = append(ct.Ports, p)
	return nil
}

// checkForwardable checks that a container has an address to which the hosts can forward ports.
func (s *State) checkForwardable(ct *cluster.Container) error {
	reachable := func(n cluster.NIC) bool {
		return len(n.AddressRequest()) > 0 && s.Network(n.Network).AllowsPublishedPorts()
	}
	if !slices.ContainsFunc(ct.AllNICs(), reachable) {
		return cluster.Refuse(cluster.ErrInvalid,
			"%s has no address to forward a port to; "+
				"give it one in the default network, a routed network, or an overlay with NAT", ct.Ref())
	}
	return nil
}

// checkPort checks a port that ct does not have yet: neither the hosts nor a container may use its ports of the hosts.
func (s *State) checkPort(ct *cluster.Container, p cluster.PublishedPort) error {
	if err := s.checkForwardable(ct); err != nil {
		return err
	}
	own := s.portsOfHosts(p.Proto)
	for _, one := range cluster.SinglePorts(p) {
		if why := own[one.Host]; why != "" {
			return cluster.Refuse(cluster.ErrConflict, "the hosts use port %d for %s; publish another port", one.Host,
				why)
		}
	}
	if o := s.portOwner(p, ct); o != nil {
		taken := o.Ports[slices.IndexFunc(o.Ports, p.Overlaps)]
		return cluster.Refuse(cluster.ErrConflict,
			"port %d/%s is already published for %s (%d); choose another port, as auto:%s does, or unpublish it first",
			max(p.Host, taken.Host), p.Proto, o.Key(), o.ID, p.ContainerSide())
	}
	return nil
}

// portsOfHosts maps the ports that cannot be published with a protocol to their purpose.
func (s *State) portsOfHosts(proto string) map[uint16]string {
	own := map[uint16]string{22: "SSH", 53: "DNS"}
	if proto == "udp" {
		own[cluster.OverlayPort] = "overlay networks"
		if s.Encrypts() {
			own[cluster.WireGuardPort] = "encrypted networks"
		}
	}
	for _, h := range s.hosts {
		for _, text := range h.Endpoints() {
			// The host may be a name.
			if port, err := strconv.ParseUint(text[strings.LastIndex(text, ":")+1:], 10, 16); err == nil {
				own[uint16(port)] = "the cluster"
			}
		}
	}
	return own
}

// portOwner returns a container that one of the hosts' ports forwards to, or nil. ct overrides its stored version.
// Containers in the trash own no ports.
func (s *State) portOwner(p cluster.PublishedPort, ct *cluster.Container) *cluster.Container {
	for _, o := range append(slices.Collect(s.With(PublishesPorts)), ct) {
		overridden := o.ID == ct.ID && o != ct
		if overridden || o.InTrash() {
			continue
		}
		if slices.ContainsFunc(o.Ports, p.Overlaps) {
			return o
		}
	}
	return nil
}
