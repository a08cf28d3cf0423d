package state

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestHostPorts(t *testing.T) {
	for _, c := range []struct {
		ports cluster.HostPorts
		port  int
		want  bool
	}{
		{"", 80, false},
		{"443", 443, true},
		{"443", 444, false},
		{"10-20", 9, false},
		{"10-20", 10, true},
		{"10-20", 20, true},
		{"10-20", 21, false},
	} {
		if got := c.ports.Contains(c.port); got != c.want || c.ports.Check() != nil {
			t.Errorf("%q contains %d: %v, %v", c.ports, c.port, got, c.ports.Check())
		}
	}
	for _, bad := range []cluster.HostPorts{"0", "20-10", "1-65536", "-5", "5-", "a", "1-2-3"} {
		if _, _, err := NewState().Apply(SetQuota{Ports: &bad}); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
}
