package cluster

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// PublishedPort is a port that every host forwards to a container.
type PublishedPort struct {
	Host      uint16 `json:"host"`
	Container uint16 `json:"container"`
	Proto     string `json:"proto"` // tcp or udp
}

// String formats the port for ParsePublishedPort.
func (p PublishedPort) String() string {
	s := fmt.Sprintf("%d:%d", p.Host, p.Container)
	if p.Proto != "tcp" {
		s += "/" + p.Proto
	}
	return s
}

// ParsePublishedPort parses HOSTPORT:CTPORT, with an optional /udp. A single number is used for both.
func ParsePublishedPort(text string) (p PublishedPort, err error) {
	ports, proto, some := strings.Cut(text, "/")
	if !some {
		proto = "tcp"
	}
	host, container, both := strings.Cut(ports, ":")
	if !both {
		container = host
	}
	a, errA := strconv.ParseUint(host, 10, 16)
	b, errB := strconv.ParseUint(container, 10, 16)
	p = PublishedPort{uint16(a), uint16(b), strings.ToLower(proto)}
	if errA != nil || errB != nil || p.check() != nil {
		return p, Refuse(ErrInvalid, "invalid published port %q; use a value such as 8080:80 or 53:53/udp", text)
	}
	return p, nil
}

func (p PublishedPort) check() error {
	if p.Host == 0 || p.Container == 0 || p.Proto != "tcp" && p.Proto != "udp" {
		return Refuse(ErrInvalid, "invalid published port %s; use ports from 1 to 65535, and tcp or udp", p)
	}
	return nil
}

// setPorts applies the command's changes to the published ports.
func (c SetContainer) setPorts(s *State, ct *Container) error {
	ct.Ports = slices.Clone(ct.Ports)
	for _, p := range c.Unpublish {
		i := slices.IndexFunc(ct.Ports, func(o PublishedPort) bool { return o.Host == p.Host && o.Proto == p.Proto })
		if i < 0 {
			return Refuse(ErrInvalid, "port %d/%s is not published for %s", p.Host, p.Proto, ct.Ref())
		}
		ct.Ports = slices.Delete(ct.Ports, i, i+1)
	}
	for _, p := range c.Publish {
		if slices.Contains(ct.Ports, p) {
			continue
		}
		if err := s.checkPort(ct, p); err != nil {
			return err
		}
		ct.Ports = append(ct.Ports, p)
	}
	return nil
}

// checkPort checks that a host port is used neither by the hosts nor by another container.
func (s *State) checkPort(ct *Container, p PublishedPort) error {
	if err := p.check(); err != nil {
		return err
	}
	reachable := func(n NIC) bool { return len(n.Addresses) > 0 && s.Network(n.Network).AllowsPublishedPorts() }
	if !slices.ContainsFunc(ct.AllNICs(), reachable) {
		return Refuse(ErrInvalid, "%s has no address to forward a port to; give it one in the default network, a routed network, or an overlay with --nat", ct.Ref())
	}
	own := map[uint16]string{22: "SSH", 53: "DNS"}
	if p.Proto == "udp" {
		own[OverlayPort] = "overlay networks"
	}
	for _, h := range s.hosts {
		for _, text := range []string{h.Address, h.Gossip} {
			if port, err := strconv.ParseUint(text[strings.LastIndex(text, ":")+1:], 10, 16); err == nil { // the host may be a name
				own[uint16(port)] = "the cluster"
			}
		}
	}
	if why := own[p.Host]; why != "" {
		return Refuse(ErrConflict, "the hosts use port %d for %s; publish another port", p.Host, why)
	}
	if o := s.portOwner(p, ct); o != nil {
		return Refuse(ErrConflict, "port %d/%s is already published for %s; choose another port, or unpublish it first", p.Host, p.Proto, o.Ref())
	}
	return nil
}

// portOwner returns the container that a host port forwards to, or nil. ct overrides its stored version. Containers in
// the trash own no ports.
func (s *State) portOwner(p PublishedPort, ct *Container) *Container {
	for _, o := range append(s.containers.all(), ct) {
		if o.ID == ct.ID && o != ct || o.InTrash() {
			continue
		}
		if slices.ContainsFunc(o.Ports, func(taken PublishedPort) bool { return taken.Host == p.Host && taken.Proto == p.Proto }) {
			return o
		}
	}
	return nil
}
