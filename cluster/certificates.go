package cluster

import "time"

// The TLS server names with which a client asks for the certificate from the cluster's CA, even if an administrator has
// installed another one. Only a client that uses HostServerName or EpochServerName is asked for a certificate.
const (
	PinnedServerName = "pinned.vzcluster.invalid" // a client or a joining host that knows the CA's fingerprint
	HostServerName   = "host.vzcluster.invalid"   // a host that states no cluster epoch
	EpochServerName  = "vz-epoch-"                // an agent; the ID of its cluster epoch follows
)

// RotationPhase is the step that a rotation of the CA and the gossip key has reached.
type RotationPhase string

// The phases of a rotation. Each gossip key that a host sends with is known to the hosts that are one phase behind.
const (
	RotationDone       RotationPhase = ""           // there is one gossip key
	RotationDistribute RotationPhase = "distribute" // the CA is new, and hosts also accept the new gossip key
	RotationSwitch     RotationPhase = "switch"     // hosts send with the new gossip key, and still accept the old one
)

// Trust is the part of the settings that changes with the hosts and their secrets.
type Trust struct {
	// Version increases when a host joins or is removed, and with each phase of a rotation. It never exceeds the index
	// of the log.
	Version        uint64        `json:"version"`
	Phase          RotationPhase `json:"phase,omitempty"`
	Due            bool          `json:"due,omitempty"` // a rotation must begin after the current one
	OtherGossipKey []byte        `json:"other_gossip_key,omitempty"`
	Rotations      uint64        `json:"rotations,omitempty"` // how many have begun
	Rotated        time.Time     `json:"rotated,omitzero"`    // when the last one began
	// InstalledCert and InstalledKey are an administrator's certificate chain and key for users and browsers, in PEM.
	InstalledCert []byte `json:"installed_cert,omitempty"`
	InstalledKey  []byte `json:"installed_key,omitempty"`
}

// Rotating reports whether a rotation is due or in progress.
func (t Trust) Rotating() bool { return t.Due || t.Phase != RotationDone }

// HostCertificate is what a host reports about the credentials that it uses.
type HostCertificate struct {
	CA        string        `json:"ca"` // fingerprint
	Expires   time.Time     `json:"expires"`
	Rotations uint64        `json:"rotations,omitempty"`
	Phase     RotationPhase `json:"phase,omitempty"`
}

// Reached reports whether the host uses the secrets of the current phase.
func (c HostCertificate) Reached(t Trust) bool {
	return c.Rotations == t.Rotations && c.Phase == t.Phase
}
