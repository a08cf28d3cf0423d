package api

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Host describes a host.
type Host struct {
	Name          string            `json:"name"`
	Address       string            `json:"address"` // host:port of the API, raft and migration
	Gossip        string            `json:"gossip"`  // host:port
	State         cluster.HostState `json:"state"`
	Voter         bool              `json:"voter"`
	Witness       bool              `json:"witness,omitempty"` // it only votes and runs no containers
	Capacity      cluster.Resources `json:"capacity"`
	Reserve       cluster.Resources `json:"reserve,omitzero"`         // kept for the host itself
	MaxContainers int64             `json:"max_containers,omitempty"` // 0 for no limit
	Watts         int64             `json:"watts,omitempty"`          // power draw while it is on; 0 if not given
	Labels        map[string]string `json:"labels,omitempty"`
	UserLabels    map[string]string `json:"user_labels,omitempty"` // the labels set by a user rather than by agent.yaml
	Power         cluster.Power     `json:"power,omitzero"`        // how to power the host off and on
	Since         time.Time         `json:"since,omitzero"`        // when State last changed
	Detail        string            `json:"detail,omitempty"`
	Key           string            `json:"key"` // SHA-256 of the host's pinned public key
	Joined        time.Time         `json:"joined"`
	Version       string            `json:"version,omitempty"`
	Level         cluster.Level     `json:"level"` // the feature level of Version
	// KernelLacks names the features of newer kernels that the host does not have, separated by commas.
	KernelLacks cluster.KernelFeatures `json:"kernel_lacks,omitempty"`

	// TransferAddress is the IP:port that migrations, syncs and template transfers try before address.
	TransferAddress string `json:"transfer_address,omitempty"`

	CPUClass string `json:"cpu_class,omitempty"` // live migration needs the same class on both hosts
	Boot     string `json:"boot,omitempty"`      // changes when the host boots
	Orphans  int    `json:"orphans,omitempty"`   // number last reported

	// Restarting is set from 'upgrade prepare' until the agent has restarted. No operation begins on it meanwhile.
	Restarting bool `json:"restarting,omitempty"`

	NetworkFault cluster.NetworkFault `json:"network_fault,omitzero"` // what it cannot repair of its own network

	Storage []cluster.HostStorage `json:"storage,omitempty"` // its storage pools other than local

	WireGuard cluster.WireGuard `json:"wireguard,omitzero"` // its public key for encrypted networks, or why it has none

	Leader      bool              `json:"leader"`
	Alive       bool              `json:"alive"`
	Healthy     bool              `json:"healthy"`             // alive and not unhealthy; see also network_fault
	Unhealthy   string            `json:"unhealthy,omitempty"` // why a live host is not healthy
	Reserved    cluster.Resources `json:"reserved"`            // by its containers
	Containers  int               `json:"containers"`
	OfferedCPU  int64             `json:"offered_cpu"`  // millicores that containers may reserve, including overcommit
	OfferedRAM  int64             `json:"offered_ram"`  // bytes, like offered_cpu
	OfferedDisk int64             `json:"offered_disk"` // bytes, like offered_cpu
	UsedCPU     int64             `json:"used_cpu"`     // millicores that its containers used recently
	Pressure    *Pressure         `json:"pressure"`     // over the last minute; null if unknown

	UsedRAM  int64 `json:"used_ram"`  // bytes that its containers use, without caches that the kernel can drop
	UsedDisk int64 `json:"used_disk"` // bytes that the disks of its containers occupy
	// UsableRAM is the most that its containers can use, in bytes and without overcommit; 0: not measured.
	UsableRAM  int64 `json:"usable_ram"`
	UsableDisk int64 `json:"usable_disk"` // like usable_ram

	ByDemand  *HostDemand `json:"by_demand,omitempty"` // only while the cluster reserves by demand
	Shortages []Shortage  `json:"shortages,omitempty"`
}

// HostDemand describes the reservations of a host in a cluster that reserves by demand.
type HostDemand struct {
	// Reserved is the reserved CPU and memory divided by the overcommit ratios, so it compares with the capacity.
	Reserved cluster.Demand `json:"reserved"`
	Limits   cluster.Demand `json:"limits"` // what the containers and standbys would reserve by their limits
}

// ShortResource is something that a host can run short of.
type ShortResource string

// The resources of a Shortage.
const (
	ShortOfMemory ShortResource = "memory"
	ShortOfDisk   ShortResource = "disk space"
)

// Shortage is a warning that a host has little of a resource left, although the limits of its containers allow more.
type Shortage struct {
	Resource ShortResource `json:"resource"`
	Since    time.Time     `json:"since"`
	Detail   string        `json:"detail"` // how much is in use
	Remedy   string        `json:"remedy"` // what to do next
}

// RealReserved returns the reservations in the form that compares with the capacity of the host.
func (h *Host) RealReserved() cluster.Resources {
	r := h.Reserved
	if h.ByDemand != nil {
		r.MilliCPU = h.ByDemand.Reserved.MilliCPU
		r.RAM = h.ByDemand.Reserved.RAM
	}
	return r
}

// NewHost converts a stored host.
func NewHost(h *cluster.Host) Host {
	return Host{
		Name: h.Name, Address: h.Address, Gossip: h.Gossip, State: h.State, Voter: h.Voter, Capacity: h.Capacity,
		Reserve: h.Reserve, MaxContainers: h.MaxContainers, Labels: h.Labels, UserLabels: h.UserLabels, Power: h.Power,
		Since: h.Since, Detail: h.Detail, Key: h.Key, Joined: h.Joined, Version: h.Version, Boot: h.Boot,
		Orphans: h.Orphans, Witness: h.Witness, Watts: h.Watts, CPUClass: h.CPUClass, WireGuard: h.WireGuard,
		Level: h.Level.OrFirst(), Restarting: h.Restarting, NetworkFault: h.NetworkFault,
		TransferAddress: h.TransferAddress, Storage: h.Storage,
	}
}

// HostStateRequest cordons or activates a host.
type HostStateRequest struct {
	State cluster.HostState `json:"state"`
}

// ReconnectRequest tells a host where to find another host of its cluster.
type ReconnectRequest struct {
	Address string `json:"address"` // host or host:port; the default port is that of the receiving host
}

// ReconnectReply names the host that answered.
type ReconnectReply struct {
	Host    string `json:"host"`
	Address string `json:"address"` // host:port
}

// ShutdownRequest suspends or stops the containers of a host that is shutting down.
type ShutdownRequest struct {
	How string `json:"how,omitempty"` // suspend or stop; empty: from agent.yaml
}

// ShutdownReply holds the number of affected containers.
type ShutdownReply struct {
	Containers int `json:"containers"`
	Reset      int `json:"reset,omitempty"` // connections through the host's NAT that did not close in time
}

// UpgradeRequest prepares a host for the restart of its agent. The programs of other releases send it too.
type UpgradeRequest struct {
	Level cluster.Level `json:"level,omitempty"` // feature level of the version to install; 0 if it is unknown
	Force bool          `json:"force,omitempty"` // the restart follows even if there is something to wait for
}

// UpgradeReply says whether a host is ready for the restart of its agent.
type UpgradeReply struct {
	Waiting []string `json:"waiting,omitempty"` // what the restart would interrupt; empty if the host is ready
	Warning string   `json:"warning,omitempty"`
}

// Finding is the result of one doctor check.
type Finding struct {
	Name    string `json:"name"`
	OK      bool   `json:"ok"`
	Found   string `json:"found"`
	Impact  string `json:"impact,omitempty"` // the feature that is unavailable if the check fails
	Remedy  string `json:"remedy,omitempty"` // the command that fixes it
	Warning bool   `json:"warning,omitempty"`
}
