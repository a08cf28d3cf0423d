package view

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestPortsShowWhereToConnect(t *testing.T) {
	var before, after api.Container
	after.PublishedAt = "2001:db8::1"
	after.Ports = []cluster.PublishedPort{
		{Host: 80, Container: 8080, Proto: "tcp"}, {Host: 7000, Container: 6000, Count: 2, Proto: "udp"},
	}
	if got := Ports(after.PublishedAt, after.Ports); got != "[2001:db8::1]:80->8080,7000-7001->6000-6001/udp" {
		t.Errorf("the column has %s", got)
	}
	before.Ports = after.Ports[:1]
	got := ContainerChanges("web", before, after)
	const want = "[2001:db8::1]:7000-7001 for port 6000-6001/udp"
	if strings.Count(got, "connect to") != 1 || !strings.Contains(got, want) {
		t.Errorf("set prints %s", got)
	}
}
