package trust

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// ServerTLS returns a host's TLS 1.3 server configuration. A client that calls itself a host, by its server name, must
// prove that it is or was one; PeerOf identifies it. Other clients, such as browsers, are not asked for a certificate.
func (c *Credentials) ServerTLS(alpn ...string) *tls.Config {
	public := &tls.Config{
		MinVersion:             tls.VersionTLS13,
		NextProtos:             alpn,
		SessionTicketsDisabled: true, // authenticate every connection in full
	}
	hosts := public.Clone()
	hosts.ClientAuth = tls.RequireAnyClientCert
	hosts.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return c.hostChain(), nil }
	hosts.VerifyConnection = func(cs tls.ConnectionState) error {
		if c.Judge(cs.PeerCertificates) == Stranger {
			return errors.New("the client's key does not belong to a host of this cluster")
		}
		return nil
	}
	public.GetCertificate = c.publicChain
	public.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if _, agent := EpochOf(hello.ServerName); agent || hello.ServerName == cluster.HostServerName {
			return hosts, nil
		}
		return nil, nil
	}
	return public
}

// EpochOf returns the ID of the cluster epoch that an agent states in a TLS server name.
func EpochOf(serverName string) (id string, stated bool) {
	id, stated = strings.CutPrefix(serverName, cluster.EpochServerName)
	return id, stated && !strings.Contains(id, ".")
}

func (c *Credentials) hostChain() *tls.Certificate {
	k := c.keys.Load()
	return k.chain(k.id.Admissions...)
}

// publicChain returns the installed certificate if it is valid for the name that the client asks for, and otherwise the
// host's. A client that connects to an IP address sends no name.
func (c *Credentials) publicChain(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	name := hello.ServerName
	if name == "" && hello.Conn != nil {
		name, _, _ = net.SplitHostPort(hello.Conn.LocalAddr().String())
	}
	if cert := c.installed.Load(); cert != nil && name != cluster.PinnedServerName &&
		cert.Leaf.VerifyHostname(name) == nil {
		return cert, nil
	}
	return c.keys.Load().chain(), nil
}

// ClientTLS returns the configuration for calling the named host, or any host if name is empty. The peer must be a
// Member or a Newcomer. Its address, its CA and the dates in its certificate do not matter.
func (c *Credentials) ClientTLS(name, alpn string) *tls.Config {
	conf := clientConfig(cluster.HostServerName, alpn, func(certs []*x509.Certificate) error {
		if c.Judge(certs) < Newcomer {
			return errors.New("the remote host is not a member of this cluster: its key is not pinned")
		}
		if _, got, _ := hostOf(certs[0]); name != "" && got != name {
			return fmt.Errorf("host %q answered where host %q was expected; check the addresses of both", got, name)
		}
		return nil
	})
	conf.Certificates = []tls.Certificate{*c.hostChain()}
	return conf
}

// PinnedTLS returns the configuration for a joining host, which has no identity yet. The peer must present the CA with
// the token's hash, and a host certificate issued by it.
func PinnedTLS(caHash, alpn string) *tls.Config {
	return clientConfig(cluster.PinnedServerName, alpn, func(certs []*x509.Certificate) error {
		for _, c := range certs {
			if strings.EqualFold(hashCert(c.Raw), caHash) {
				return verify(certs[0], c)
			}
		}
		return errors.New("the remote host does not belong to the cluster that issued the token, or the cluster has " +
			"rotated its CA since; " +
			"check the address, and create another token with 'vzcluster token create'")
	})
}

// clientConfig replaces Go's verification with verify, because hosts are not identified by their addresses.
func clientConfig(serverName, alpn string, verify func([]*x509.Certificate) error) *tls.Config {
	c := &tls.Config{
		MinVersion:         tls.VersionTLS13,
		ServerName:         serverName,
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

// verify checks that a server's certificate is a valid host certificate from ca.
func verify(cert, ca *x509.Certificate) error {
	roots := x509.NewCertPool()
	roots.AddCert(ca)
	if _, err := cert.Verify(x509.VerifyOptions{
		Roots: roots, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}); err != nil {
		return fmt.Errorf("the remote host is not a member of this cluster: %w", err)
	}
	if clusterID, _, ok := hostOf(cert); !ok || clusterID != clusterOf(ca) {
		return errors.New("the peer's certificate does not belong to a host of this cluster")
	}
	return nil
}

// PeerOf returns the name and the key's fingerprint of the peer on a connection that uses this package's
// configurations. ok is false for a client without a certificate.
func PeerOf(cs tls.ConnectionState) (name, key string, ok bool) {
	if !cs.HandshakeComplete || len(cs.PeerCertificates) == 0 {
		return "", "", false
	}
	_, name, ok = hostOf(cs.PeerCertificates[0])
	if !ok {
		return "", "", false
	}
	return name, keyOf(cs.PeerCertificates[0]), true
}

// hostOf reads the URI name vzcluster://<cluster>/host/<name> of a certificate; it must be the only one.
func hostOf(cert *x509.Certificate) (clusterID, name string, ok bool) {
	if len(cert.URIs) != 1 || cert.URIs[0].Scheme != scheme {
		return "", "", false
	}
	name, ok = strings.CutPrefix(cert.URIs[0].Path, "/host/")
	return cert.URIs[0].Host, name, ok && name != ""
}
