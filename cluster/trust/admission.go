package trust

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster/state"
)

// Roster holds the pinned keys of a cluster's hosts, as of one version of the replicated state.
type Roster struct {
	Version uint64            `json:"version"`           // see cluster.Trust
	Lineage string            `json:"lineage,omitempty"` // names the history in which versions can be compared
	Keys    map[string]string `json:"keys"`              // the fingerprint of each host's public key, by name
}

// RosterOf returns the roster of a state.
func RosterOf(s *state.State, lineage string) Roster {
	r := Roster{Version: s.Trust().Version, Lineage: lineage, Keys: map[string]string{}}
	for _, h := range s.Hosts() {
		r.Keys[h.Name] = h.Key
	}
	return r
}

// Standing is what a peer's key proves to this host. The CA plays no part in it.
type Standing int

// The standings, from least to most trusted.
const (
	Stranger Standing = iota
	Former            // it was admitted once, or has the key of a host that was
	Newcomer          // a host of the roster admitted it later, directly or through other newcomers
	Member            // the roster pins its key
)

// An admission is a statement, signed with a host's own key, that a key belonged to a host at some version of the
// roster. It has the form of a certificate, so that TLS can carry it. A host presents its own admission, then that of
// the host that signed it, and so on up to the cluster's first host, which signed its own.

// Admit returns the admissions of the host that has the certificate certPEM and is a member at the given version. An
// identity without admissions admits itself.
func (id *Identity) Admit(certPEM []byte, version uint64) ([][]byte, error) {
	key, err := parseKey(id.KeyPEM)
	if err != nil {
		return nil, fmt.Errorf("failed to read this host's key: %w", err)
	}
	cert, err := parseCert(certPEM)
	if err != nil {
		return nil, fmt.Errorf("failed to read the certificate of the host to admit: %w", err)
	}
	template := &x509.Certificate{
		SerialNumber: new(big.Int).SetUint64(version), Subject: cert.Subject, URIs: cert.URIs,
		NotBefore: time.Unix(0, 0), NotAfter: time.Unix(0, 0), // no other software may take it for a valid certificate
	}
	der, err := x509.CreateCertificate(rand.Reader, template,
		&x509.Certificate{Subject: pkix.Name{CommonName: id.Name}}, cert.PublicKey, key)
	if err != nil {
		return nil, fmt.Errorf("failed to sign the admission of host %q: %w", cert.Subject.CommonName, err)
	}
	return append([][]byte{der}, id.Admissions...), nil
}

// pins reports whether the roster has the name and key of a certificate.
func (r Roster) pins(cert *x509.Certificate) bool {
	_, name, ok := hostOf(cert)
	return ok && r.Keys[name] == keyOf(cert)
}

// judge returns the standing of the peer that has presented certs: its own, the CA's, and its admissions. Founder is
// the key of the cluster's first host.
func (r Roster) judge(certs []*x509.Certificate, founder string) Standing {
	if len(certs) > 0 && r.pins(certs[0]) {
		return Member
	}
	if len(certs) < 3 || checkAdmissions(certs[0], certs[2:], founder) != nil {
		return Stranger
	}
	// A host that was admitted before this roster and is not in it was removed, so its signature counts for nothing.
	for chain := certs[2:]; len(chain) > 1; chain = chain[1:] {
		if version := chain[0].SerialNumber; !version.IsUint64() || version.Uint64() <= r.Version {
			break
		}
		if r.pins(chain[1]) {
			return Newcomer
		}
	}
	return Former
}

// checkAdmissions checks that a chain leads from the founder to the name and key of leaf.
func checkAdmissions(leaf *x509.Certificate, chain []*x509.Certificate, founder string) error {
	_, name, ok := hostOf(leaf)
	_, admitted, _ := hostOf(chain[0])
	admitsLeaf := ok && name == admitted && keyOf(leaf) == keyOf(chain[0])
	if !admitsLeaf || keyOf(chain[len(chain)-1]) != founder {
		return errors.New("the admissions belong to another host or cluster")
	}
	// Starting at the founder limits the work that a stranger can cause.
	for i, c := range slices.Backward(chain[:len(chain)-1]) {
		if err := chain[i+1].CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature); err != nil {
			return err
		}
	}
	return nil
}

// keyOf returns the fingerprint of a certificate's public key: the hex SHA-256 of its SubjectPublicKeyInfo.
func keyOf(cert *x509.Certificate) string { return hashCert(cert.RawSubjectPublicKeyInfo) }
