package cluster

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// MaxPortRange bounds the ports of one range, because each host has sockets on its loopback addresses for each port.
const MaxPortRange = 1024

// autoPort stands for the ports of the hosts in a request that lets the cluster choose them.
const autoPort = "auto"

// PublishedPort is a port, or a range of ports, that every host forwards to a container.
type PublishedPort struct {
	Host      uint16 `json:"host"`                     // of a range: the first
	Container uint16 `json:"container"`                // likewise
	Proto     string `json:"proto"`                    // tcp or udp
	Count     uint16 `json:"count,omitzero" since:"3"` // the number of ports in a range; 0: it is a single port
	// Auto lets the cluster choose Host, which must be 0. Only a request has it.
	Auto bool `json:"auto,omitzero" since:"3"`
}

// Size returns the number of ports.
func (p PublishedPort) Size() int { return max(int(p.Count), 1) }

// LastHost returns the last of the hosts' ports.
func (p PublishedPort) LastHost() int { return int(p.Host) + p.Size() - 1 }

func (p PublishedPort) span(first uint16) string {
	if p.Size() == 1 {
		return strconv.Itoa(int(first))
	}
	return fmt.Sprintf("%d-%d", first, int(first)+p.Size()-1)
}

// HostSide returns the hosts' ports, such as "8080", "6000-6009" or "auto".
func (p PublishedPort) HostSide() string {
	if p.Auto {
		return autoPort
	}
	return p.span(p.Host)
}

// ContainerSide returns the container's ports, such as "80" or "6000-6009/udp".
func (p PublishedPort) ContainerSide() string {
	if p.Proto == "tcp" {
		return p.span(p.Container)
	}
	return p.span(p.Container) + "/" + p.Proto
}

// Ref returns the hosts' ports for use in messages, such as "8080/tcp".
func (p PublishedPort) Ref() string {
	if p.Auto {
		return p.String()
	}
	return p.HostSide() + "/" + p.Proto
}

// String formats the port for ParsePublishedPort.
func (p PublishedPort) String() string { return p.HostSide() + ":" + p.ContainerSide() }

// ParsePublishedPort parses HOSTPORT:CTPORT, with an optional /udp. Both sides may be ranges of the same length, and
// HOSTPORT may be auto. A single side is used for both.
func ParsePublishedPort(text string) (PublishedPort, error) {
	ports, proto, some := strings.Cut(text, "/")
	if !some {
		proto = "tcp"
	}
	host, container, both := strings.Cut(ports, ":")
	if !both {
		container = host
	}
	p := PublishedPort{Proto: strings.ToLower(proto), Auto: host == autoPort}
	hostFirst, hostLast, hostOK := HostPorts(host).Bounds()
	first, last, containerOK := HostPorts(container).Bounds()
	parsed := containerOK && (hostOK || p.Auto)
	if !parsed || !p.hasKnownProtocol() {
		return p, Refuse(ErrInvalid,
			"invalid published port %q; use a value such as 8080:80, auto:22, 53:53/udp or 6000-6009", text)
	}
	if !p.Auto && hostLast-hostFirst != last-first {
		return p, Refuse(ErrInvalid,
			"invalid published port %q; give both sides the same number of ports, as in 7000-7009:6000-6009", text)
	}
	p.Host = uint16(hostFirst)
	p.Container = uint16(first)
	if last > first {
		p.Count = uint16(last - first + 1)
	}
	return p, p.Check()
}

func (p PublishedPort) hasKnownProtocol() bool { return p.Proto == "tcp" || p.Proto == "udp" }

// Check returns ErrInvalid if the port is invalid.
func (p PublishedPort) Check() error {
	if p.Auto && p.Host != 0 {
		return Refuse(ErrInvalid, "the published port %s also names port %d of the hosts; omit one of them", p, p.Host)
	}
	hasHost := p.Auto || p.Host != 0
	last := int(max(p.Host, p.Container)) + p.Size() - 1
	if !hasHost || p.Container == 0 || last > math.MaxUint16 || !p.hasKnownProtocol() {
		return Refuse(ErrInvalid, "invalid published port %s; use ports from 1 to 65535, and tcp or udp", p)
	}
	if p.Size() > MaxPortRange {
		return Refuse(ErrInvalid, "the range %s has %d ports; publish at most %d in one range", p, p.Size(),
			MaxPortRange)
	}
	return nil
}

// Overlaps reports whether p and o need a common port of the hosts.
func (p PublishedPort) Overlaps(o PublishedPort) bool {
	return p.Proto == o.Proto && int(p.Host) <= o.LastHost() && int(o.Host) <= p.LastHost()
}

// Satisfies reports whether p is what a request asks for. A request with Auto accepts any ports of the hosts.
func (p PublishedPort) Satisfies(request PublishedPort) bool {
	sameTarget := p.Proto == request.Proto && p.Container == request.Container && p.Size() == request.Size()
	return sameTarget && (request.Auto || p.Host == request.Host)
}

// RemovedBy reports whether a request to unpublish means p. Without Auto, only the hosts' ports count.
func (p PublishedPort) RemovedBy(request PublishedPort) bool {
	if !request.Auto {
		request.Container = p.Container
	}
	return p.Satisfies(request)
}

// SinglePorts returns the ports with each range replaced by its members.
func SinglePorts(ports ...PublishedPort) (all []PublishedPort) {
	for _, p := range ports {
		for i := range uint16(p.Size()) {
			all = append(all, PublishedPort{Host: p.Host + i, Container: p.Container + i, Proto: p.Proto})
		}
	}
	return all
}
