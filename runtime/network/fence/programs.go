package fence

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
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

// portProgram drops all frames once the lease in a slot has expired.
func portProgram(slots *ebpf.Map, slot uint32) asm.Instructions {
	return append(asm.Instructions{asm.StoreImm(asm.RFP, slotAt, int64(slot), asm.Word)}, checkExpiry(slots)...)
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

// filterID identifies one kind of our filters on an interface.
type filterID struct {
	name     string
	handle   uint32
	priority uint16
}

func fenceFilter() filterID { return filterID{"vzcluster_fence", 0x767a, 1} }

// The directions of a filter, as seen from the host.
const ingress, egress uint32 = netlink.HANDLE_MIN_INGRESS, netlink.HANDLE_MIN_EGRESS

func (id filterID) filter(link netlink.Link, direction uint32, program int) *netlink.BpfFilter {
	return &netlink.BpfFilter{
		FilterAttrs: netlink.FilterAttrs{
			LinkIndex: link.Attrs().Index, Parent: direction, Handle: id.handle, Priority: id.priority,
			Protocol: unix.ETH_P_ALL,
		},
		Fd: program, Name: id.name, DirectAction: true,
	}
}

func clsact(link netlink.Link) netlink.Qdisc {
	return &netlink.Clsact{QdiscAttrs: netlink.QdiscAttrs{
		LinkIndex: link.Attrs().Index, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_CLSACT,
	}}
}

// attach makes code the filter of an interface. It replaces an earlier one atomically. The filter outlives the process.
func (id filterID) attach(link netlink.Link, code asm.Instructions, directions ...uint32) error {
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Name: id.name, Type: ebpf.SchedCLS, Instructions: code})
	if err != nil {
		return fmt.Errorf("failed to load the fence: %w", err)
	}
	defer program.Close()
	if err = netlink.QdiscAdd(clsact(link)); errors.Is(err, fs.ErrExist) {
		err = netlink.QdiscReplace(clsact(link)) // keeps a clsact with its filters, and fails for an ingress qdisc
	}
	for _, d := range directions {
		if err == nil {
			err = netlink.FilterReplace(id.filter(link, d, program.FD()))
		}
	}
	if err != nil {
		return fmt.Errorf("failed to attach the fence to %s (the kernel needs sch_ingress and cls_bpf, and the "+
			"interface must have no qdisc named ingress): %w", link.Attrs().Name, err)
	}
	return nil
}

// attached returns the ID of the program of our filter, or 0.
func (id filterID) attached(link netlink.Link, direction uint32) (ebpf.ProgramID, error) {
	filters, err := netlink.FilterList(link, direction)
	for _, f := range filters {
		if f, ok := f.(*netlink.BpfFilter); ok && f.Handle == id.handle && f.Name == id.name {
			return ebpf.ProgramID(f.Id), nil
		}
	}
	return 0, err
}

// detach removes the filters of a port. It is idempotent.
func detach(port netlink.Link) error {
	id, err := fenceFilter().attached(port, ingress)
	if id != 0 {
		err = netlink.QdiscDel(clsact(port))
	}
	return ignoreGone(err)
}

// ignoreGone ignores that a port has disappeared, which happens whenever its container exits.
func ignoreGone(err error) error {
	if errors.Is(err, unix.ENODEV) {
		return nil
	}
	return err
}

// mapsOf opens the maps of a program, in the order of their use. It fails unless there are count of them.
func mapsOf(id ebpf.ProgramID, count int) (all []*ebpf.Map, err error) {
	program, err := ebpf.NewProgramFromID(id)
	if err != nil {
		return nil, err
	}
	defer program.Close()
	info, err := program.Info()
	if err != nil {
		return nil, err
	}
	ids, _ := info.MapIDs()
	if len(ids) != count {
		return nil, fmt.Errorf("BPF program %d has %d maps instead of %d", id, len(ids), count)
	}
	for _, id := range ids {
		m, err := ebpf.NewMapFromID(id)
		if err != nil {
			for _, opened := range all {
				err = errors.Join(err, opened.Close())
			}
			return nil, err
		}
		all = append(all, m)
	}
	return all, nil
}
