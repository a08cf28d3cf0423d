package filter

import (
	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

// transitTable stops this host from routing between the networks of its neighbours. It exists only if we enabled
// forwarding, so it also records that fact. A host that already was a router is left unchanged.
const transitTable = "vzcluster-transit"

// transitRules accept traffic of routed containers, published ports and NAT, and its replies. They drop other traffic
// that leaves an external interface or a container network. Traffic from other interfaces passes: it belongs to the
// host's own guests, such as Docker containers, which can appear at any time. lan is the host's bridge.
func transitRules(egress []runtime.Egress, lan string, external []string) table {
	accept := verdict(expr.VerdictAccept)
	router := naming.Padded(naming.Router)
	ch := chain{name: "forward", hook: nftables.ChainHookForward}
	for _, match := range [][]expr.Any{established(), wasDNATed(), comesFrom(router), goesTo(router)} {
		ch.add(match, accept)
	}
	for _, e := range egress {
		ch.add(comesFrom(egressBridge(e, lan)), fromContainers(e), accept)
	}
	ways := [][]byte{[]byte(naming.OverlayPrefix), []byte(naming.VLANPrefix)} // all overlays and VLANs
	for _, name := range external {
		ways = append(ways, naming.Padded(name))
	}
	for _, way := range ways { // with br_netfilter, bridged frames reach this chain too
		ch.add(comesFrom(way), notTo(way), verdict(expr.VerdictDrop))
	}
	return table{chains: []chain{ch}}
}

// through compares a packet's input or output interface with a name or a name prefix.
func through(way expr.MetaKey, op expr.CmpOp, name []byte) []expr.Any {
	return []expr.Any{&expr.Meta{Key: way, Register: 1}, &expr.Cmp{Op: op, Register: 1, Data: name}}
}

func comesFrom(name []byte) []expr.Any { return through(expr.MetaKeyIIFNAME, expr.CmpOpEq, name) }
func notFrom(name []byte) []expr.Any   { return through(expr.MetaKeyIIFNAME, expr.CmpOpNeq, name) }
func goesTo(name []byte) []expr.Any    { return through(expr.MetaKeyOIFNAME, expr.CmpOpEq, name) }
func notTo(name []byte) []expr.Any     { return through(expr.MetaKeyOIFNAME, expr.CmpOpNeq, name) }

// fromEthernet matches the packets that have arrived with MAC addresses.
func fromEthernet() []expr.Any {
	return through(expr.MetaKeyIIFTYPE, expr.CmpOpEq, binaryutil.NativeEndian.PutUint16(unix.ARPHRD_ETHER))
}

// established matches packets of connections that were already accepted.
func established() []expr.Any { return hasState(expr.CtStateBitESTABLISHED | expr.CtStateBitRELATED) }

// hasState matches packets with any of some conntrack states.
func hasState(bits uint32) []expr.Any {
	return []expr.Any{
		&expr.Ct{Key: expr.CtKeySTATE, Register: 1},
		&expr.Bitwise{
			SourceRegister: 1, DestRegister: 1, Len: 4, Mask: binaryutil.NativeEndian.PutUint32(bits),
			Xor: make([]byte, 4),
		},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: make([]byte, 4)},
	}
}
