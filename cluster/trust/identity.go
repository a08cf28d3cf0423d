package trust

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/spare"
)

// Identity holds the credentials of a cluster host.
type Identity struct {
	Name      string // as in its certificate
	CertPEM   []byte
	KeyPEM    []byte
	CACertPEM []byte
	GossipKey []byte // of 16, 24 or 32 bytes
	// OtherGossipKey is also accepted during a rotation.
	OtherGossipKey []byte
	// Admissions are those of this host, of the host that admitted it, and so on, in DER.
	Admissions [][]byte
	// Roster is the newest one that this host has known. It outlives the raft log.
	Roster Roster
}

const (
	identityFile   = "identity.pem"
	blockGossipKey = "VZCLUSTER GOSSIP KEY"
	blockOtherKey  = "VZCLUSTER OTHER GOSSIP KEY"
	blockAdmission = "VZCLUSTER ADMISSION"
	blockRoster    = "VZCLUSTER ROSTER"
)

// SaveIdentity atomically writes the identity to dir as one PEM file that only its owner can read. It creates dir if
// needed.
func SaveIdentity(dir string, id *Identity) error {
	if err := id.check(); err != nil {
		return fmt.Errorf("failed to save the host's identity: %w", err)
	}
	roster, _ := json.Marshal(id.Roster) // plain values always marshal
	parts := [][]byte{
		id.CertPEM, id.KeyPEM, id.CACertPEM, encode(blockGossipKey, id.GossipKey), encode(blockRoster, roster),
	}
	if len(id.OtherGossipKey) > 0 {
		parts = append(parts, encode(blockOtherKey, id.OtherGossipKey))
	}
	for _, der := range id.Admissions {
		parts = append(parts, encode(blockAdmission, der))
	}
	var text bytes.Buffer
	for _, part := range parts {
		text.Write(bytes.TrimSpace(part))
		text.WriteByte('\n')
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("failed to save the host's identity: %w", err)
	}
	if err := atomicfile.WriteFile(filepath.Join(dir, identityFile), text.Bytes(), 0o600); err != nil {
		return fmt.Errorf("failed to save the host's identity: %w", err)
	}
	spare.Keep(filepath.Join(dir, identityFile))
	return nil
}

// RepairIdentity restores an identity whose file is missing or damaged, if it has a spare copy.
func RepairIdentity(dir string) error {
	return spare.Repair(filepath.Join(dir, identityFile), func(text []byte) bool {
		_, err := parseIdentity(text)
		return err == nil
	})
}

// LoadIdentity reads the file written by SaveIdentity. The error matches fs.ErrNotExist if the host has no identity.
func LoadIdentity(dir string) (*Identity, error) {
	text, err := os.ReadFile(filepath.Join(dir, identityFile))
	if err != nil {
		return nil, fmt.Errorf("failed to load the host's identity: %w", err)
	}
	id, err := parseIdentity(text)
	if err != nil {
		return nil, fmt.Errorf("failed to load the host's identity from %s: %w; restore it from a backup",
			filepath.Join(dir, identityFile), err)
	}
	return id, nil
}

func parseIdentity(text []byte) (*Identity, error) {
	id := &Identity{}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		switch {
		case block.Type == blockCert && id.CertPEM == nil:
			id.CertPEM = encode(block.Type, block.Bytes)
		case block.Type == blockCert:
			id.CACertPEM = encode(block.Type, block.Bytes)
		case block.Type == blockKey:
			id.KeyPEM = encode(block.Type, block.Bytes)
		case block.Type == blockGossipKey:
			id.GossipKey = block.Bytes
		case block.Type == blockOtherKey:
			id.OtherGossipKey = block.Bytes
		case block.Type == blockAdmission:
			id.Admissions = append(id.Admissions, block.Bytes)
		case block.Type == blockRoster:
			if err := json.Unmarshal(block.Bytes, &id.Roster); err != nil {
				return nil, fmt.Errorf("failed to read the keys of the other hosts: %w", err)
			}
		}
	}
	cert, err := parseCert(id.CertPEM)
	if err != nil {
		return nil, fmt.Errorf("failed to read the certificate: %w", err)
	}
	_, id.Name, _ = hostOf(cert)
	return id, id.check()
}

// check verifies that the certificate, key and CA belong together.
func (id *Identity) check() error {
	k, err := id.keys()
	if err != nil {
		return err
	}
	clusterID, name, ok := hostOf(k.cert)
	switch {
	case !ok:
		return errors.New("its certificate is not a host certificate")
	case name != id.Name:
		return fmt.Errorf("its certificate is for host %q, not for %q", name, id.Name)
	case clusterID != clusterOf(k.ca):
		return fmt.Errorf("its certificate is for cluster %q, its CA for %q", clusterID, clusterOf(k.ca))
	case !k.key.PublicKey.Equal(k.cert.PublicKey):
		return errors.New("its key does not belong to its certificate")
	}
	return k.cert.CheckSignatureFrom(k.ca)
}
