package cluster

// WireGuardPort is the UDP port on which hosts exchange the traffic of encrypted overlays.
const WireGuardPort = 7947

// WireGuard is what a host reports about its end of the encrypted overlays. It has either a key or a fault.
type WireGuard struct {
	Key   string `json:"key,omitempty"`   // the public key, in base64
	MTU   int    `json:"mtu,omitempty"`   // the largest MTU of an encrypted overlay that suits the host's interface
	Fault string `json:"fault,omitempty"` // why the host cannot use WireGuard
}

// Check returns ErrConflict unless the named host can carry encrypted overlays. The error begins with action, which is
// what cannot be done.
func (w WireGuard) Check(host, action string) error {
	if w.Key != "" {
		return nil
	}
	why := w.Fault
	if why == "" {
		why = "it has reported no WireGuard key"
	}
	return Refuse(ErrConflict, "cannot %s: host %q cannot encrypt traffic: %s; "+
		"run 'vzcluster doctor' there, apply its fix and restart the agent", action, host, why)
}

// wireGuardKey matches a host's WireGuard key in a constraint. Users cannot write this key.
const wireGuardKey = "WireGuard key"

// WireGuardConstraint holds for the hosts that can carry encrypted overlays.
func WireGuardConstraint() Constraint { return Constraint{Key: wireGuardKey, Op: OpExists} }
