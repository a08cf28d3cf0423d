package doctor

import "fmt"

func dataDir(c Config, f Facts) Finding {
	if f.UnsearchableDir == "" {
		return good("data_dir", c.DataDir)
	}
	return bad("data_dir", fmt.Sprintf("%s: other users have no search permission on %s", c.DataDir, f.UnsearchableDir),
		"containers: their root user is unprivileged on the host and cannot reach its own files",
		"chmod o+x "+f.UnsearchableDir)
}

func group(c Config, f Facts) Finding {
	if f.Group {
		return good("group", c.Group)
	}
	return warn("group", fmt.Sprintf("group %q does not exist", c.Group),
		"access to the agent's socket for users other than root", "groupadd --system "+c.Group)
}

// network checks the bridge and the uplink against the configuration. A missing bridge is fine: the agent creates it.
func network(c Config, f Facts) []Finding {
	all := []Finding{bridge(c, f)}
	if u, ok := uplink(c, f); ok {
		all = append(all, u)
	}
	if c.NAT {
		found := "off; the agent enables it because network.nat is set"
		if f.Sysctls[forwarding] == 1 {
			found = "on"
		}
		all = append(all, good(forwarding, found))
	}
	return all
}

const forwarding = "net.ipv4.ip_forward"

func bridge(c Config, f Facts) Finding {
	const name = "network.bridge"
	switch f.Bridge.Kind {
	case "bridge":
		return good(name, c.Bridge)
	case "":
		return good(name, c.Bridge+", which the agent creates on a host of a cluster")
	}
	return bad(name, fmt.Sprintf("%s exists but is a %s, not a bridge", c.Bridge, f.Bridge.Kind),
		"container networking",
		"set network.bridge in "+c.File+" to an unused name")
}

// uplink checks that the bridge is connected to the LAN.
func uplink(c Config, f Facts) (Finding, bool) {
	const name = "network.uplink"
	lan := f.LAN
	if lan == "" || lan == c.Bridge {
		lan = "the LAN interface"
	}
	switch {
	case c.Uplink == "" && f.Bridge.Ports > 0:
		return good(name, fmt.Sprintf("none, but the bridge has %d other port(s)", f.Bridge.Ports)), true
	case c.Uplink == "" && c.NoLAN:
		return good(name, "none; NAT needs none"), true
	case c.Uplink == "":
		return warn(name, "none",
			"connections from containers to other hosts and their containers, including after a migration",
			fmt.Sprintf("set network.uplink in %s to %s (its addresses move to the bridge)", c.File, lan)), true
	case f.Uplink.Kind == "":
		return bad(name, fmt.Sprintf("interface %s does not exist", c.Uplink), "the agent: it does not start",
			fmt.Sprintf("set network.uplink in %s to %s", c.File, lan)), true
	case f.Uplink.Master != "" && f.Uplink.Master != c.Bridge:
		return bad(name, fmt.Sprintf("%s belongs to %s", c.Uplink, f.Uplink.Master), "the agent: it does not start",
			fmt.Sprintf("set network.bridge in %s to %s and network.uplink to \"\"", c.File, f.Uplink.Master)), true
	}
	return good(name, c.Uplink), true
}
