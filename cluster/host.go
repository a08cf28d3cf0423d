package cluster

import (
	"maps"
	"slices"
	"strings"
	"time"
)

// HostState says whether a host accepts new containers. Liveness is observed separately.
type HostState string

// The states of a host.
const (
	HostActive   HostState = "active"   // accepts containers
	HostCordoned HostState = "cordoned" // keeps its containers, accepts no new ones
	HostParking  HostState = "parking"  // empty, about to be powered off
	HostParked   HostState = "parked"   // powered off on purpose; not a failure
	HostWaking   HostState = "waking"   // powered on, not yet reachable
	HostLeaving  HostState = "leaving"  // empty, about to be removed
)

// Host is a member of the cluster. Its name is its identity in raft, in gossip and in its certificate.
type Host struct {
	Name    string    `json:"name"`
	Address string    `json:"address"` // host:port of API, raft and migration
	Gossip  string    `json:"gossip"`  // host:port of gossip
	State   HostState `json:"state"`
	Voter   bool      `json:"voter"`
	// it only votes: it has no capacity, containers, standbys or templates
	Witness  bool      `json:"witness,omitempty"`
	Capacity Resources `json:"capacity"`
	// Reserve is capacity kept for the host itself. MaxContainers is 0 for no limit.
	Reserve       Resources         `json:"reserve,omitzero"`
	MaxContainers int64             `json:"max_containers,omitempty"`
	Watts         int64             `json:"watts,omitempty"` // power draw while it is on; 0: not given
	Labels        map[string]string `json:"labels,omitempty"`
	// labels set by a user; the other labels come from agent.yaml
	UserLabels  map[string]string `json:"given,omitempty"`
	Power       Power             `json:"power,omitzero"` // how to power it off and on
	Since       time.Time         `json:"since,omitzero"` // time of the last state change
	Detail      string            `json:"detail,omitempty"`
	Key         string            `json:"key"` // pins its public key: the hex SHA-256 of the SubjectPublicKeyInfo
	Certificate HostCertificate   `json:"certificate,omitzero"`
	Joined      time.Time         `json:"joined"`
	Version     string            `json:"version,omitempty"`
	Level       Level             `json:"level,omitempty"`     // the feature level of that version
	CPUClass    string            `json:"cpu_class,omitempty"` // processes can move only between hosts of one class
	// changes at every boot; a replica that has this value has applied all earlier entries
	Boot      string   `json:"boot,omitempty"`
	Orphans   int      `json:"orphans,omitempty"`   // last reported count
	Addresses []string `json:"addresses,omitempty"` // all its IP addresses, except loopback and link-local ones
	MACs      []string `json:"macs,omitempty"`      // of the interfaces that have those addresses

	WireGuard WireGuard `json:"wireguard,omitzero"` // zero on a witness

	Restarting bool `json:"restarting,omitempty"` // its agent is about to restart, so no operation begins on it

	NetworkFault NetworkFault `json:"network_fault,omitzero"` // as its agent last reported it

	// IP:port that migrations, syncs and template transfers try before Address; may be empty
	TransferAddress string `json:"transfer_address,omitempty" since:"3"`

	Storage []HostStorage `json:"storage,omitempty" since:"3"` // its storage pools except LocalStorage, by name
}

// Endpoints returns each host:port at which the agent is reached. Some may be empty.
func (h *Host) Endpoints() []string { return []string{h.Address, h.Gossip, h.TransferAddress} }

// MaxWatts limits the power draw of a host; higher values are probably typos.
const MaxWatts = 100_000

// VotersFor returns the number of raft voters for n hosts: 1, 3 from three hosts, and 5 from seven.
func VotersFor(n int) int {
	switch {
	case n >= 7:
		return 5
	case n >= 3:
		return 3
	}
	return min(n, 1)
}

// SortHosts orders hosts by name.
func SortHosts(hs []*Host) {
	slices.SortFunc(hs, func(a, b *Host) int { return strings.Compare(a.Name, b.Name) })
}

// LabelsWith returns the configured labels overridden by the user's.
func (h *Host) LabelsWith(configured map[string]string) map[string]string {
	return MergeLabels(maps.Clone(configured), h.UserLabels)
}

// WakeFailure begins the detail of a waking host whose power method has failed, or that has not started in time.
const WakeFailure = "failed to wake: "

// WhyNotWoken returns why a host with this state and detail has failed to wake, or "" if it has not.
func (s HostState) WhyNotWoken(detail string) string {
	why, failed := strings.CutPrefix(detail, WakeFailure)
	if s != HostWaking || !failed {
		return ""
	}
	return why
}

// Awake reports whether a host in this state is expected to be on and to stay on.
func (s HostState) Awake() bool {
	switch s {
	case HostParking, HostParked, HostWaking, HostLeaving:
		return false
	}
	return true
}
