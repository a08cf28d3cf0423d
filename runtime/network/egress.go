package network

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/naming"
)

// Containers in some networks reach the outside through NAT on their host. In an overlay, every host is the gateway for
// its own containers, with the same address and MAC. A migrated container therefore finds its gateway on the target.

// applyEgress sets up NAT for the given networks and removes it for all others.
func (n *Network) applyEgress(all []runtime.Egress, pools map[int][]netip.Prefix) error {
	n.routesMu.Lock()
	defer n.routesMu.Unlock()
	egress := slices.DeleteFunc(slices.Clone(all), func(e runtime.Egress) bool { return e.VNI == 0 && !n.conf.NAT })
	n.egress.Store(&egress)
	failed := []error{n.applyGateways(egress, pools)}
	for i, v6 := range []bool{false, true} {
		some := egressOfFamily(egress, v6)
		if len(some) > 0 || n.forwardingEnabled[i].Load() {
			failed = append(failed, n.enableForwarding(v6))
		}
	}
	return errors.Join(failed...)
}

// egressOfFamily returns the IPv4 or the IPv6 entries.
func egressOfFamily(egress []runtime.Egress, v6 bool) []runtime.Egress {
	return slices.DeleteFunc(slices.Clone(egress), func(e runtime.Egress) bool { return e.Pool.Addr().Is6() != v6 })
}

// applyGateways gives this host the gateway address in each overlay with egress, and removes it from the other
// overlays. It also prepares the bridges of the overlays with pools for the resolver.
func (n *Network) applyGateways(egress []runtime.Egress, pools map[int][]netip.Prefix) error {
	var failed []error
	served := map[string][]netip.Prefix{}
	for vni, prefixes := range pools {
		_, err := overlayBridge(vni)
		failed = append(failed, err)
		served[naming.Overlay(vni)] = prefixes
	}
	wanted := map[string][]netip.Prefix{}
	for _, e := range egress {
		if e.VNI == 0 {
			continue
		}
		if _, err := overlayBridge(e.VNI); err != nil {
			failed = append(failed, err)
			continue
		}
		wanted[naming.Overlay(e.VNI)] = append(wanted[naming.Overlay(e.VNI)],
			netip.PrefixFrom(e.Gateway, e.Pool.Bits()))
	}
	exists, err := filepath.Glob("/sys/class/net/" + naming.OverlayPrefix + "*")
	failed = append(failed, err)
	for _, path := range exists {
		name := filepath.Base(path)
		if err := setGatewayAddresses(name, wanted[name], append(served[name], wanted[name]...)); err != nil {
			failed = append(failed, fmt.Errorf("cannot set the gateway address on %s: %w", name, err))
		}
	}
	return errors.Join(failed...)
}

// setGatewayAddresses gives the host exactly these addresses on a bridge. Without pools, the host sends nothing on it.
func setGatewayAddresses(name string, addrs, pools []netip.Prefix) error {
	bridge, err := netlink.LinkByName(name)
	if absent(err) {
		return nil
	}
	if err != nil {
		return err
	}
	if mac := naming.RouterMAC(); len(pools) > 0 && bridge.Attrs().HardwareAddr.String() != mac.String() {
		if err := netlink.LinkSetHardwareAddr(bridge, mac); err != nil {
			return err
		}
	}
	silent := "1"
	if runtime.HasIPv6(pools) {
		silent = "0"
		// The host needs its link-local address at once, to resolve the neighbours that it answers.
		_ = os.WriteFile(filepath.Join(ipv6Conf, name, "accept_dad"), []byte("0"), 0)
	}
	if err := os.WriteFile(filepath.Join(ipv6Conf, name, "disable_ipv6"), []byte(silent),
		0); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return setAddresses(&netlink.Handle{}, bridge, runtime.NIC{Addresses: addrs})
}
