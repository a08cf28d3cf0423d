package state

import (
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// Encrypts reports whether the cluster has an encrypted network. Every host that is no witness then needs WireGuard,
// because each one is a gateway and forwards published ports.
func (s *State) Encrypts() bool {
	for _, n := range s.networks {
		if n.Encrypted {
			return true
		}
	}
	return s.settings != nil && s.settings.Encrypted
}

// CheckMayJoin returns ErrNewer if a new host is too old or too new, and ErrConflict if it lacks the WireGuard that the
// cluster's networks need.
func (s *State) CheckMayJoin(h *cluster.Host) error {
	if err := s.checkLevelOf(h); err != nil || h.Witness || !s.Encrypts() {
		return err
	}
	return h.WireGuard.Check(h.Name, "join a cluster with an encrypted network")
}

// encrypt checks that all hosts can carry a new encrypted network, and gives it the MTU that suits all of them. The MTU
// is the same everywhere and never changes, so that a migration does not change it.
func (s *State) encrypt(n *cluster.Network) error {
	for _, h := range s.Workers() {
		if err := h.WireGuard.Check(h.Name, "create the encrypted network "+n.Name); err != nil {
			return err
		}
		if n.MTU == 0 || h.WireGuard.MTU < n.MTU {
			n.MTU = h.WireGuard.MTU
		}
	}
	port := cluster.PublishedPort{Host: cluster.WireGuardPort, Proto: "udp"}
	if o := s.portOwner(port, &cluster.Container{}); o != nil {
		return cluster.Refuse(cluster.ErrConflict,
			"an encrypted network needs port %d/udp, which is published for %s; unpublish it first", port.Host, o.Ref())
	}
	return nil
}

// Constrained returns c, or a copy whose rules also demand WireGuard if c is in an encrypted network. Use it to choose
// a host, and never store it. c may be nil, or a container that is about to be created.
func (s *State) Constrained(c *cluster.Container) *cluster.Container {
	if c == nil || !s.Encrypts() {
		return c
	}

	encrypted := func(nic cluster.NIC) bool {
		if stored := s.Network(nic.Network); stored != nil && stored.Encrypted {
			return true
		}
		requested := s.NetworkFor(c.Project, nic.Network)
		return requested != nil && requested.Encrypted
	}
	if !slices.ContainsFunc(c.AllNICs(), encrypted) {
		return c
	}

	constrained := *c
	constrained.Rules.Constraints = append(slices.Clone(c.Rules.Constraints), cluster.WireGuardConstraint())
	return &constrained
}

// checkMayEncrypt checks that the host of a container and that of its standby can carry a network that it joins.
func (s *State) checkMayEncrypt(ct *cluster.Container, network string) error {
	for _, name := range []string{ct.Host, ct.HA.Standby} {
		if h := s.hosts[name]; h != nil && s.Network(network).Encrypted {
			if err := h.WireGuard.Check(name, "connect "+ct.Ref()+" to the encrypted network "+network); err != nil {
				return err
			}
		}
	}
	return nil
}
