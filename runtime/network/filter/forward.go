package filter

import (
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/naming"
)

// forwardTable is the table for published ports.
const forwardTable = "vzcluster-ports"

// forwardRules returns the table for the published ports of one IP version. pools holds the addresses of containers.
func forwardRules(all []runtime.Forward, pools []runtime.AddressRange, v6 bool) table {
	if len(all) == 0 {
		return table{}
	}
	accept := verdict(expr.VerdictAccept)
	v := versionOf(all[0].To.Addr())
	in := natChain("prerouting", nftables.ChainHookPrerouting, *nftables.ChainPriorityNATDest)
	own := natChain("output", nftables.ChainHookOutput, *nftables.ChainPriorityNATDest)
	back := natChain("postrouting", nftables.ChainHookPostrouting, *nftables.ChainPriorityNATSource)
	for _, f := range all {
		if !v6 { // the relay listens on one address of 127.0.0.0/8
			relay := netip.AddrPortFrom(v.loopback.Addr().Next(), f.Port)
			own.add(v.toLoopback(), service(f.Proto, f.Port), v.translate(expr.NATTypeDestNAT, relay))
		}
		if f.Link.IsValid() {
			back.add(keepsAddress(f, pools), accept)
		}
	}
	in.add(v.toLoopback(), accept)
	back.add(v.toLoopback(), accept)
	back.add(goesTo([]byte(naming.OverlayPrefix)), accept) // sourceRules decides
	for _, f := range all {
		in.add(toThisHost(), service(f.Proto, f.Port), v.translate(expr.NATTypeDestNAT, f.To))
		back.add(wasDNATed(), service(f.Proto, f.To.Port()), []expr.Any{&expr.Masq{}})
	}
	own.rules = append(own.rules, in.rules...)
	t := table{chains: []chain{in, own, back}}
	if !v6 { // no ICMP redirects: a client on the container's link must keep sending to this host
		const redirect = 5
		quiet := chain{name: "redirects", hook: nftables.ChainHookOutput}
		quiet.add(protocol(unix.IPPROTO_ICMP), transport(0, []byte{redirect}), verdict(expr.VerdictDrop))
		t.chains = append(t.chains, quiet)
	}
	return t
}

// keepsAddress matches the packets of a forward that need no source NAT. Those of containers always do, because the
// receiver would drop the address of another project.
func keepsAddress(f runtime.Forward, pools []runtime.AddressRange) []expr.Any {
	v := versionOf(f.To.Addr())
	match := join(header(v.destination, f.To.Addr().AsSlice()), service(f.Proto, f.To.Port()),
		inPool(f.Link, true, expr.CmpOpNeq))
	for _, r := range pools {
		if r.First.Is4() == f.To.Addr().Is4() {
			match = join(match, v.inRange(v.source, r, expr.CmpOpNeq))
		}
	}
	return match
}

func toThisHost() []expr.Any {
	return []expr.Any{
		&expr.Fib{Register: 1, FlagDADDR: true, ResultADDRTYPE: true},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binaryutil.NativeEndian.PutUint32(unix.RTN_LOCAL)},
	}
}

// service matches a protocol and destination port.
func service(proto byte, port uint16) []expr.Any {
	return join(protocol(proto), transport(2, binaryutil.BigEndian.PutUint16(port)))
}

// wasDNATed matches connections whose destination was translated.
func wasDNATed() []expr.Any {
	const destinationNAT = 1 << 5 // IPS_DST_NAT
	return []expr.Any{
		&expr.Ct{Key: expr.CtKeySTATUS, Register: 1},
		&expr.Bitwise{
			SourceRegister: 1, DestRegister: 1, Len: 4, Mask: binaryutil.NativeEndian.PutUint32(destinationNAT),
			Xor: make([]byte, 4),
		},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: make([]byte, 4)},
	}
}
