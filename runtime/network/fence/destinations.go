package fence

import (
	"encoding/binary"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/cilium/ebpf/asm"
	"github.com/vishvananda/netlink"

	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
)

func dropKind() kind { return kind{"vzcluster_hosts", 0x767c, 3} }

// Drops makes the host drop the packets for some addresses that it receives on an interface. Unlike an nftables rule,
// the filter survives a flush of the ruleset. The zero value is ready, and may be used concurrently.
type Drops struct {
	mu        sync.Mutex
	addresses []netip.Addr // of the program that was loaded last
	program   *program
}

// Compare compares the filters of the named interfaces. One without addresses should have none. A new list replaces the
// earlier one atomically.
func (d *Drops) Compare(want map[string][]netip.Addr) (all []drift.Difference, err error) {
	links, err := find(slices.Sorted(maps.Keys(want))...)
	for _, link := range links {
		found, failed := d.compare(link, want[link.Attrs().Name])
		all = append(all, found...)
		err = errors.Join(err, failed)
	}
	return all, err
}

func (d *Drops) compare(link netlink.Link, addresses []netip.Addr) ([]drift.Difference, error) {
	if len(addresses) > 0 {
		want, err := d.load(addresses)
		if err != nil {
			return nil, err
		}
		return filter{kind: dropKind(), link: link, programs: map[direction]*program{ingress: want}}.compare()
	}
	have, err := hook{dropKind(), link, ingress}.read()
	if have.tc == 0 && have.tcx == 0 {
		return nil, ignoreGone(err)
	}
	found := finding{object: "tc filter " + dropKind().on(link), problem: drift.Unwanted}
	return found.difference(nil, func() error { return dropKind().detach(link) }), nil
}

func (d *Drops) load(addresses []netip.Addr) (_ *program, err error) {
	addresses = slices.SortedFunc(slices.Values(addresses), netip.Addr.Compare)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.program == nil || !slices.Equal(d.addresses, addresses) {
		d.addresses = addresses
		d.program, err = dropKind().load(destinationProgram(addresses))
	}
	return d.program, err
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
