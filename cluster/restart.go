package cluster

// RestartPolicy selects what happens when the init of a container exits without a request to stop. A reboot from inside
// always starts the container again.
type RestartPolicy string

// The restart policies. The empty value means RestartOnFailure.
const (
	RestartNo RestartPolicy = "no"
	// unless it was shut down from inside, or its init exited with status 0
	RestartOnFailure RestartPolicy = "on-failure"
	RestartAlways    RestartPolicy = "always"
)

// OrDefault returns the policy that applies.
func (p RestartPolicy) OrDefault() RestartPolicy {
	if p == "" {
		return RestartOnFailure
	}
	return p
}

// Restarts reports whether the policy restarts a container after a clean exit or, if clean is false, after a failure.
func (p RestartPolicy) Restarts(clean bool) bool {
	if clean {
		return p == RestartAlways
	}
	return p != RestartNo
}

func (p RestartPolicy) check() error {
	switch p {
	case "", RestartNo, RestartOnFailure, RestartAlways:
		return nil
	}
	return Refuse(ErrInvalid, "invalid restart policy %q; use no, on-failure or always", p)
}
