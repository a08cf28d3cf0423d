package doctor

import (
	"fmt"
	"strings"
)

// Tunnel is the host's WireGuard interface.
type Tunnel interface {
	// Check returns why the host cannot use it, or nil.
	Check() error
	// Exists reports whether an encrypted network needs it.
	Exists() bool
	// Unreachable returns the addresses of the hosts with which it has no session.
	Unreachable() ([]string, error)
}

// WireGuard holds the facts about a Tunnel.
type WireGuard struct {
	Tested, Needed bool
	Error          string // empty: it works
	Unreachable    []string
}

func probeWireGuard(t Tunnel) WireGuard {
	w := WireGuard{Tested: true, Needed: t.Exists()}
	err := t.Check()
	if err == nil && w.Needed {
		w.Unreachable, err = t.Unreachable()
	}
	if err != nil {
		w.Error = err.Error()
	}
	return w
}

func wireGuard(c Config, w WireGuard) []Finding {
	const name = "wireguard"
	remedy := fmt.Sprintf("modprobe wireguard, or %s; keep UDP port %d free; restart the agent", newKernel,
		c.WireGuardPort)
	switch {
	case !w.Tested:
		return nil
	case w.Error != "" && w.Needed:
		return []Finding{bad(name, w.Error,
			"the cluster's encrypted networks: their containers and published ports on this host",
			remedy)}
	case w.Error != "":
		return []Finding{warn(name, w.Error, "encrypted networks, and joining a cluster that has one", remedy)}
	case len(w.Unreachable) > 0:
		return []Finding{warn(name, "no handshake with "+strings.Join(w.Unreachable, ", "),
			"traffic of encrypted networks to and from those hosts",
			fmt.Sprintf("if they are on, open UDP port %d between the hosts", c.WireGuardPort))}
	}
	return []Finding{good(name, "yes")}
}
