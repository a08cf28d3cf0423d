package cluster

import "time"

// The TLS server names with which a client asks for the certificate from the cluster's CA, even if an administrator has
// installed another one. Only a client that uses HostServerName or EpochServerName is asked for a certificate.
const (
	PinnedServerName = "pinned.vzcluster.invalid" // a client or a joining host that knows the CA's fingerprint
	HostServerName   = "host.vzcluster.invalid"   // a host that states no cluster epoch
	EpochServerName  = "vz-epoch-"                // an agent; the ID of its cluster epoch follows
)

// RotationPhase is the step that a rotation of the CA and the gossip key has reached.
type RotationPhase string

// The phases of a rotation. Each gossip key that a host sends with is known to the hosts that are one phase behind.
const (
	RotationDone       RotationPhase = ""           // there is one gossip key
	RotationDistribute RotationPhase = "distribute" // the CA is new, and hosts also accept the new gossip key
	RotationSwitch     RotationPhase = "switch"     // hosts send with the new gossip key, and still accept the old one
)

// Trust is the part of the settings that changes with the hosts and their secrets.
type Trust struct {
	// Version increases when a host joins or is removed, and with each phase of a rotation. It never exceeds the index of
	// the log.
	Version        uint64        `json:"version"`
	Phase          RotationPhase `json:"phase,omitempty"`
	Due            bool          `json:"due,omitempty"` // a rotation must begin after the current one
	OtherGossipKey []byte        `json:"other_gossip_key,omitempty"`
	Rotations      uint64        `json:"rotations,omitempty"` // how many have begun
	Rotated        time.Time     `json:"rotated,omitzero"`    // when the last one began
	// InstalledCert and InstalledKey are an administrator's certificate chain and key for users and browsers, in PEM.
	InstalledCert []byte `json:"installed_cert,omitempty"`
	InstalledKey  []byte `json:"installed_key,omitempty"`
}

// Rotating reports whether a rotation is due or in progress.
func (t Trust) Rotating() bool { return t.Due || t.Phase != RotationDone }

// HostCertificate is what a host reports about the credentials that it uses.
type HostCertificate struct {
	CA        string        `json:"ca"` // fingerprint
	Expires   time.Time     `json:"expires"`
	Rotations uint64        `json:"rotations,omitempty"`
	Phase     RotationPhase `json:"phase,omitempty"`
}

// Reached reports whether the host uses the secrets of the current phase.
func (c HostCertificate) Reached(t Trust) bool {
	return c.Rotations == t.Rotations && c.Phase == t.Phase
}

// changeSettings replaces the settings with a changed copy.
func (s *State) changeSettings(change func(*Settings)) {
	next := *s.settings
	change(&next)
	s.settings = &next
	s.touch()
}

// Trust returns the zero value before init.
func (s *State) Trust() Trust {
	if s.settings == nil {
		return Trust{}
	}
	return s.settings.Trust
}

// StartingAt returns the state with which a cluster epoch starts. Its Trust.Version exceeds those of earlier epochs.
func (s *State) StartingAt(p LogPosition) *State {
	n := *s
	n.changeSettings(func(set *Settings) { set.Trust.Version = p.Index })
	n.changed = false
	return &n
}

func errNoCluster() error {
	return Refuse(ErrConflict, "there is no cluster yet; run 'vzcluster init' on its first host")
}

// RequestRotation makes a rotation due.
type RequestRotation struct{}

func (RequestRotation) apply(s *State) (any, error) {
	if s.settings == nil {
		return nil, errNoCluster()
	}
	if !s.Trust().Due {
		s.changeSettings(func(set *Settings) { set.Trust.Due = true })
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
	case !t.Due || t.Phase != RotationDone || t.Version != c.Version:
		return nil, Refuse(ErrStale, "the hosts or the rotation have changed")
	case len(c.CACert) == 0 || len(c.CAKey) == 0 || len(c.GossipKey) == 0:
		return nil, Refuse(ErrInvalid, "a rotation needs a CA and a gossip key")
	}
	s.changeSettings(func(set *Settings) {
		t := &set.Trust
		set.CACert, set.CAKey, t.OtherGossipKey = c.CACert, c.CAKey, c.GossipKey
		t.Version, t.Rotations, t.Rotated, t.Phase, t.Due = t.Version+1, t.Rotations+1, c.At, RotationDistribute, false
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
	if t := s.Trust(); t.Phase == RotationDone || t.Version != c.Version {
		return nil, Refuse(ErrStale, "the hosts or the rotation have changed")
	}
	s.changeSettings(func(set *Settings) {
		t := &set.Trust
		if t.Version++; t.Phase == RotationDistribute {
			t.Phase, set.GossipKey, t.OtherGossipKey = RotationSwitch, t.OtherGossipKey, set.GossipKey
		} else {
			t.Phase, t.OtherGossipKey = RotationDone, nil
		}
	})
	return nil, nil
}

// ReportCertificate records the credentials that a host uses.
type ReportCertificate struct {
	Host        string          `json:"host"`
	Certificate HostCertificate `json:"certificate"`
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

// InstallCertificate sets the certificate for users and browsers, which the caller has validated. Empty fields remove it.
type InstallCertificate struct {
	Cert []byte `json:"cert,omitempty"`
	Key  []byte `json:"key,omitempty"`
}

func (c InstallCertificate) apply(s *State) (any, error) {
	switch {
	case s.settings == nil:
		return nil, errNoCluster()
	case len(c.Cert) == 0 && len(s.Trust().InstalledCert) == 0:
		return nil, Refuse(ErrNotFound, "no certificate is installed; see 'vzcluster cert status'")
	}
	s.changeSettings(func(set *Settings) { set.Trust.InstalledCert, set.Trust.InstalledKey = c.Cert, c.Key })
	return nil, nil
}
