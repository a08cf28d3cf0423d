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

// The first chain of a port in each direction counts its traffic by class, and limits the outbound rate. Inbound
// traffic is limited by a queue on the port, which delays packets; outbound traffic can only be dropped.

// direction is sent or received traffic, as seen by the container.
type direction struct {
	name string
	peer func(ipVersion) uint32 // the offset of the peer's address
}

func outbound() direction {
	return direction{"sent", func(v ipVersion) uint32 { return v.destination }}
}

func inbound() direction { return direction{"received", func(v ipVersion) uint32 { return v.source }} }

// Traffic classes. Local traffic is with Host.Near, or is not IP.
const (
	classLocal   = "local"
	classOutside = "outside"
)

func (d direction) chain(port string) string { return port + "-" + d.name }

func (d direction) counter(port, class string) string { return d.chain(port) + "-" + class }

// nearSet holds the networks that count as local, with the suffixes 4 and 6.
const nearSet = "near"

// addLocalNetworks adds nearSet. All ports share it, so a change applies to each of them immediately.
func (t *table) addLocalNetworks(local []netip.Prefix) {
	for _, v := range ipVersions() {
		set := &nftables.Set{Table: guardTable(), Name: nearSet + v.suffix, KeyType: v.key, Interval: true}
		t.special = append(t.special, set)
		t.addElements(set.Name, intervals(local, v.family == unix.NFPROTO_IPV6)...)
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

// rateLimit drops what exceeds a rate in bytes per second. Zero means no limit.
func rateLimit(rate int64) [][]expr.Any {
	if rate <= 0 {
		return nil
	}
	limit := &expr.Limit{
		Type: expr.LimitTypePktBytes, Rate: uint64(min(rate, maxRate)), Unit: expr.LimitTimeSecond, Over: true,
		Burst: MinBurst,
	}
	return [][]expr.Any{join([]expr.Any{limit}, verdict(expr.VerdictDrop))}
}

// count counts every frame, and ends with the verdict next.
func (d direction) count(port string, next []expr.Any) (rules [][]expr.Any) {
	for _, v := range ipVersions() {
		rules = append(rules, d.countIP(port, v, nil, next)...)
	}
	return append(rules, join(d.countAs(port, classLocal), next))
}

// countIP counts the packets of one IP version that match, and ends with the verdict next for those.
func (d direction) countIP(port string, v ipVersion, match, next []expr.Any) [][]expr.Any {
	match = join(frameType(v.etherType), match)
	return [][]expr.Any{
		// ip daddr @near4 counter name PORT-sent-local NEXT
		join(match, v.in(d.peer(v), nearSet), d.countAs(port, classLocal), next),
		// ether type ip counter name PORT-sent-outside NEXT
		join(match, d.countAs(port, classOutside), next),
	}
}

func (d direction) countAs(port, class string) []expr.Any {
	return []expr.Any{&expr.Objref{Type: unix.NFT_OBJECT_COUNTER, Name: d.counter(port, class)}}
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
	sent := outbound()
	received := inbound()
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
		rules, err = c.GetRules(guardTable(), &nftables.Chain{Name: outbound().chain(port)})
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
