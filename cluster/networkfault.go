package cluster

import "slices"

// LeftNetworkFault begins the reason of a migration or failover that a NetworkFault has caused.
const LeftNetworkFault = "the network of its host had a fault"

// NetworkFault describes what a host cannot repair of its own network. The zero value means that it has no fault.
type NetworkFault struct {
	Reason     string `json:"reason"`               // what is wrong, and what to do
	Containers []int  `json:"containers,omitempty"` // the CTIDs of the affected containers, sorted
	Lasting    bool   `json:"lasting,omitempty"`    // the host has had a fault for 30 seconds
	Overdue    []int  `json:"overdue,omitempty"`    // the containers that have been affected for that long, sorted
}

// Exists reports whether f is a fault and not the zero value.
func (f NetworkFault) Exists() bool { return f.Reason != "" }

// Equal reports whether two faults are the same.
func (f NetworkFault) Equal(o NetworkFault) bool {
	sameContainers := slices.Equal(f.Containers, o.Containers) && slices.Equal(f.Overdue, o.Overdue)
	return sameContainers && f.Reason == o.Reason && f.Lasting == o.Lasting
}
