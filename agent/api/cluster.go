package api

import (
	"github.com/vzcluster/vzcluster/cluster"
)

// HeaderStale is "1" in a response that a host served from its last known state instead of the leader's.
const HeaderStale = "X-Stale"

// HeaderLevel holds the feature level of the client that sent a request. It is optional.
const HeaderLevel = "X-Vz-Level"

// Status is an overview of the cluster.
type Status struct {
	Host   string `json:"host"`   // the host that was asked
	Joined bool   `json:"joined"` // whether that host belongs to a cluster
	Leader string `json:"leader"` // empty if no leader is known
	Quorum bool   `json:"quorum"`
	Stale  bool   `json:"stale,omitempty"` // this is the last known state of Host, which may be out of date
	// voters whose full disks block writes; with a quorum, only writes that free space succeed
	Full       []string    `json:"full,omitempty"`
	Version    string      `json:"version"`
	Hosts      []Host      `json:"hosts"`
	Containers []Container `json:"containers"`
	Operations []Operation `json:"operations"` // those in progress

	// CAFingerprint is the SHA-256 hash of the cluster's CA certificate, which users confirm when they log in.
	CAFingerprint string `json:"ca_fingerprint,omitempty"`

	// Level is the highest feature level that the cluster has used. A host cannot go back to a version below it.
	Level cluster.Level `json:"level,omitempty"`
	// Upgrade says which hosts have which version, and which of them to upgrade. It is empty if all have the same.
	Upgrade string `json:"upgrade,omitempty"`

	SleepPercent int64 `json:"sleep_percent,omitempty"` // as in the policy

	// NearLimits describes each limit of the cluster's size of which 90% or more is used.
	NearLimits []string `json:"near_limits,omitempty"`
	// Warnings describes the wrong clocks of hosts, and an installed certificate that expires.
	Warnings []string `json:"warnings,omitempty"`

	Project string `json:"project,omitempty"` // confines the caller, who sees no hosts

	// MixedKernels means that the kernels of the hosts differ so that Debian 13 could not migrate live between them.
	MixedKernels bool `json:"mixed_kernels,omitempty"`

	Epoch   uint64 `json:"epoch,omitempty"`   // the cluster epoch: how often the cluster was recovered
	Fenced  bool   `json:"fenced,omitempty"`  // Host has met a newer cluster epoch that does not include it
	Problem string `json:"problem,omitempty"` // why Host is fenced, or why its raft log cannot lead, and the repair
}

// InitRequest creates a cluster.
type InitRequest struct {
	// CIDR of container addresses; empty: from agent.yaml, or else a private subnet with NAT
	Pool      string `json:"pool"`
	PoolFirst string `json:"pool_first"`
	PoolLast  string `json:"pool_last"`
	Gateway   string `json:"gateway"`
	NAT       bool   `json:"nat,omitempty"`     // Pool is a private subnet behind NAT, and not the LAN
	Uplink    string `json:"uplink,omitempty"`  // the interface on the LAN, or "none"; empty: detected
	Encrypt   bool   `json:"encrypt,omitempty"` // WireGuard carries all overlays; implies NAT
}

// NetworkProposal is the default network that an InitRequest would create.
type NetworkProposal struct {
	NAT    bool                `json:"nat"` // an overlay with NAT, instead of the LAN
	Pool   cluster.AddressPool `json:"pool"`
	Bridge string              `json:"bridge"`
	Uplink string              `json:"uplink,omitempty"` // the interface that moves into the bridge

	Encrypted bool `json:"encrypted,omitempty"` // WireGuard carries the overlay
}

// JoinRequest joins the receiving host to a cluster.
type JoinRequest struct {
	Address string `json:"address"` // host:port of any member
	Token   string `json:"token"`
	Witness bool   `json:"witness,omitempty"` // only vote, and run no containers
	Uplink  string `json:"uplink,omitempty"`  // the interface on the LAN, or "none"; empty: detected
}

// EnrollRequest is sent by a joining host to a member of the cluster.
type EnrollRequest struct {
	Token    string            `json:"token"`
	Name     string            `json:"name"`
	Address  string            `json:"address"`
	Gossip   string            `json:"gossip"`
	CSR      []byte            `json:"csr"` // PEM
	Witness  bool              `json:"witness,omitempty"`
	Capacity cluster.Resources `json:"capacity"`
	Labels   map[string]string `json:"labels,omitempty"`
	Version  string            `json:"version"`
	Level    cluster.Level     `json:"level,omitempty"` // the feature level of Version
	CPUClass string            `json:"cpu_class,omitempty"`
	DryRun   bool              `json:"dry_run,omitempty"` // keep the token valid, and return only the network

	WireGuard cluster.WireGuard `json:"wireguard,omitzero"`
}

// EnrollReply holds what a joining host needs to become a member.
type EnrollReply struct {
	Cert      []byte `json:"cert"` // the joining host's certificate, in PEM
	CACert    []byte `json:"ca_cert"`
	GossipKey []byte `json:"gossip_key"`
	// OtherGossipKey is set during a rotation.
	OtherGossipKey []byte `json:"other_gossip_key,omitempty"`
	// Admissions prove, to hosts that do not know it yet, that the joining host is a member.
	Admissions [][]byte `json:"admissions"`
	// HostKeys holds the pinned key of each host, as of TrustVersion.
	HostKeys     map[string]string `json:"host_keys"`
	TrustVersion uint64            `json:"trust_version"`
	Gossip       []string          `json:"gossip"` // gossip addresses of members
	Hosts        []string          `json:"hosts"`  // API addresses of members

	Epoch   cluster.Epoch `json:"epoch,omitzero"`
	Network Network       `json:"network,omitzero"` // the default network; set only by a dry run
}
