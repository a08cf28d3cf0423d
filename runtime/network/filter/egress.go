package filter

import (
	"net"
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

// egressBridge returns the padded name of the bridge of the containers that use e.
func egressBridge(e runtime.Egress, lan string) []byte {
	if e.VNI == 0 {
		return naming.Padded(lan)
	}
	return naming.Padded(naming.Overlay(e.VNI))
}

// egressRules returns the NAT rules of one IP version. They also block connections into an overlay, except through
// published ports. lan is the host's bridge.
func egressRules(egress []runtime.Egress, lan string) table {
	accept := verdict(expr.VerdictAccept)
	drop := verdict(expr.VerdictDrop)
	out := natChain("postrouting", nftables.ChainHookPostrouting, *nftables.ChainPriorityNATSource)
	in := chain{name: "forward", hook: nftables.ChainHookForward}
	// ct state established,related th dport != 4789 accept; most packets need no other rule
	in.add(established(), toPorts(naming.VXLANPort, naming.VXLANPort, expr.CmpOpNeq), accept)
	for _, e := range egress { // drop VXLAN from containers: after NAT it would seem to come from this host
		bridge := egressBridge(e, lan)
		in.add(comesFrom(bridge), notTo(bridge), fromContainers(e), vxlan(), drop)
	}
	in.add(established(), accept)
	in.add(wasDNATed(), accept)
	var t table
	for _, e := range egress {
		bridge := egressBridge(e, lan)
		out.add(inPool(e.Pool, true, expr.CmpOpEq), inPool(e.Pool, false, expr.CmpOpNeq), notTo(bridge),
			[]expr.Any{&expr.Masq{}})
		if e.VNI != 0 {
			in.add(goesTo(bridge), notFrom(bridge), drop)
		}
		t.chains = []chain{out, in}
	}
	return t
}

// fromContainers matches packets whose source is in the address range of containers.
func fromContainers(e runtime.Egress) []expr.Any {
	v := versionOf(e.First)
	return v.inRange(v.source, runtime.AddressRange{First: e.First, Last: e.Last}, expr.CmpOpEq)
}

// inPool compares a packet's source, or its destination, with a pool.
func inPool(pool netip.Prefix, source bool, op expr.CmpOp) []expr.Any {
	offset := uint32(ip4Source)
	size := uint32(4)
	if pool.Addr().Is6() {
		offset = ip6Source
		size = 16
	}
	if !source {
		offset += size
	}
	return masked(expr.PayloadBaseNetworkHeader, offset, net.CIDRMask(pool.Bits(), int(size)*8),
		pool.Masked().Addr().AsSlice(), op)
}
