package trust

import (
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/cluster/state"
)

// Credentials are the current identity of a running host. Its TLS configurations follow every change. It is safe for
// concurrent use.
type Credentials struct {
	Name string
	// Key is the fingerprint of this host's public key, and Founder that of the cluster's first host. Neither changes.
	Key, Founder string

	keys      atomic.Pointer[keyring]
	installed atomic.Pointer[tls.Certificate]
	replica   atomic.Pointer[func() *state.State]
}

// NewCredentials returns credentials that start with id.
func NewCredentials(id *Identity) (*Credentials, error) {
	k, err := id.keys()
	if err != nil {
		return nil, fmt.Errorf("invalid host identity: %w", err)
	}
	c := &Credentials{Name: id.Name, Key: keyOf(k.cert), Founder: k.founder}
	c.keys.Store(k)
	return c, nil
}

// Identity returns the current identity, which must not be modified.
func (c *Credentials) Identity() *Identity { return c.keys.Load().id }

// Replace makes id the current identity. It must have the same key.
func (c *Credentials) Replace(id *Identity) error {
	k, err := id.keys()
	if err != nil {
		return fmt.Errorf("invalid host identity: %w", err)
	}
	c.keys.Store(k)
	return nil
}

// Install sets the certificate for users and browsers, or none.
func (c *Credentials) Install(cert *tls.Certificate) { c.installed.Store(cert) }

// Follow makes the roster of a replica apply whenever it is newer than that of the identity.
func (c *Credentials) Follow(replica func() *state.State) { c.replica.Store(&replica) }

// roster returns the newest roster that this host knows. A replica is behind while it replays or has lost its log.
func (c *Credentials) roster() Roster {
	saved := c.Identity().Roster
	if replica := c.replica.Load(); replica != nil {
		if s := (*replica)(); s.Trust().Version > saved.Version {
			return RosterOf(s, saved.Lineage)
		}
	}
	return saved
}

// IsMember reports whether the newest roster pins a key for the named host.
func (c *Credentials) IsMember(name, key string) bool {
	return key != "" && c.roster().Keys[name] == key
}

// Judge returns the present standing of a peer that has completed a handshake with certs.
func (c *Credentials) Judge(certs []*x509.Certificate) Standing {
	return c.roster().judge(certs, c.Founder)
}

// Validity returns the period in which both the host's certificate and that of the CA are valid.
func (c *Credentials) Validity() (from, to time.Time) {
	k := c.keys.Load()
	return slices.MaxFunc([]time.Time{k.cert.NotBefore, k.ca.NotBefore}, time.Time.Compare),
		slices.MinFunc([]time.Time{k.cert.NotAfter, k.ca.NotAfter}, time.Time.Compare)
}

// keyring is an identity's parsed form.
type keyring struct {
	id       *Identity
	cert, ca *x509.Certificate
	key      *ecdsa.PrivateKey
	founder  string
}

func (id *Identity) keys() (k *keyring, err error) {
	k = &keyring{id: id}
	if k.cert, err = parseCert(id.CertPEM); err != nil {
		return nil, fmt.Errorf("failed to read the certificate: %w", err)
	}
	if k.key, err = parseKey(id.KeyPEM); err != nil {
		return nil, fmt.Errorf("failed to read the key: %w", err)
	}
	if k.ca, err = parseCert(id.CACertPEM); err != nil {
		return nil, fmt.Errorf("failed to read the CA certificate: %w", err)
	}
	if n := len(id.Admissions); n > 0 {
		first, err := x509.ParseCertificate(id.Admissions[n-1])
		if err != nil {
			return nil, fmt.Errorf("failed to read the admission of the first host: %w", err)
		}
		k.founder = keyOf(first)
	}
	return k, nil
}

// chain returns the host's certificate, the CA's, by which clients recognize the cluster, and then more.
func (k *keyring) chain(more ...[]byte) *tls.Certificate {
	return &tls.Certificate{
		Certificate: append([][]byte{k.cert.Raw, k.ca.Raw}, more...), PrivateKey: k.key, Leaf: k.cert,
	}
}
