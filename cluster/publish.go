package cluster

import (
	"fmt"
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
	if errA != nil || errB != nil || p.Check() != nil {
		return p, Refuse(ErrInvalid, "invalid published port %q; use a value such as 8080:80 or 53:53/udp", text)
	}
	return p, nil
}

func (p PublishedPort) Check() error {
	knownProtocol := p.Proto == "tcp" || p.Proto == "udp"
	if p.Host == 0 || p.Container == 0 || !knownProtocol {
		return Refuse(ErrInvalid, "invalid published port %s; use ports from 1 to 65535, and tcp or udp", p)
	}
	return nil
}
