package state

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// changeSettings replaces the settings with a changed copy.
func (s *State) changeSettings(change func(*cluster.Settings)) {
	next := *s.settings
	change(&next)
	s.settings = &next
	s.touch()
}

// Trust returns the zero value before init.
func (s *State) Trust() cluster.Trust {
	if s.settings == nil {
		return cluster.Trust{}
	}
	return s.settings.Trust
}

// StartingAt returns the state with which a cluster epoch starts. Its Trust.Version exceeds those of earlier epochs.
func (s *State) StartingAt(p cluster.LogPosition) *State {
	n := *s
	n.changeSettings(func(set *cluster.Settings) { set.Trust.Version = p.Index })
	n.changed = false
	return &n
}

func errNoCluster() error {
	return cluster.Refuse(cluster.ErrConflict, "there is no cluster yet; run 'vzcluster init' on its first host")
}

// RequestRotation makes a rotation due.
type RequestRotation struct{}

func (RequestRotation) apply(s *State) (any, error) {
	if s.settings == nil {
		return nil, errNoCluster()
	}
	if !s.Trust().Due {
		s.changeSettings(func(set *cluster.Settings) { set.Trust.Due = true })
	}
	return s.Trust(), nil
}

// BeginRotation replaces the CA and distributes a new gossip key. Unused join tokens expire, because they name the old
// CA. It fails with ErrStale unless a rotation is due, none is in progress, and Version is that of the state.
type BeginRotation struct {
	Version   uint64    `json:"version"`
	CACert    []byte    `json:"ca_cert"`
	CAKey     []byte    `json:"ca_key"`
	GossipKey []byte    `json:"gossip_key"`
	At        time.Time `json:"at"`
}

func (c BeginRotation) apply(s *State) (any, error) {
	switch t := s.Trust(); {
	case !t.Due || t.Phase != cluster.RotationDone || t.Version != c.Version:
		return nil, cluster.Refuse(cluster.ErrStale, "the hosts or the rotation have changed")
	case len(c.CACert) == 0 || len(c.CAKey) == 0 || len(c.GossipKey) == 0:
		return nil, cluster.Refuse(cluster.ErrInvalid, "a rotation needs a CA and a gossip key")
	}
	s.changeSettings(func(set *cluster.Settings) {
		t := &set.Trust
		set.CACert = c.CACert
		set.CAKey = c.CAKey
		t.OtherGossipKey = c.GossipKey
		t.Version++
		t.Rotations++
		t.Rotated = c.At
		t.Phase = cluster.RotationDistribute
		t.Due = false
	})
	for _, old := range s.Tokens() {
		if old.UsedBy == "" && old.Expires.After(c.At) {
			t := *old
			t.Expires = c.At
			put(s, &s.tokens, t.ID, &t)
		}
	}
	return nil, nil
}

// AdvanceRotation moves a rotation to its next phase. It fails with ErrStale unless one is in progress and Version is
// that of the state.
type AdvanceRotation struct {
	Version uint64 `json:"version"`
}

func (c AdvanceRotation) apply(s *State) (any, error) {
	if t := s.Trust(); t.Phase == cluster.RotationDone || t.Version != c.Version {
		return nil, cluster.Refuse(cluster.ErrStale, "the hosts or the rotation have changed")
	}
	s.changeSettings(func(set *cluster.Settings) {
		t := &set.Trust
		t.Version++
		if t.Phase == cluster.RotationDistribute {
			t.Phase = cluster.RotationSwitch
			set.GossipKey, t.OtherGossipKey = t.OtherGossipKey, set.GossipKey
		} else {
			t.Phase = cluster.RotationDone
			t.OtherGossipKey = nil
		}
	})
	return nil, nil
}

// ReportCertificate records the credentials that a host uses.
type ReportCertificate struct {
	Host        string                  `json:"host"`
	Certificate cluster.HostCertificate `json:"certificate"`
}

func (c ReportCertificate) apply(s *State) (any, error) {
	old, err := s.mustHost(c.Host)
	if err != nil || old.Certificate == c.Certificate {
		return nil, err
	}
	h := *old
	h.Certificate = c.Certificate
	s.putHost(&h)
	return nil, nil
}

// InstallCertificate sets the certificate for users and browsers, which the caller has validated. Empty fields remove
// it.
type InstallCertificate struct {
	Cert []byte `json:"cert,omitempty"`
	Key  []byte `json:"key,omitempty"`
}

func (c InstallCertificate) apply(s *State) (any, error) {
	switch {
	case s.settings == nil:
		return nil, errNoCluster()
	case len(c.Cert) == 0 && len(s.Trust().InstalledCert) == 0:
		return nil, cluster.Refuse(cluster.ErrNotFound, "no certificate is installed; see 'vzcluster cert status'")
	}
	s.changeSettings(func(set *cluster.Settings) {
		set.Trust.InstalledCert = c.Cert
		set.Trust.InstalledKey = c.Key
	})
	return nil, nil
}
