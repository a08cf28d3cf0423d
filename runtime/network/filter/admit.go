package filter

import (
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

// VXLAN packets are not signed, so only the source address shows whether they come from this cluster. A container
// cannot forge a host's address: the anti-spoofing guard restricts it to its own addresses, and masquerade drops VXLAN
// packets before NAT would give them the host's.

// admissionRules make these overlays accept packets only from these hosts.
func admissionRules(overlays []int, hosts []netip.Addr) table {
	if len(overlays) == 0 {
		return table{}
	}
	ours := set{key: nftables.TypeInteger, elements: map[string]string{}}
	for _, vni := range overlays {
		ours.elements[string(binaryutil.BigEndian.PutUint32(uint32(vni)<<8))] = ""
	}
	t := table{sets: map[string]set{"overlays": ours}}
	in := chain{name: "input", hook: nftables.ChainHookInput}
	known := chain{name: "hosts"}
	in.add(vxlan(), loadVNI(), lookup("overlays", false), goTo(known.name))
	for _, v := range ipVersions() {
		t.sets[hostSet+v.suffix] = v.set(hosts)
		known.add(family(v.family), v.in(v.source, hostSet), verdict(expr.VerdictAccept)) // ip saddr @hosts4 accept
	}
	known.add(verdict(expr.VerdictDrop))
	t.chains = []chain{in, known}
	return t
}

// vxlan matches VXLAN packets.
func vxlan() []expr.Any {
	return join(protocol(unix.IPPROTO_UDP), transport(2, binaryutil.BigEndian.PutUint16(naming.VXLANPort)))
}

// loadVNI loads the VNI of a VXLAN packet, which is the first three bytes of the header's last word.
func loadVNI() []expr.Any {
	return []expr.Any{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 8 + 4, Len: 4},
		&expr.Bitwise{
			SourceRegister: 1, DestRegister: 1, Len: 4, Mask: []byte{0xff, 0xff, 0xff, 0}, Xor: make([]byte, 4),
		},
	}
}

func family(f byte) []expr.Any {
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: 1}, &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{f}},
	}
}
