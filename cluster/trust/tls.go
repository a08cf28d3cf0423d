package trust

import (
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// ServerTLS returns a host's TLS 1.3 server configuration. A client certificate is optional, because joining hosts have
// none, but must be a cluster host's if present. PeerOf identifies the client.
func ServerTLS(id *Identity, alpn ...string) (*tls.Config, error) {
	k, err := id.keys()
	if err != nil {
		return nil, fmt.Errorf("invalid host identity: %w", err)
	}
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		Certificates:           []tls.Certificate{k.chain()},
		ClientAuth:             tls.VerifyClientCertIfGiven,
		ClientCAs:              k.pool(),
		NextProtos:             alpn,
		SessionTicketsDisabled: true, // authenticate every connection in full
		VerifyConnection: func(cs tls.ConnectionState) error {
			if len(cs.PeerCertificates) == 0 {
				return nil
			}
			return checkHost(cs.PeerCertificates[0], k.ca, "")
		},
	}, nil
}

// ClientTLS returns the configuration for calling another host. The peer's certificate must be from the same CA and
// name serverName, or any host if that is empty. Addresses are not checked, because they may change.
func ClientTLS(id *Identity, serverName, alpn string) (*tls.Config, error) {
	k, err := id.keys()
	if err != nil {
		return nil, fmt.Errorf("invalid host identity: %w", err)
	}
	c := clientConfig(alpn, func(certs []*x509.Certificate) error { return verify(certs, k.ca, serverName) })
	c.Certificates = []tls.Certificate{k.chain()}
	return c, nil
}

// PinnedTLS returns the configuration for a joining host, which has no identity yet. The peer must present the CA with
// the token's hash, and a host certificate issued by it.
func PinnedTLS(caHash, alpn string) *tls.Config {
	return clientConfig(alpn, func(certs []*x509.Certificate) error {
		for _, c := range certs {
			if strings.EqualFold(hashCert(c.Raw), caHash) {
				return verify(certs, c, "")
			}
		}
		return errors.New("the remote host does not belong to the cluster that issued the token; check the address and the token")
	})
}

// clientConfig replaces Go's verification with verify, because hosts are identified by URI name and not by address.
func clientConfig(alpn string, verify func([]*x509.Certificate) error) *tls.Config {
	c := &tls.Config{
		MinVersion:         tls.VersionTLS13,
		InsecureSkipVerify: true,
		VerifyConnection: func(cs tls.ConnectionState) error {
			if cs.NegotiatedProtocol != alpn {
				return fmt.Errorf("the remote host does not support protocol %q", alpn)
			}
			return verify(cs.PeerCertificates)
		},
	}
	if alpn != "" {
		c.NextProtos = []string{alpn}
	}
	return c
}

// verify checks chain and name of a server.
func verify(certs []*x509.Certificate, ca *x509.Certificate, name string) error {
	if len(certs) == 0 {
		return errors.New("the remote host presented no certificate")
	}
	roots := x509.NewCertPool()
	roots.AddCert(ca)
	_, err := certs[0].Verify(x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}})
	if err != nil {
		return fmt.Errorf("the remote host is not a member of this cluster: %w", err)
	}
	return checkHost(certs[0], ca, name)
}

// checkHost checks that a verified certificate belongs to the named host, or to any host if name is empty.
func checkHost(cert, ca *x509.Certificate, name string) error {
	clusterID, got, ok := hostOf(cert)
	switch {
	case !ok || clusterID != clusterOf(ca):
		return errors.New("the peer's certificate does not belong to a host of this cluster")
	case name != "" && got != name:
		return fmt.Errorf("host %q answered where host %q was expected; check the addresses of both", got, name)
	}
	return nil
}

// PeerOf returns the name and certificate serial of the peer on a connection that uses this package's configurations.
// ok is false for a client without a certificate.
func PeerOf(cs tls.ConnectionState) (name, serial string, ok bool) {
	if !cs.HandshakeComplete || len(cs.PeerCertificates) == 0 {
		return "", "", false
	}
	_, name, ok = hostOf(cs.PeerCertificates[0])
	if !ok {
		return "", "", false
	}
	return name, serialText(cs.PeerCertificates[0].SerialNumber), true
}

// Serial returns the serial of a certificate in PEM form, as PeerOf does for a peer's.
func Serial(certPEM []byte) (string, error) {
	cert, err := parseCert(certPEM)
	if err != nil {
		return "", fmt.Errorf("failed to read a certificate: %w", err)
	}
	return serialText(cert.SerialNumber), nil
}

// hostOf reads the URI name vzcluster://<cluster>/host/<name> of a certificate; it must be the only one.
func hostOf(cert *x509.Certificate) (clusterID, name string, ok bool) {
	if len(cert.URIs) != 1 || cert.URIs[0].Scheme != scheme {
		return "", "", false
	}
	name, ok = strings.CutPrefix(cert.URIs[0].Path, "/host/")
	return cert.URIs[0].Host, name, ok && name != ""
}

// keyring is an identity's parsed form.
type keyring struct {
	cert, ca *x509.Certificate
	key      *ecdsa.PrivateKey
}

func (id *Identity) keys() (k keyring, err error) {
	if k.cert, err = parseCert(id.CertPEM); err != nil {
		return k, fmt.Errorf("failed to read the certificate: %w", err)
	}
	if k.key, err = parseKey(id.KeyPEM); err != nil {
		return k, fmt.Errorf("failed to read the key: %w", err)
	}
	if k.ca, err = parseCert(id.CACertPEM); err != nil {
		return k, fmt.Errorf("failed to read the CA certificate: %w", err)
	}
	return k, nil
}

// chain returns the host's certificate followed by the CA's, so that a joining host can recognize the CA.
func (k keyring) chain() tls.Certificate {
	return tls.Certificate{Certificate: [][]byte{k.cert.Raw, k.ca.Raw}, PrivateKey: k.key, Leaf: k.cert}
}

func (k keyring) pool() *x509.CertPool {
	p := x509.NewCertPool()
	p.AddCert(k.ca)
	return p
}

// Validity returns the period in which both the host's certificate and that of the CA are valid.
func (id *Identity) Validity() (from, to time.Time, err error) {
	k, err := id.keys()
	if err != nil {
		return from, to, fmt.Errorf("invalid host identity: %w", err)
	}
	return slices.MaxFunc([]time.Time{k.cert.NotBefore, k.ca.NotBefore}, time.Time.Compare),
		slices.MinFunc([]time.Time{k.cert.NotAfter, k.ca.NotAfter}, time.Time.Compare), nil
}
