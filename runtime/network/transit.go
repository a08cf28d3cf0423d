package network

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"github.com/vzcluster/vzcluster/runtime/network/filter"
)

// enableForwarding makes this host forward the packets of containers. It is idempotent.
func (n *Network) enableForwarding(v6 bool) error {
	sysctl := "/proc/sys/net/ipv4/ip_forward"
	switched := &n.forwardingEnabled[0]
	if v6 {
		sysctl = "/proc/sys/net/ipv6/conf/all/forwarding"
		switched = &n.forwardingEnabled[1]
		if err := keepAcceptingRA(ipv6Conf, n.conf.Bridge); err != nil {
			return err
		}
	}
	was, err := os.ReadFile(sysctl)
	if errors.Is(err, fs.ErrNotExist) { // a host without IPv6
		return nil
	}
	if err != nil {
		return fmt.Errorf("cannot read whether IP forwarding is enabled: %w", err)
	}
	ours, err := n.rules.HasTransit(v6)
	if err != nil {
		return err
	}
	if ours {
		switched.Store(true)
	}
	if strings.TrimSpace(string(was)) != "0" && !switched.Load() {
		return nil
	}
	if ours && n.egress.Load() == nil { // keep the previous agent's rules until applyEgress calls this again
		return nil
	}
	links, err := netlink.LinkList()
	if err != nil {
		return fmt.Errorf("cannot list the interfaces: %w", err)
	}
	err = n.setRules(func(h *filter.Host) {
		h.Transit[0] = h.Transit[0] || !v6
		h.Transit[1] = h.Transit[1] || v6
		h.External = n.externalInterfaces(links)
	})
	if err != nil {
		return err
	}
	if err := os.WriteFile(sysctl, []byte("1"), 0); err != nil {
		return fmt.Errorf("cannot enable IP forwarding: %w", err)
	}
	switched.Store(true)
	return nil
}

// externalInterfaces returns the interfaces that lead to other machines: physical ones, bonds, VLANs, tunnels, and the
// bridges that contain one.
func (n *Network) externalInterfaces(links []netlink.Link) (names []string) {
	external := map[int]bool{}
	for _, l := range links {
		if a := l.Attrs(); slices.Contains([]string{"device", "bond", "team", "vlan", "wireguard"}, l.Type()) &&
			a.Flags&net.FlagLoopback == 0 {
			external[a.Index] = true
			external[a.MasterIndex] = true
		}
	}
	for _, l := range links {
		if a := l.Attrs(); a.Name == n.conf.Bridge || external[a.Index] {
			names = append(names, a.Name)
		}
	}
	return names
}
