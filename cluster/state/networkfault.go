package state

import (
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// ReportHostNetwork replaces the network fault of a host. It is idempotent.
type ReportHostNetwork struct {
	Host  string               `json:"host"`
	Fault cluster.NetworkFault `json:"fault,omitzero"`
}

func (c ReportHostNetwork) apply(s *State) (any, error) {
	old, err := s.mustHost(c.Host)
	if err != nil || old.NetworkFault.Equal(c.Fault) {
		return nil, err
	}

	h := *old
	h.NetworkFault = c.Fault
	s.putHost(&h)
	return nil, nil
}

// HostNetworkFault returns the reason of the network fault of the container's host, or "" if none affects it.
func (s *State) HostNetworkFault(c *cluster.Container) string {
	h := s.hosts[c.Host]
	if h == nil || !slices.Contains(h.NetworkFault.Containers, c.ID) {
		return ""
	}
	return h.NetworkFault.Reason
}
