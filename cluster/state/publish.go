package state

import (
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// checkPort checks that a host port is used neither by the hosts nor by another container.
func (s *State) checkPort(ct *cluster.Container, p cluster.PublishedPort) error {
	if err := p.Check(); err != nil {
		return err
	}
	reachable := func(n cluster.NIC) bool {
		return len(n.AddressRequest()) > 0 && s.Network(n.Network).AllowsPublishedPorts()
	}
	if !slices.ContainsFunc(ct.AllNICs(), reachable) {
		return cluster.Refuse(cluster.ErrInvalid,
			"%s has no address to forward a port to; "+
				"give it one in the default network, a routed network, or an overlay with NAT", ct.Ref())
	}
	own := map[uint16]string{22: "SSH", 53: "DNS"}
	if p.Proto == "udp" {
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
	if why := own[p.Host]; why != "" {
		return cluster.Refuse(cluster.ErrConflict, "the hosts use port %d for %s; publish another port", p.Host, why)
	}
	if o := s.portOwner(p, ct); o != nil {
		return cluster.Refuse(cluster.ErrConflict,
			"port %d/%s is already published for %s; choose another port, or unpublish it first", p.Host, p.Proto,
			o.Ref())
	}
	return nil
}

// portOwner returns the container that a host port forwards to, or nil. ct overrides its stored version. Containers in
// the trash own no ports.
func (s *State) portOwner(p cluster.PublishedPort, ct *cluster.Container) *cluster.Container {
	for _, o := range append(slices.Collect(s.With(PublishesPorts)), ct) {
		overridden := o.ID == ct.ID && o != ct
		if overridden || o.InTrash() {
			continue
		}
		if slices.ContainsFunc(o.Ports,
			func(taken cluster.PublishedPort) bool { return taken.Host == p.Host && taken.Proto == p.Proto }) {
			return o
		}
	}
	return nil
}
