package trust

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster/state"
)

// renewBefore is how long before its end a host's certificate is renewed.
const renewBefore = 30 * 24 * time.Hour

// Updated returns the identity with the roster and the secrets of s, and with a new certificate if the present one is
// from another CA, lacks one of addrs, or is near the end of its life. It returns id itself if nothing changes, or if s
// is older than the identity.
func (id *Identity) Updated(s *state.State, addrs []string, now time.Time) (*Identity, error) {
	set := s.Settings()
	if set == nil || set.Trust.Version < id.Roster.Version {
		return id, nil
	}
	k, err := id.keys()
	if err != nil {
		return id, fmt.Errorf("invalid host identity: %w", err)
	}
	next := *id
	next.Roster = RosterOf(s, id.Roster.Lineage)
	next.CACertPEM = set.CACert
	next.GossipKey = set.GossipKey
	next.OtherGossipKey = set.Trust.OtherGossipKey

	sameRoster := next.Roster.Version == id.Roster.Version && maps.Equal(next.Roster.Keys, id.Roster.Keys)
	sameGossipKeys := bytes.Equal(next.GossipKey, id.GossipKey) && bytes.Equal(next.OtherGossipKey, id.OtherGossipKey)
	switch {
	case !bytes.Equal(id.CACertPEM, set.CACert) || k.outdated(addrs, now):
		if next.CertPEM, err = issue(set.CACert, set.CAKey, k.key.Public(), id.Name, addrs, now); err != nil {
			return id, err
		}
	case sameRoster && sameGossipKeys:
		return id, nil
	}
	return &next, nil
}

// outdated reports whether the certificate has other addresses than addrs, or is not valid for long enough. A clock
// outside the life of the CA is wrong, and renews nothing.
func (k *keyring) outdated(addrs []string, now time.Time) bool {
	if now.Before(k.ca.NotBefore) || now.After(k.ca.NotAfter) {
		return false
	}
	if now.Before(k.cert.NotBefore) || k.cert.NotAfter.Sub(now) < renewBefore {
		return true
	}

	want := &x509.Certificate{Subject: k.cert.Subject, DNSNames: []string{k.id.Name}}
	addNames(want, addrs)
	sameNames := slices.Equal(want.DNSNames, k.cert.DNSNames)
	sameAddresses := slices.EqualFunc(want.IPAddresses, k.cert.IPAddresses, net.IP.Equal)
	return !sameNames || !sameAddresses
}

// InLineage returns the identity for a host whose log continues another history than that of its roster, after a
// recovery or a fork. Every state of that history, which begins at the version start, then replaces the roster.
func (id *Identity) InLineage(lineage string, start uint64) *Identity {
	if id.Roster.Lineage == lineage {
		return id
	}
	next := *id
	next.Roster.Lineage = lineage
	next.Roster.Version = min(id.Roster.Version, start)
	return &next
}
