package fence

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/cilium/ebpf/asm"
	"github.com/vishvananda/netlink"
)

func destinationFilter() filterID { return filterID{"vzcluster_hosts", 0x767c, 3} }

// DropTo makes the host drop the packets for these addresses that it receives on an interface. Unlike an nftables rule,
// the filter survives a flush of the ruleset. It replaces the earlier list atomically, and outlives the process.
func DropTo(link netlink.Link, addresses []netip.Addr) error {
	id := destinationFilter()
	if len(addresses) > 0 {
		return id.attach(link, destinationProgram(addresses), ingress)
	}
	program, err := id.attached(link, ingress)
	if program == 0 {
		return err
	}
	return netlink.FilterDel(id.filter(link, ingress, -1))
}

// destinationProgram drops the IP packets whose destination is one of the addresses.
func destinationProgram(addresses []netip.Addr) asm.Instructions {
	const ip4Destination, ip6Destination, at = 30, 38, -16
	code := slices.Concat(
		asm.Instructions{
			asm.Mov.Reg(asm.R6, asm.R1),
			asm.LoadMem(asm.R0, asm.R6, skbProtocol, asm.Word),
			asm.JEq.Imm(asm.R0, int32(binary.NativeEndian.Uint16([]byte{0x08, 0x00})), "ip4"),
			asm.JNE.Imm(asm.R0, int32(binary.NativeEndian.Uint16([]byte{0x86, 0xdd})), "pass"),
		},
		copyBytes(ip6Destination, at, 16),
		asm.Instructions{
			asm.Ja.Label("compare"),
			asm.StoreImm(asm.RFP, at, 0, asm.Word).WithSymbol("ip4"), // an IPv4-mapped address
			asm.StoreImm(asm.RFP, at+4, 0, asm.Word),
			asm.StoreImm(asm.RFP, at+8, 0, asm.Half),
			asm.StoreImm(asm.RFP, at+10, 0xffff, asm.Half),
		},
		copyBytes(ip4Destination, at+12, 4),
		asm.Instructions{
			asm.LoadMem(asm.R2, asm.RFP, at, asm.DWord).WithSymbol("compare"),
			asm.LoadMem(asm.R3, asm.RFP, at+8, asm.DWord),
		},
	)
	for _, a := range addresses { // R4 becomes zero if both halves are equal
		b := a.As16()
		code = append(code,
			asm.LoadImm(asm.R4, int64(binary.NativeEndian.Uint64(b[:8])), asm.DWord), asm.Xor.Reg(asm.R4, asm.R2),
			asm.LoadImm(asm.R5, int64(binary.NativeEndian.Uint64(b[8:])), asm.DWord), asm.Xor.Reg(asm.R5, asm.R3),
			asm.Or.Reg(asm.R4, asm.R5), asm.JEq.Imm(asm.R4, 0, "drop"))
	}
	return append(code,
		asm.Mov.Imm(asm.R0, int32(netlink.TC_ACT_UNSPEC)).WithSymbol("pass"), asm.Return(),
		asm.Mov.Imm(asm.R0, int32(netlink.TC_ACT_SHOT)).WithSymbol("drop"), asm.Return())
}
