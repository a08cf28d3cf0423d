// Package trust is the cluster's public key infrastructure: the certificate authority, host certificates, join tokens,
// the identity file and TLS configurations.
//
// It owns no connections and does not decide membership. Hosts trust each other by pinned keys; the CA serves only
// users and joining hosts. The one rule for callers: a handshake also succeeds for a removed host, so check the peer's
// Standing.
package trust

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Certificate lifetimes, and the tolerated clock skew between hosts.
const (
	caLife    = 20 * 365 * 24 * time.Hour
	hostLife  = 90 * 24 * time.Hour
	clockSkew = time.Hour
)

const scheme = "vzcluster" // of the URI names in certificates

// NewCA creates a cluster's certificate authority (ECDSA P-256) and returns its certificate and key as PEM.
func NewCA(clusterID string) (certPEM, keyPEM []byte, err error) {
	if clusterID == "" || strings.Trim(clusterID, "0123456789abcdefghijklmnopqrstuvwxyz-") != "" {
		return nil, nil, cluster.Refuse(cluster.ErrInvalid,
			"invalid cluster ID %q; use lower-case letters, digits and '-'", clusterID)
	}
	now := time.Now()
	return newCA(clusterID, now.Add(-clockSkew), now.Add(caLife))
}

// NextCA creates the successor of a CA, which has a new key and is not signed by the old one. It is valid whenever the
// old one is, whatever this host's clock says.
func NextCA(oldPEM []byte) (certPEM, keyPEM []byte, err error) {
	old, err := parseCert(oldPEM)
	if err != nil {
		return nil, nil, fmt.Errorf("failed to read the CA certificate: %w", err)
	}
	return newCA(clusterOf(old), old.NotBefore,
		slices.MaxFunc([]time.Time{old.NotAfter, time.Now().Add(caLife)}, time.Time.Compare))
}

// NewGossipKey returns a random key for gossip.
func NewGossipKey() []byte {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // never fails
	return key
}

func newCA(clusterID string, from, to time.Time) (certPEM, keyPEM []byte, err error) {
	key, keyPEM, err := newKey()
	if err != nil {
		return nil, nil, err
	}
	template := &x509.Certificate{
		SerialNumber: newSerial(),
		// A browser may know several of a cluster's CAs.
		Subject:               pkix.Name{CommonName: "vzcluster " + clusterID + " " + randomText(8)},
		URIs:                  []*url.URL{{Scheme: scheme, Host: clusterID}},
		NotBefore:             from,
		NotAfter:              to,
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, nil, fmt.Errorf("failed to create the cluster's CA: %w", err)
	}
	return encode(blockCert, der), keyPEM, nil
}

// NewKeyAndCSR creates a host's key and certificate request. The key never leaves the host.
func NewKeyAndCSR(name string) (keyPEM, csrPEM []byte, err error) {
	if err := cluster.CheckName("host", name); err != nil {
		return nil, nil, err
	}
	key, keyPEM, err := newKey()
	if err != nil {
		return nil, nil, err
	}
	request := &x509.CertificateRequest{Subject: pkix.Name{CommonName: name}}
	der, err := x509.CreateCertificateRequest(rand.Reader, request, key)
	if err != nil {
		return nil, nil, fmt.Errorf("failed to create the certificate request of host %q: %w", name, err)
	}
	return keyPEM, encode(blockCSR, der), nil
}

// Issue signs a host's certificate request and returns the certificate and the fingerprint of its key. It takes only
// the public key from the request; the names come from the caller, which has checked the token. addrs are IPs or DNS
// names, with optional ports.
func Issue(caCertPEM, caKeyPEM, csrPEM []byte, name string, addrs []string) (certPEM []byte, key string, err error) {
	if err := cluster.CheckName("host", name); err != nil {
		return nil, "", err
	}
	csr, err := parseCSR(csrPEM, name)
	if err != nil {
		return nil, "", err
	}
	if certPEM, err = issue(caCertPEM, caKeyPEM, csr.PublicKey, name, addrs, time.Now()); err != nil {
		return nil, "", err
	}
	return certPEM, hashCert(csr.RawSubjectPublicKeyInfo), nil
}

func issue(
	caCertPEM, caKeyPEM []byte, key crypto.PublicKey, name string, addrs []string, now time.Time,
) ([]byte, error) {
	ca, err := parseCert(caCertPEM)
	if err != nil {
		return nil, fmt.Errorf("failed to read the CA certificate: %w", err)
	}
	caKey, err := parseKey(caKeyPEM)
	if err != nil {
		return nil, fmt.Errorf("failed to read the CA key: %w", err)
	}
	template := &x509.Certificate{
		SerialNumber: newSerial(),
		Subject:      pkix.Name{CommonName: name},
		URIs:         []*url.URL{{Scheme: scheme, Host: clusterOf(ca), Path: "/host/" + name}},
		DNSNames:     []string{name},
		NotBefore:    now.Add(-clockSkew),
		NotAfter:     now.Add(hostLife - clockSkew),
		KeyUsage:     x509.KeyUsageDigitalSignature,
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	addNames(template, addrs)
	der, err := x509.CreateCertificate(rand.Reader, template, ca, key, caKey)
	if err != nil {
		return nil, fmt.Errorf("failed to issue the certificate of host %q: %w", name, err)
	}
	return encode(blockCert, der), nil
}

// addNames adds a host's addresses to its certificate, for tools that verify by address.
func addNames(template *x509.Certificate, addrs []string) {
	for _, a := range addrs {
		if host, _, err := net.SplitHostPort(a); err == nil {
			a = host
		}
		if ip := net.ParseIP(a); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else if a != "" && a != template.Subject.CommonName {
			template.DNSNames = append(template.DNSNames, a)
		}
	}
}

func parseCSR(csrPEM []byte, name string) (*x509.CertificateRequest, error) {
	block, _ := pem.Decode(csrPEM)
	if block == nil || block.Type != blockCSR {
		return nil, cluster.Refuse(cluster.ErrInvalid, "host %q sent no certificate request in PEM form", name)
	}
	csr, err := x509.ParseCertificateRequest(block.Bytes)
	if err == nil {
		err = csr.CheckSignature()
	}
	if err != nil {
		return nil, cluster.Refuse(cluster.ErrInvalid, "the certificate request of host %q is invalid: %v", name, err)
	}
	if csr.Subject.CommonName != name {
		return nil, cluster.Refuse(cluster.ErrInvalid, "the certificate request is for %q, not for host %q",
			csr.Subject.CommonName, name)
	}
	if _, ok := csr.PublicKey.(*ecdsa.PublicKey); !ok {
		return nil, cluster.Refuse(cluster.ErrInvalid,
			"the certificate request of host %q has a key that is not ECDSA", name)
	}
	return csr, nil
}

// clusterOf returns the cluster id that a CA's certificate names.
func clusterOf(ca *x509.Certificate) string {
	for _, u := range ca.URIs {
		if u.Scheme == scheme {
			return u.Host
		}
	}
	return ""
}

func newKey() (*ecdsa.PrivateKey, []byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, fmt.Errorf("failed to generate a key: %w", err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, nil, fmt.Errorf("failed to encode a key: %w", err)
	}
	return key, encode(blockKey, der), nil
}

func newSerial() *big.Int {
	b := make([]byte, 16)
	_, _ = rand.Read(b) // never fails
	b[0] &= 0x7f        // positive
	b[15] |= 1          // and not zero
	return new(big.Int).SetBytes(b)
}

// PEM block types.
const (
	blockCert = "CERTIFICATE"
	blockKey  = "PRIVATE KEY"
	blockCSR  = "CERTIFICATE REQUEST"
)

func encode(blockType string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: blockType, Bytes: der})
}

func parseCert(text []byte) (*x509.Certificate, error) {
	block, _ := pem.Decode(text)
	if block == nil || block.Type != blockCert {
		return nil, errors.New("it is not a certificate in PEM form")
	}
	return x509.ParseCertificate(block.Bytes)
}

func parseKey(text []byte) (*ecdsa.PrivateKey, error) {
	block, _ := pem.Decode(text)
	if block == nil || block.Type != blockKey {
		return nil, errors.New("it is not a private key in PEM form")
	}
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, err
	}
	ec, ok := key.(*ecdsa.PrivateKey)
	if !ok {
		return nil, errors.New("it is not an ECDSA key")
	}
	return ec, nil
}
