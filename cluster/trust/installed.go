package trust

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// maxInstalled limits the size of an installed chain and its key, in bytes.
const maxInstalled = 64 << 10

// Description is what an administrator needs to know about a certificate.
type Description struct {
	Fingerprint string   // hex SHA-256 of the certificate (DER)
	Names       []string // DNS names and IP addresses
	Issuer      string
	Expires     time.Time
}

// Describe describes the first certificate in certPEM.
func Describe(certPEM []byte) (Description, error) {
	cert, err := parseCert(certPEM)
	if err != nil {
		return Description{}, fmt.Errorf("failed to read a certificate: %w", err)
	}
	d := Description{
		Fingerprint: hashCert(cert.Raw), Names: slices.Clone(cert.DNSNames), Issuer: cert.Issuer.String(),
		Expires: cert.NotAfter,
	}
	for _, ip := range cert.IPAddresses {
		d.Names = append(d.Names, ip.String())
	}
	return d, nil
}

// CheckInstallable checks that a server can use a certificate chain and its key now, and returns the chain without
// anything else that certPEM holds. Errors match cluster.ErrInvalid.
func CheckInstallable(certPEM, keyPEM []byte, now time.Time) (chainPEM []byte, err error) {
	refuse := func(format string, args ...any) ([]byte, error) {
		return nil, cluster.Refuse(cluster.ErrInvalid, "cannot install the certificate: "+format, args...)
	}
	if len(certPEM)+len(keyPEM) > maxInstalled {
		return refuse("it has more than %s with its key", cluster.Bytes(maxInstalled))
	}
	pair, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return refuse("%v; use PEM files with the server's certificate first, and its key without a passphrase", err)
	}
	var previous *x509.Certificate
	for i, der := range pair.Certificate {
		cert, err := x509.ParseCertificate(der)
		switch {
		case err != nil:
			return refuse("certificate %d of the chain is invalid: %v", i+1, err)
		case now.Before(cert.NotBefore):
			return refuse("certificate %d of the chain is not valid before %s", i+1,
				cert.NotBefore.Format(time.RFC3339))
		case now.After(cert.NotAfter):
			return refuse("certificate %d of the chain expired on %s", i+1, cert.NotAfter.Format(time.RFC3339))
		case previous != nil && previous.CheckSignatureFrom(cert) != nil:
			return refuse("certificate %d of the chain did not sign certificate %d; "+
				"put each certificate before its issuer", i+1, i)
		}
		previous = cert
		chainPEM = append(chainPEM, encode(blockCert, der)...)
	}
	leaf := pair.Leaf
	hello := &tls.ClientHelloInfo{
		SupportedVersions: []uint16{tls.VersionTLS13},
		SignatureSchemes: []tls.SignatureScheme{
			tls.PSSWithSHA256, tls.ECDSAWithP256AndSHA256, tls.ECDSAWithP384AndSHA384, tls.ECDSAWithP521AndSHA512,
			tls.Ed25519,
		},
	}
	forServers := func(u x509.ExtKeyUsage) bool { return u == x509.ExtKeyUsageServerAuth || u == x509.ExtKeyUsageAny }
	switch {
	case len(leaf.DNSNames)+len(leaf.IPAddresses) == 0:
		return refuse("it has no subject alternative name, so no client would accept it")
	case len(leaf.ExtKeyUsage) > 0 && !slices.ContainsFunc(leaf.ExtKeyUsage, forServers):
		return refuse("its extended key usage does not include server authentication")
	case hello.SupportsCertificate(&pair) != nil:
		return refuse("TLS 1.3 does not support its key; use RSA, ECDSA with P-256, P-384 or P-521, or Ed25519")
	}
	return chainPEM, nil
}
