package filter

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/nft"
)

// Two more chains in the guard table count traffic by class and limit the outbound rate. Each dispatches frames to a
// chain per port. Inbound traffic is limited by a queue on the port, which delays packets; outbound traffic can only be
// dropped.

// direction is sent or received traffic, as seen by the container.
type direction struct {
	name     string // of chain and map
	hook     *nftables.ChainHook
	iface    expr.MetaKey
	ip4, ip6 uint32 // offsets of the peer's address
}

func directions() []direction {
	return []direction{
		{"sent", nftables.ChainHookPrerouting, expr.MetaKeyIIFNAME, 16, 24},
		{"received", nftables.ChainHookPostrouting, expr.MetaKeyOIFNAME, ip4Source, ip6Source},
	}
}

// Traffic classes. Local traffic is with Host.Near, or is not IP.
const (
	classLocal   = "local"
	classOutside = "outside"
)

func (d direction) chain(port string) string { return port + "-" + d.name }

func (d direction) counter(port, class string) string { return d.chain(port) + "-" + class }

// near returns the set of networks that count as local.
func near(t *nftables.Table, v6 bool) *nftables.Set {
	if v6 {
		return &nftables.Set{Table: t, Name: "near6", KeyType: nftables.TypeIP6Addr, Interval: true}
	}
	return &nftables.Set{Table: t, Name: "near4", KeyType: nftables.TypeIPAddr, Interval: true}
}

// addTrafficClasses adds the sets and chains that all ports share. A change of the local networks applies to every port
// immediately.
func (t *table) addTrafficClasses(local []netip.Prefix) {
	for _, v6 := range []bool{false, true} {
		set := near(guardTable(), v6)
		t.special = append(t.special, set)
		t.addElements(set.Name, intervals(local, v6)...)
	}
	for _, d := range directions() {
		t.addDispatcher(d.name, chain{name: "all-" + d.name, hook: d.hook, priority: -350}, d.iface)
	}
}

// intervals converts the prefixes of one family to an interval set. The kernel requires disjoint intervals, each ended
// by the address after it.
func intervals(all []netip.Prefix, v6 bool) []nftables.SetElement {
	all = slices.Clone(all)
	slices.SortFunc(all, func(a, b netip.Prefix) int {
		return cmp.Or(a.Masked().Addr().Compare(b.Masked().Addr()), a.Bits()-b.Bits())
	})
	var out []nftables.SetElement
	var last netip.Prefix
	for _, p := range all {
		p = p.Masked()
		covered := last.IsValid() && last.Contains(p.Addr())
		if p.Addr().Is6() != v6 || covered {
			continue
		}
		last = p
		out = append(out, nftables.SetElement{Key: p.Addr().AsSlice()})
		end := p.Addr().AsSlice()
		for i := range end {
			end[i] |= ^net.CIDRMask(p.Bits(), p.Addr().BitLen())[i]
		}
		if after, _ := netip.AddrFromSlice(end); after.Next().IsValid() {
			out = append(out, nftables.SetElement{Key: after.Next().AsSlice(), IntervalEnd: true})
		}
	}
	return out
}

// maxRate is a rate in bytes per second that exceeds any interface but does not overflow the kernel's nanosecond
// arithmetic.
const maxRate = 16 << 30

// rules count a port's traffic and limit its outbound rate.
func (d direction) rules(port string, out int64) [][]expr.Any {
	var ch chain
	if out > 0 && d.hook == nftables.ChainHookPrerouting {
		ch.add([]expr.Any{&expr.Limit{
			Type: expr.LimitTypePktBytes, Rate: uint64(min(out, maxRate)), Unit: expr.LimitTimeSecond, Over: true,
			Burst: MinBurst,
		}}, verdict(expr.VerdictDrop))
	}
	counted := func(class string) []expr.Any {
		return []expr.Any{
			&expr.Objref{Type: 1, Name: d.counter(port, class)}, &expr.Verdict{Kind: expr.VerdictReturn},
		}
	}
	remote := func(v6 bool, offset, size uint32) []expr.Any {
		return []expr.Any{
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: size},
			&expr.Lookup{SourceRegister: 1, SetName: near(guardTable(), v6).Name, Invert: true},
		}
	}
	ch.add(frameType(unix.ETH_P_IP), remote(false, d.ip4, 4), counted(classOutside))
	ch.add(frameType(unix.ETH_P_IPV6), remote(true, d.ip6, 16), counted(classOutside))
	ch.add(counted(classLocal))
	return ch.rules
}

// Forget deletes the counters of a container's ports. It uses one transaction, because the sum of some of them would
// look like new traffic.
func (r *Rules) Forget(id int) error {
	var empty []nft.Part
	for _, port := range naming.Ports(id) {
		empty = append(empty, nft.Part{Name: port + countersSuffix})
	}
	if err := r.writer.Put(guardID(), empty...); err != nil {
		return fmt.Errorf("cannot delete the traffic counters of container %d: %w", id, err)
	}
	return nil
}

// Traffic sums the counters of a container's ports.
func (r *Rules) Traffic(id int) (tr runtime.Traffic, err error) {
	for _, port := range naming.Ports(id) {
		if err := r.addTraffic(port, &tr); err != nil {
			return tr, fmt.Errorf("cannot read the traffic of %s: %w", port, err)
		}
	}
	return tr, nil
}

// addTraffic adds a port's counters to tr.
func (r *Rules) addTraffic(port string, tr *runtime.Traffic) error {
	if counted, err := r.writer.Has(guardID(), port+countersSuffix); !counted {
		return err
	}
	sent := directions()[0]
	received := directions()[1]
	for _, part := range []struct {
		from           string
		bytes, packets *int64
	}{
		{sent.counter(port, classLocal), &tr.LocalOut, &tr.LocalOutPackets},
		{sent.counter(port, classOutside), &tr.OutsideOut, &tr.OutsideOutPackets},
		{received.counter(port, classLocal), &tr.LocalIn, &tr.LocalInPackets},
		{received.counter(port, classOutside), &tr.OutsideIn, &tr.OutsideInPackets},
	} {
		counted, err := r.writer.Count(guardID(), part.from)
		if err != nil {
			return err
		}
		*part.bytes += int64(counted.Bytes)
		*part.packets += int64(counted.Packets)
	}
	return nil
}

// MinBurst fits two packets of the maximum size. For outbound traffic, the kernel also allows a burst of one second.
const MinBurst = 128 << 10

// OutLimit reads the bytes per second that a port may send. Zero means no limit.
func (r *Rules) OutLimit(port string) (rate int64, err error) {
	var rules []*nftables.Rule
	err = r.withConn(func(c *nftables.Conn) (err error) {
		rules, err = c.GetRules(guardTable(), &nftables.Chain{Name: directions()[0].chain(port)})
		return err
	})
	if err != nil && !errors.Is(err, syscall.ENOENT) {
		return 0, fmt.Errorf("cannot read the rates of %s: %w", port, err)
	}
	for _, rule := range rules {
		for _, e := range rule.Exprs {
			if l, ok := e.(*expr.Limit); ok {
				rate = int64(l.Rate)
			}
		}
	}
	return rate, nil
}
