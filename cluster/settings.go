package cluster

import "time"

// Token lets one host join once.
type Token struct {
	ID      string    `json:"id"`
	Hash    string    `json:"hash"` // sha256 of the secret, hex
	Created time.Time `json:"created"`
	Expires time.Time `json:"expires"`
	UsedBy  string    `json:"used_by,omitempty"`
}

// Settings holds the cluster-wide values chosen by init. A rotation replaces the CA and the gossip key.
type Settings struct {
	ID        string `json:"id"`
	CACert    []byte `json:"ca_cert"` // PEM
	CAKey     []byte `json:"ca_key"`  // PEM
	GossipKey []byte `json:"gossip_key"`
	Pool      string `json:"pool"`       // CIDR of container addresses
	PoolFirst string `json:"pool_first"` // first address that may be allocated
	PoolLast  string `json:"pool_last"`
	Gateway   string `json:"gateway"` // default route of containers, empty: none
	// NAT makes the default network an overlay with NAT, instead of the hosts' LAN.
	NAT bool `json:"nat,omitempty"`
	// Encrypted makes WireGuard carry that overlay and every other one. MTU is then that of the default network.
	Encrypted bool `json:"encrypted,omitempty"`
	MTU       int  `json:"mtu,omitempty"`
	// Pool6 is the IPv6 pool, or nil.
	Pool6 *AddressPool `json:"pool6,omitempty"`
	Trust Trust        `json:"trust,omitzero"`
}
