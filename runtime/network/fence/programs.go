package fence

import (
	"encoding/binary"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// The programs are assembled here so that the build needs no BPF compiler.

// Places on a program's stack.
const (
	slotAt    = -4  // the number of a slot
	claimAt   = -24 // a claim
	addressAt = claimAt + 4
	byteAt    = -32
)

// Offsets in struct __sk_buff, and in a frame.
const (
	skbProtocol, skbIfindex = 16, 40

	arpSender                        = 28
	ip6Protocol, icmp6Type, ndTarget = 20, 54, 62
)

// checkExpiry ends a program. It drops the frame if the lease in the slot at slotAt has expired. The label "pass"
// leaves the frame to the next filter.
func checkExpiry(slots *ebpf.Map) asm.Instructions {
	return slices.Concat(lookup(slots, slotAt), asm.Instructions{asm.JEq.Imm(asm.R0, 0, "drop")}, compareClock())
}

// compareClock is the end of checkExpiry, for the expiry that R0 points to.
func compareClock() asm.Instructions {
	return asm.Instructions{
		asm.LoadMem(asm.R6, asm.R0, 0, asm.DWord),
		asm.FnKtimeGetBootNs.Call(),
		asm.JSLT.Reg(asm.R0, asm.R6, "pass"),
		asm.Mov.Imm(asm.R0, int32(netlink.TC_ACT_SHOT)).WithSymbol("drop"),
		asm.Return(),
		asm.Mov.Imm(asm.R0, int32(netlink.TC_ACT_UNSPEC)).WithSymbol("pass"),
		asm.Return(),
	}
}

// lookup leaves in R0 a pointer to the value whose key is on the stack, or 0.
func lookup(m *ebpf.Map, key int32) asm.Instructions {
	return asm.Instructions{
		asm.LoadMapPtr(asm.R1, m.FD()), asm.Mov.Reg(asm.R2, asm.RFP), asm.Add.Imm(asm.R2, key),
		asm.FnMapLookupElem.Call(),
	}
}

// portProgram drops all frames once the lease of a container has expired. It passes them after the slot was released,
// because a version that knows no tcx leaves the program attached.
func portProgram(slots, claims *ebpf.Map, slot uint32, id int) asm.Instructions {
	const idInSlot = 8
	return slices.Concat(
		asm.Instructions{
			asm.LoadMapPtr(asm.R1, claims.FD()), // only so that each filter keeps the whole table alive
			asm.StoreImm(asm.RFP, slotAt, int64(slot), asm.Word),
		},
		lookup(slots, slotAt),
		asm.Instructions{
			asm.JEq.Imm(asm.R0, 0, "drop"),
			asm.LoadMem(asm.R1, asm.R0, idInSlot, asm.DWord),
			asm.LoadImm(asm.R2, int64(id), asm.DWord),
			asm.JNE.Reg(asm.R1, asm.R2, "pass"),
		},
		compareClock(),
	)
}

// bridgeProgram drops the host's ARP frames and neighbour advertisements for claimed addresses whose lease has expired.
func bridgeProgram(slots, claims *ebpf.Map) asm.Instructions {
	const advertisement = 136
	return slices.Concat(
		asm.Instructions{
			asm.Mov.Reg(asm.R6, asm.R1),
			asm.LoadMem(asm.R0, asm.R6, skbProtocol, asm.Word),
			asm.JEq.Imm(asm.R0, int32(binary.NativeEndian.Uint16([]byte{0x08, 0x06})), "arp"),
			asm.JNE.Imm(asm.R0, int32(binary.NativeEndian.Uint16([]byte{0x86, 0xdd})), "pass"),
		},
		requireByte(ip6Protocol, unix.IPPROTO_ICMPV6), requireByte(icmp6Type, advertisement),
		copyBytes(ndTarget, addressAt, 16),
		asm.Instructions{
			asm.Ja.Label("claim"),
			asm.StoreImm(asm.RFP, addressAt, 0, asm.Word).WithSymbol("arp"), // an IPv4-mapped address
			asm.StoreImm(asm.RFP, addressAt+4, 0, asm.Word),
			asm.StoreImm(asm.RFP, addressAt+8, 0, asm.Half),
			asm.StoreImm(asm.RFP, addressAt+10, 0xffff, asm.Half),
		},
		copyBytes(arpSender, addressAt+12, 4),
		asm.Instructions{
			asm.LoadMem(asm.R0, asm.R6, skbIfindex, asm.Word).WithSymbol("claim"),
			asm.StoreMem(asm.RFP, claimAt, asm.R0, asm.Word),
		},
		lookup(claims, claimAt),
		asm.Instructions{
			asm.JEq.Imm(asm.R0, 0, "pass"),
			asm.LoadMem(asm.R0, asm.R0, 0, asm.Word),
			asm.StoreMem(asm.RFP, slotAt, asm.R0, asm.Word),
		},
		checkExpiry(slots),
	)
}

// copyBytes copies from the frame in R6 to the stack. A frame that is too short passes.
func copyBytes(from, to, length int32) asm.Instructions {
	return asm.Instructions{
		asm.Mov.Reg(asm.R1, asm.R6), asm.Mov.Imm(asm.R2, from), asm.Mov.Reg(asm.R3, asm.RFP), asm.Add.Imm(asm.R3, to),
		asm.Mov.Imm(asm.R4, length), asm.FnSkbLoadBytes.Call(), asm.JNE.Imm(asm.R0, 0, "pass"),
	}
}

// requireByte lets the frame pass unless it has the value at the offset.
func requireByte(offset, value int32) asm.Instructions {
	return append(copyBytes(offset, byteAt, 1), asm.LoadMem(asm.R0, asm.RFP, byteAt, asm.Byte),
		asm.JNE.Imm(asm.R0, value, "pass"))
}
