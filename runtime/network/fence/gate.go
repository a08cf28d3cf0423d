package fence

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
)

// Gate enforces the leases of addresses that move between hosts. On a guarded interface, the kernel drops the host's
// packets and ARP frames from such an address, and the packets to it, unless the address has a lease. The filters and
// leases outlive the process. The methods may be called concurrently.
type Gate struct {
	// Links returns at least the interfaces that an earlier process may have guarded.
	Links func() ([]netlink.Link, error)

	mu       sync.Mutex // never held while a filter is attached, which can be slow
	searched bool
	expiries *ebpf.Map              // claim to nanoseconds, as in slot; nil: nothing was guarded since the host booted
	programs map[direction]*program // nil until they are needed
}

// Place is an address on an interface.
type Place struct {
	Link    int // its index
	Address netip.Addr
}

const maxPlaces = 1 << 12

func gateKind() kind { return kind{"vzcluster_gate", 0x767b, 2} }

// places calls do with the content of the table.
func (g *Gate) places(do func(map[Place]int64) error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.searched {
		if err := g.search(); err != nil {
			return fmt.Errorf("failed to find the leases of floating addresses: %w", err)
		}
		g.searched = true
	}
	all := map[Place]int64{}
	if g.expiries != nil {
		var key claim
		var expiry int64
		entries := g.expiries.Iterate()
		for entries.Next(&key, &expiry) {
			all[Place{int(key.Bridge), netip.AddrFrom16(key.Address).Unmap()}] = expiry
		}
		if err := entries.Err(); err != nil {
			return err
		}
	}
	return do(all)
}

func (p Place) key() claim { return claim{uint32(p.Link), p.Address.As16()} }

// search opens the table of an earlier process.
func (g *Gate) search() error {
	links, err := g.Links()
	if err != nil {
		return err
	}
	used, err := gateKind().findMaps(links, 1)
	if used != nil {
		g.expiries = used[0]
	}
	return err
}

// Places returns what is guarded.
func (g *Gate) Places() (all []Place, err error) {
	err = g.places(func(have map[Place]int64) error {
		all = slices.Collect(maps.Keys(have))
		return nil
	})
	return all, err
}

// Compare compares places and their filters with the kernel. A new address has no lease. Keep removes other places.
func (g *Gate) Compare(wanted []Place) (all []drift.Difference, err error) {
	if len(wanted) == 0 {
		return nil, nil
	}
	have, err := g.Places()
	if err != nil {
		return nil, err
	}
	compared := map[int]bool{}
	for _, p := range wanted {
		want, failed := g.filter(p.Link)
		if failed != nil {
			err = errors.Join(err, ignoreGone(failed))
			continue
		}
		if !compared[p.Link] {
			compared[p.Link] = true
			found, failed := want.compare()
			all = append(all, found...)
			err = errors.Join(err, failed)
		}
		if !slices.Contains(have, p) {
			all = append(all, drift.Difference{
				Object: fmt.Sprintf("fence of %s on %s", p.Address, want.link.Attrs().Name), Problem: drift.Missing,
				Apply: func() error { return g.add(p) },
			})
		}
	}
	return all, err
}

// Check fails unless the kernel enforces the lease of a place now.
func (g *Gate) Check(p Place) error {
	want, err := g.filter(p.Link)
	if err != nil {
		return err
	}
	have, err := g.Places()
	if err != nil {
		return err
	}
	if !slices.Contains(have, p) {
		return fmt.Errorf("%s is not set up on %s yet", p.Address, want.link.Attrs().Name)
	}
	found, err := want.inspect()
	if found.bypassed {
		return fmt.Errorf("%s %s", found.object, found.problem)
	}
	return err
}

// add guards a place with the lease that its address has elsewhere, such as on a bridge that was deleted.
func (g *Gate) add(p Place) error {
	return g.places(func(have map[Place]int64) error {
		var expiry int64
		for other, at := range have {
			if other.Address == p.Address {
				expiry = at
			}
		}
		return g.expiries.Put(p.key(), expiry)
	})
}

// filter returns the desired filter of the interface with an index.
func (g *Gate) filter(index int) (want filter, err error) {
	link, err := netlink.LinkByIndex(index)
	if err != nil {
		return want, err
	}
	err = g.places(func(map[Place]int64) error {
		err := g.load()
		want = filter{kind: gateKind(), link: link, programs: g.programs}
		return err
	})
	return want, err
}

// load creates the table and the programs, unless they exist. It needs mu.
func (g *Gate) load() (err error) {
	if g.expiries == nil {
		g.expiries, err = ebpf.NewMap(&ebpf.MapSpec{
			Name: "vz_floating", Type: ebpf.Hash, KeySize: uint32(binary.Size(claim{})), ValueSize: 8,
			MaxEntries: maxPlaces, Flags: unix.BPF_F_NO_PREALLOC,
		})
	}
	if err != nil || g.programs != nil {
		return err
	}
	programs := map[direction]*program{}
	for _, d := range []direction{ingress, egress} {
		if programs[d], err = gateKind().load(gateProgram(g.expiries, d)); err != nil {
			return err
		}
	}
	g.programs = programs
	return nil
}

// Keep removes all other places, and the filters that are no longer needed.
func (g *Gate) Keep(wanted []Place) error {
	unused := map[int]bool{}
	err := g.places(func(have map[Place]int64) (err error) {
		for p := range have {
			if !slices.Contains(wanted, p) {
				unused[p.Link] = true
				err = errors.Join(err, g.expiries.Delete(p.key()))
			}
		}
		return err
	})
	for _, p := range wanted {
		delete(unused, p.Link)
	}
	for index := range unused {
		link := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: index}}
		_ = gateKind().detach(link) // without places it passes everything
	}
	return err
}

// Lease sets the expiry of addresses, as a value of kernel.BootTime. It fails for an address that is not guarded,
// unless the expiry is 0.
func (g *Gate) Lease(addresses []netip.Addr, expiry time.Duration) error {
	value := int64(0)
	if expiry > 0 {
		value = int64(expiry - clockOffset())
	}
	return g.places(func(have map[Place]int64) (err error) {
		for _, a := range addresses {
			found := expiry == 0
			for p, old := range have {
				found = found || p.Address == a
				if p.Address == a && old != value {
					err = errors.Join(err, g.expiries.Put(p.key(), value))
				}
			}
			if !found {
				err = errors.Join(err, fmt.Errorf("the address %s has no fence yet", a))
			}
		}
		return err
	})
}

// gateProgram checks the lease of a frame's source on the way out, and that of its destination on the way in.
func gateProgram(expiries *ebpf.Map, d direction) asm.Instructions {
	const ip4Source, ip6Source = 26, 22 // the destinations follow them
	is := func(etherType uint16, label string) asm.Instruction {
		return asm.JEq.Imm(asm.R0,
			int32(binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, etherType))), label)
	}
	at := func(label string, code asm.Instructions) asm.Instructions {
		code[0] = code[0].WithSymbol(label)
		return append(code, asm.Ja.Label("lookup"))
	}
	code := asm.Instructions{
		asm.Mov.Reg(asm.R6, asm.R1),
		asm.StoreImm(asm.RFP, addressAt, 0, asm.Word), // an IPv4-mapped address
		asm.StoreImm(asm.RFP, addressAt+4, 0, asm.Word),
		asm.StoreImm(asm.RFP, addressAt+8, 0, asm.Half),
		asm.StoreImm(asm.RFP, addressAt+10, 0xffff, asm.Half),
		asm.LoadMem(asm.R0, asm.R6, skbProtocol, asm.Word),
		is(unix.ETH_P_IP, "ip4"), is(unix.ETH_P_IPV6, "ip6"),
	}
	v4 := int32(ip4Source + 4)
	v6 := int32(ip6Source + 16)
	if d == egress {
		v4 = ip4Source
		v6 = ip6Source
		code = slices.Concat(code, asm.Instructions{is(unix.ETH_P_ARP, "arp"), asm.Ja.Label("pass")},
			at("arp", copyBytes(arpSender, addressAt+12, 4)))
	} else {
		code = append(code, asm.Ja.Label("pass"))
	}
	return slices.Concat(code, at("ip4", copyBytes(v4, addressAt+12, 4)), at("ip6", copyBytes(v6, addressAt, 16)),
		asm.Instructions{
			asm.LoadMem(asm.R0, asm.R6, skbIfindex, asm.Word).WithSymbol("lookup"),
			asm.StoreMem(asm.RFP, claimAt, asm.R0, asm.Word),
		},
		lookup(expiries, claimAt), asm.Instructions{asm.JEq.Imm(asm.R0, 0, "pass")}, compareClock())
}
