package client

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

var errPinMismatch = errors.New("its certificate is not from the pinned CA")

// pins are the certificates that a user has chosen to trust.
type pins []*x509.Certificate

func parsePins(text []byte) (pins, error) {
	var all pins
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, api.Errorf(api.CodeUsage, "", "invalid CA certificate: %v", err)
		}
		all = append(all, cert)
	}
	if len(all) == 0 && len(text) > 0 {
		return nil, api.Errorf(api.CodeUsage, "", "invalid CA certificate: it is not in PEM form")
	}
	return all, nil
}

// verify checks the chain of the server with the given name. A cluster's CA signs only its hosts, each of which serves
// the whole API, so the name does not matter and may be that of a NAT gateway or a tunnel. Any other CA must confirm
// it.
func (p pins) verify(chain []*x509.Certificate, name string) error {
	err := errPinMismatch
	for _, pin := range p {
		roots := x509.NewCertPool()
		wanted := name
		path := chain
		roots.AddCert(pin)
		if isClusterCA(pin) {
			// It cannot vouch for its successor, because its key may be stolen.
			wanted = ""
			path = chain[:min(len(chain), 1)]
		}
		if err = verifyChain(path, roots, wanted); err == nil {
			return nil
		}
	}
	if errors.As(err, new(x509.UnknownAuthorityError)) {
		return errPinMismatch
	}
	return err
}

// verifyChain checks a server's chain against roots, or those of the system if roots is nil.
func verifyChain(chain []*x509.Certificate, roots *x509.CertPool, name string) error {
	if len(chain) == 0 {
		return errors.New("it presented no certificate")
	}
	between := x509.NewCertPool()
	for _, c := range chain[1:] {
		between.AddCert(c)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: between, DNSName: name})
	return err
}

func isClusterCA(c *x509.Certificate) bool {
	return c.IsCA && len(c.URIs) > 0 && c.URIs[0].Scheme == "vzcluster"
}

// clusterCA returns the self-signed CA of a cluster that has signed the first certificate of chain, or nil.
func clusterCA(chain []*x509.Certificate) *x509.Certificate {
	for _, c := range chain {
		if isClusterCA(c) && c.CheckSignatureFrom(c) == nil && chain[0].CheckSignatureFrom(c) == nil {
			return c
		}
	}
	return nil
}

func encodePEM(c *x509.Certificate) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})
}

func fingerprint(c *x509.Certificate) string {
	sum := sha256.Sum256(c.Raw)
	return hex.EncodeToString(sum[:])
}

// Fingerprint returns the SHA-256 hash of the first PEM certificate in ca in hexadecimal, or "" if there is none.
func Fingerprint(ca []byte) string {
	if p, _ := parsePins(ca); len(p) > 0 {
		return fingerprint(p[0])
	}
	return ""
}

// Server holds the certificates that a server has presented. Nothing in it is verified yet.
type Server struct {
	url, name string
	// An agent presents an administrator's certificate for its name, and the cluster's to clients that pin the CA.
	named, pinned []*x509.Certificate
}

// Probe fetches the certificates of the agent at address. It sends nothing but TLS handshakes.
func Probe(ctx context.Context, address string) (*Server, error) {
	u, err := parseURL(address)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	s := &Server{url: u.String(), name: u.Hostname()}
	if s.named, err = fetchChain(ctx, u.Host, s.name); err != nil {
		return nil, (&Client{endpoint: s.url}).transportError(ctx, err)
	}
	s.pinned = s.named
	if clusterCA(s.named) == nil {
		s.pinned, _ = fetchChain(ctx, u.Host, cluster.PinnedServerName) // a proxy may refuse that name
	}
	return s, nil
}

func fetchChain(ctx context.Context, address, name string) ([]*x509.Certificate, error) {
	conf := tlsConfig(nil)
	conf.ServerName = name
	conn, err := (&tls.Dialer{Config: conf}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return conn.(*tls.Conn).ConnectionState().PeerCertificates, nil
}

// verify checks the chain that the server presents to a client with these pins.
func (s *Server) verify(p pins) error {
	if slices.ContainsFunc(p, isClusterCA) {
		return p.verify(s.pinned, s.name)
	}
	return p.verify(s.named, s.name)
}

// SystemTrusts reports whether this machine trusts the server's certificate for its name.
func (s *Server) SystemTrusts() bool { return verifyChain(s.named, nil, s.name) == nil }

// SignedBy reports whether one of the PEM certificates in ca vouches for the server.
func (s *Server) SignedBy(ca []byte) bool {
	p, _ := parsePins(ca)
	return s.verify(p) == nil
}

// CA returns the PEM certificate that the server claims as its CA. Have the user confirm its Fingerprint.
func (s *Server) CA() ([]byte, error) {
	ca := clusterCA(s.pinned)
	if ca == nil {
		ca = s.named[len(s.named)-1]
	}
	return s.pin(ca)
}

// CAWithFingerprint returns the PEM certificate with the given SHA-256 fingerprint, if the server has presented it and
// it vouches for the server. The fingerprint may have colons and the prefix "sha256:".
func (s *Server) CAWithFingerprint(text string) ([]byte, error) {
	wanted := strings.ReplaceAll(strings.TrimPrefix(strings.ToLower(strings.TrimSpace(text)), "sha256:"), ":", "")
	if b, err := hex.DecodeString(wanted); err != nil || len(b) != sha256.Size {
		return nil, api.Errorf(api.CodeUsage, "copy the 64 hexadecimal digits that 'vzcluster status' shows on a host",
			"invalid CA fingerprint %q", text)
	}
	for _, c := range slices.Concat(s.pinned, s.named) {
		if fingerprint(c) == wanted {
			return s.pin(c)
		}
	}
	hint := "check the address, and ask an administrator for the fingerprint that 'vzcluster status' shows now"
	if s.SystemTrusts() {
		hint = "this machine trusts its certificate, so you can omit the fingerprint"
	}
	return nil, api.Errorf(api.CodeDenied, hint, "the server at %s has no CA with the fingerprint %s", s.url, wanted)
}

func (s *Server) pin(ca *x509.Certificate) ([]byte, error) {
	if err := s.verify(pins{ca}); err != nil {
		return nil, api.Errorf(api.CodeDenied, "check the address and this machine's clock",
			"the server at %s has an invalid certificate: %v", s.url, err)
	}
	return encodePEM(ca), nil
}
