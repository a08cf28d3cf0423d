package api

import "time"

// CertificateStatus describes the cluster's CA and the certificates of its hosts.
type CertificateStatus struct {
	CA        Certificate       `json:"ca"`
	Rotating  bool              `json:"rotating"`         // a rotation is due or in progress
	Rotated   time.Time         `json:"rotated,omitzero"` // when the CA was last replaced
	Installed *Certificate      `json:"installed,omitempty"`
	Hosts     []HostCredentials `json:"hosts"`
}

// Certificate describes a certificate. It holds no key.
type Certificate struct {
	Fingerprint string    `json:"fingerprint"` // SHA-256, in hexadecimal
	Names       []string  `json:"names,omitempty"`
	Issuer      string    `json:"issuer"`
	Expires     time.Time `json:"expires"`
	PEM         string    `json:"pem"`
}

// HostCredentials is what a host last reported about its certificate.
type HostCredentials struct {
	Host    string    `json:"host"`
	Alive   bool      `json:"alive"`
	Key     string    `json:"key"` // SHA-256 of its pinned public key
	CA      string    `json:"ca"`  // fingerprint of the CA that signed its certificate
	Expires time.Time `json:"expires,omitzero"`
	Current bool      `json:"current"` // it uses the cluster's present CA and gossip keys
}

// InstallCertificateRequest installs a certificate for users and browsers.
type InstallCertificateRequest struct {
	Cert string `json:"cert"` // PEM: the server's certificate, then any intermediate ones
	Key  string `json:"key"`  // PEM, without a passphrase
}
