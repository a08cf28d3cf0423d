package view

import (
	"net"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// endpoint says where clients reach a published port, as in "192.0.2.10:30000->22". at may be empty.
func endpoint(at string, p cluster.PublishedPort) string {
	if at == "" {
		return p.String()
	}
	return net.JoinHostPort(at, p.HostSide()) + "->" + p.ContainerSide()
}

// Ports lists published ports for a table. Only the first has the address, so that the column stays narrow.
func Ports(at string, ports []cluster.PublishedPort) string {
	var parts []string
	for i, p := range ports {
		if i > 0 && at != "" {
			parts = append(parts, p.HostSide()+"->"+p.ContainerSide())
		} else {
			parts = append(parts, endpoint(at, p))
		}
	}
	return strings.Join(parts, ",")
}

func publishedPorts(c api.Container) string {
	format := func(p cluster.PublishedPort) string { return endpoint(c.PublishedAt, p) }
	return strings.Join(Strings(c.Ports, format), ", ")
}

// newEndpoints says where clients reach the ports that a change has published.
func newEndpoints(before, after api.Container) (lines []string) {
	for _, p := range after.Ports {
		if after.PublishedAt != "" && !slices.Contains(before.Ports, p) {
			address := net.JoinHostPort(after.PublishedAt, p.HostSide())
			lines = append(lines, "connect to "+address+" for port "+p.ContainerSide())
		}
	}
	return lines
}
