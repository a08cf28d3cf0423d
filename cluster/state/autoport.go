package state

import (
	"math"

	"github.com/vzcluster/vzcluster/cluster"
)

const (
	// commonPorts holds the automatic ports of the projects without a grant. It ends where the source ports of the
	// hosts' own connections begin.
	commonPorts cluster.HostPorts = "30000-32767"
	// firstAutoPort keeps automatic ports from the standard services of the hosts, even if a grant includes them.
	firstAutoPort = 1024
)

// portUse says whether a port of the hosts may be chosen.
type portUse uint8

const (
	portFree    portUse = iota
	portInTrash         // a container would get it back with a restore
	portTaken
)

// portTable holds the use of every port of the hosts.
type portTable [math.MaxUint16 + 1]portUse

func (t *portTable) mark(first, last int, use portUse) {
	for port := first; port <= last; port++ {
		t[port] = max(t[port], use)
	}
}

// lowest returns the first of size adjacent ports between first and last whose use is at most worst, or 0.
func (t *portTable) lowest(first, last, size int, worst portUse) uint16 {
	start := first
	for port := first; port <= last; port++ {
		if t[port] > worst {
			start = port + 1
		} else if port-start+1 == size {
			return uint16(start)
		}
	}
	return 0
}

// choosePort returns a request with the lowest free ports of the hosts in place of Auto. They are among those that
// were granted to the container's project, or else among the commonPorts that were granted to no project.
func (s *State) choosePort(ct *cluster.Container, p cluster.PublishedPort) (cluster.PublishedPort, error) {
	table := s.portTableFor(ct, p.Proto)
	allowed := commonPorts
	if project := s.Project(ct.Project); project != nil && project.Ports != "" {
		allowed = project.Ports
	} else {
		for _, other := range s.Projects() {
			if first, last, granted := other.Ports.Bounds(); granted {
				table.mark(first, last, portTaken)
			}
		}
	}
	first, last, _ := allowed.Bounds() // the state has validated it
	for _, worst := range []portUse{portFree, portInTrash} {
		p.Host = table.lowest(max(first, firstAutoPort), last, p.Size(), worst)
		if p.Host != 0 {
			p.Auto = false
			return p, nil
		}
	}
	return p, cluster.Refuse(cluster.ErrConflict,
		"cannot publish %s for %s: too few adjacent ports above %d are free in %s; unpublish others, or let "+
			"an administrator grant more with 'vzcluster project set %s --ports RANGE'",
		p, ct.Ref(), firstAutoPort-1, allowed, cluster.ProjectName(ct.Project))
}

// portTableFor returns the ports that ct may choose for a protocol. Those of other containers count in both
// protocols, so that one number leads to one container.
func (s *State) portTableFor(ct *cluster.Container, proto string) *portTable {
	table := &portTable{}
	for port := range s.portsOfHosts(proto) {
		table[port] = portTaken
	}
	for _, p := range ct.Ports {
		if p.Proto == proto {
			table.mark(int(p.Host), p.LastHost(), portTaken)
		}
	}
	for other := range s.With(PublishesPorts) {
		if other.ID == ct.ID {
			continue
		}
		use := portTaken
		if other.InTrash() {
			use = portInTrash
		}
		for _, p := range other.Ports {
			table.mark(int(p.Host), p.LastHost(), use)
		}
	}
	return table
}
