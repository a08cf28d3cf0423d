package network

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"

	"github.com/vzcluster/vzcluster/runtime"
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
		if len(some) > 0 || !n.noEgress[i] {
			err := n.masquerade(some, v6)
			n.noEgress[i] = err == nil && len(some) == 0
			failed = append(failed, err)
		}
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

// egressBridge returns the bridge of the containers that use e.
func (n *Network) egressBridge(e runtime.Egress) string {
	if e.VNI == 0 {
		return n.conf.Bridge
	}
	return overlayBridge + strconv.Itoa(e.VNI)
}

// applyGateways gives this host the gateway address in each overlay with egress, and removes it from the other
// overlays. It also prepares the bridges of the overlays with pools for the resolver.
func (n *Network) applyGateways(egress []runtime.Egress, pools map[int][]netip.Prefix) error {
	var failed []error
	served := map[string][]netip.Prefix{}
	for vni, prefixes := range pools {
		_, err := n.overlay(vni)
		failed, served[overlayBridge+strconv.Itoa(vni)] = append(failed, err), prefixes
	}
	wanted := map[string][]netip.Prefix{}
	for _, e := range egress {
		if e.VNI == 0 {
			continue
		}
		if _, err := n.overlay(e.VNI); err != nil {
			failed = append(failed, err)
			continue
		}
		wanted[n.egressBridge(e)] = append(wanted[n.egressBridge(e)], netip.PrefixFrom(e.Gateway, e.Pool.Bits()))
	}
	exists, err := filepath.Glob("/sys/class/net/" + overlayBridge + "*")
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
	if mac := routerMAC(); len(pools) > 0 && bridge.Attrs().HardwareAddr.String() != mac.String() {
		if err := netlink.LinkSetHardwareAddr(bridge, mac); err != nil {
			return err
		}
	}
	silent := "1"
	if hasV6(pools) {
		silent = "0"
		// The host needs its link-local address at once, to resolve the neighbours that it answers.
		_ = os.WriteFile(filepath.Join(ipv6Conf, name, "accept_dad"), []byte("0"), 0)
	}
	if err := os.WriteFile(filepath.Join(ipv6Conf, name, "disable_ipv6"), []byte(silent), 0); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return setAddresses(&netlink.Handle{}, bridge, addrs)
}

// masquerade installs the NAT rules. They also block connections into an overlay, except through published ports.
func (n *Network) masquerade(egress []runtime.Egress, v6 bool) error {
	c, err := nftables.New()
	if err != nil {
		return err
	}
	family := nftables.TableFamilyIPv4
	if v6 {
		family = nftables.TableFamilyIPv6
	}
	t := c.AddTable(&nftables.Table{Family: family, Name: tableName})
	c.DelTable(t)
	if len(egress) > 0 {
		t = c.AddTable(t)
		out := c.AddChain(&nftables.Chain{Name: "postrouting", Table: t, Type: nftables.ChainTypeNAT, Hooknum: nftables.ChainHookPostrouting, Priority: nftables.ChainPriorityNATSource})
		in := c.AddChain(&nftables.Chain{Name: "forward", Table: t, Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookForward, Priority: nftables.ChainPriorityFilter})
		for _, e := range egress { // drop VXLAN from containers: after NAT it would seem to come from this host
			bridge := ifname(n.egressBridge(e))
			c.AddRule(&nftables.Rule{Table: t, Chain: in, Exprs: join(through(expr.MetaKeyIIFNAME, expr.CmpOpEq, bridge), through(expr.MetaKeyOIFNAME, expr.CmpOpNeq, bridge), fromContainers(e), vxlan(), verdict(expr.VerdictDrop))})
		}
		for _, asked := range [][]expr.Any{established(), wasDNATed()} {
			c.AddRule(&nftables.Rule{Table: t, Chain: in, Exprs: join(asked, verdict(expr.VerdictAccept))})
		}
		for _, e := range egress {
			bridge := ifname(n.egressBridge(e))
			beyond := through(expr.MetaKeyOIFNAME, expr.CmpOpNeq, bridge)
			c.AddRule(&nftables.Rule{Table: t, Chain: out, Exprs: join(inPool(e.Pool, true, expr.CmpOpEq), inPool(e.Pool, false, expr.CmpOpNeq), beyond, []expr.Any{&expr.Masq{}})})
			if e.VNI != 0 {
				c.AddRule(&nftables.Rule{Table: t, Chain: in, Exprs: join(through(expr.MetaKeyOIFNAME, expr.CmpOpEq, bridge), through(expr.MetaKeyIIFNAME, expr.CmpOpNeq, bridge), verdict(expr.VerdictDrop))})
			}
		}
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("cannot set up NAT for containers: %w", err)
	}
	return nil
}

// fromContainers matches packets whose source is in the address range of containers.
func fromContainers(e runtime.Egress) []expr.Any {
	offset, first := uint32(ip4Source), e.First.AsSlice()
	if e.First.Is6() {
		offset = ip6Source
	}
	return []expr.Any{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: uint32(len(first))},
		&expr.Range{Op: expr.CmpOpEq, Register: 1, FromData: first, ToData: e.Last.AsSlice()},
	}
}

// inPool compares a packet's source, or its destination, with a pool.
func inPool(pool netip.Prefix, source bool, op expr.CmpOp) []expr.Any {
	offset, size := uint32(ip4Source), uint32(4)
	if pool.Addr().Is6() {
		offset, size = ip6Source, 16
	}
	if !source {
		offset += size
	}
	return masked(expr.PayloadBaseNetworkHeader, offset, net.CIDRMask(pool.Bits(), int(size)*8), pool.Masked().Addr().AsSlice(), op)
}
