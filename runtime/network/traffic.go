package network

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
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

// Traffic classes. Local traffic is with the networks in Config.Near, or is not IP.
const (
	classLocal   = "local"
	classOutside = "outside"
)

func (d direction) chain(port string) string { return port + "-" + d.name }

func (d direction) counter(port, class string) *nftables.CounterObj {
	return &nftables.CounterObj{Table: guardTable(), Name: d.chain(port) + "-" + class}
}

// near returns the set of networks that count as local.
func near(t *nftables.Table, v6 bool) *nftables.Set {
	if v6 {
		return &nftables.Set{Table: t, Name: "near6", KeyType: nftables.TypeIP6Addr, Interval: true}
	}
	return &nftables.Set{Table: t, Name: "near4", KeyType: nftables.TypeIPAddr, Interval: true}
}

// setupTraffic creates the sets and chains that all ports share. A change of the local networks applies to every port
// immediately.
func setupTraffic(local []netip.Prefix) error {
	c, err := nftables.New()
	if err != nil {
		return err
	}
	t := c.AddTable(guardTable())
	for _, v6 := range []bool{false, true} {
		set := near(t, v6)
		if err := c.AddSet(set, nil); err != nil {
			return err
		}
		c.FlushSet(set)
		if err := c.SetAddElements(set, intervals(local, v6)); err != nil {
			return err
		}
	}
	for _, d := range directions() {
		if err := addDispatcher(c, d.name, "all-"+d.name, d.hook, -350, d.iface); err != nil {
			return err
		}
	}
	return c.Flush()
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
		if p = p.Masked(); p.Addr().Is6() != v6 || last.IsValid() && last.Contains(p.Addr()) {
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

// addCounters starts or continues counting a port's traffic and limits its outbound rate.
func addCounters(c *nftables.Conn, port string, out int64) error {
	for _, d := range directions() {
		for _, class := range []string{classLocal, classOutside} {
			c.AddObj(d.counter(port, class))
		}
		if err := d.rules(c, port, out); err != nil {
			return fmt.Errorf("cannot count the traffic of %s: %w", port, err)
		}
	}
	return nil
}

// maxRate is a rate in bytes per second that exceeds any interface but does not overflow the kernel's nanosecond
// arithmetic.
const maxRate = 16 << 30

// rules rebuilds a port's chain.
func (d direction) rules(c *nftables.Conn, port string, out int64) error {
	t := guardTable()
	ch := c.AddChain(&nftables.Chain{Name: d.chain(port), Table: t})
	c.FlushChain(ch)
	rule := func(e ...[]expr.Any) { c.AddRule(&nftables.Rule{Table: t, Chain: ch, Exprs: join(e...)}) }
	if out > 0 && d.hook == nftables.ChainHookPrerouting {
		rule([]expr.Any{&expr.Limit{Type: expr.LimitTypePktBytes, Rate: uint64(min(out, maxRate)), Unit: expr.LimitTimeSecond, Over: true, Burst: minBurst}}, verdict(expr.VerdictDrop))
	}
	counted := func(class string) []expr.Any {
		return []expr.Any{&expr.Objref{Type: 1, Name: d.counter(port, class).Name}, &expr.Verdict{Kind: expr.VerdictReturn}}
	}
	remote := func(v6 bool, offset, size uint32) []expr.Any {
		return []expr.Any{
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: size},
			&expr.Lookup{SourceRegister: 1, SetName: near(t, v6).Name, Invert: true},
		}
	}
	rule(frameType(unix.ETH_P_IP), remote(false, d.ip4, 4), counted(classOutside))
	rule(frameType(unix.ETH_P_IPV6), remote(true, d.ip6, 16), counted(classOutside))
	rule(counted(classLocal))
	return c.SetAddElements(portMap(d.name), []nftables.SetElement{{
		Key: ifname(port), VerdictData: &expr.Verdict{Kind: expr.VerdictJump, Chain: d.chain(port)},
	}})
}

// removeCounting stops counting a port's traffic but keeps the counters.
func removeCounting(c *nftables.Conn, port string) error {
	t := guardTable()
	for _, d := range directions() {
		ch := &nftables.Chain{Name: d.chain(port), Table: t}
		if err := c.SetDeleteElements(portMap(d.name), []nftables.SetElement{{Key: ifname(port)}}); err != nil {
			return err
		}
		c.FlushChain(ch)
		c.DelChain(ch)
	}
	return nil
}

// Forget implements runtime.Network.
func (n *Network) Forget(id int) error {
	return n.forPorts(id, func(c *nftables.Conn, port string) error {
		if exists, err := traffic(c, port, new(runtime.Traffic)); err != nil || !exists {
			return err
		}
		for _, d := range directions() {
			for _, class := range []string{classLocal, classOutside} {
				c.DeleteObject(d.counter(port, class))
			}
		}
		if err := c.Flush(); err != nil && !errors.Is(err, syscall.ENOENT) {
			return fmt.Errorf("cannot delete the traffic counters of %s: %w", port, err)
		}
		return nil
	})
}

// Traffic implements runtime.Network.
func (n *Network) Traffic(id int) (tr runtime.Traffic, err error) {
	err = n.forPorts(id, func(c *nftables.Conn, port string) error {
		_, err := traffic(c, port, &tr)
		return err
	})
	return tr, err
}

// traffic adds a port's counters to tr and reports whether they exist.
func traffic(c *nftables.Conn, port string, tr *runtime.Traffic) (exists bool, err error) {
	sent, received := directions()[0], directions()[1]
	for _, part := range []struct {
		from           *nftables.CounterObj
		bytes, packets *int64
	}{
		{sent.counter(port, classLocal), &tr.LocalOut, &tr.LocalOutPackets},
		{sent.counter(port, classOutside), &tr.OutsideOut, &tr.OutsideOutPackets},
		{received.counter(port, classLocal), &tr.LocalIn, &tr.LocalInPackets},
		{received.counter(port, classOutside), &tr.OutsideIn, &tr.OutsideInPackets},
	} {
		o, err := c.GetObject(part.from)
		if isAbsent(err) {
			return false, nil // all counters are created together
		}
		if err != nil {
			return false, fmt.Errorf("cannot read the traffic of %s: %w", port, err)
		}
		if counted, ok := o.(*nftables.CounterObj); ok {
			*part.bytes += int64(counted.Bytes)
			*part.packets += int64(counted.Packets)
		}
	}
	return true, nil
}

// Shape implements runtime.Network. The same rates apply to each NIC of a container separately.
func (n *Network) Shape(id int, r runtime.Rates) (old runtime.Rates, err error) {
	for i, name := range ports(id) {
		port, err := find(name)
		if err != nil {
			return old, err
		}
		if port == nil {
			continue
		}
		was, err := n.shape(port, r)
		if i == 0 {
			old = was
		}
		if err != nil {
			return old, err
		}
	}
	return old, nil
}

func (n *Network) shape(port netlink.Link, r runtime.Rates) (old runtime.Rates, err error) {
	name := port.Attrs().Name
	if old, err = currentRates(port); err != nil || old == r {
		return old, err
	}
	if err := limitIn(port, r.In); err != nil {
		return old, fmt.Errorf("cannot limit the inbound rate of %s: %w", name, err)
	}
	c, err := nftables.New()
	if err != nil {
		return old, err
	}
	if err := directions()[0].rules(c, name, r.Out); err != nil {
		return old, err
	}
	if err := c.Flush(); err != nil {
		return old, errors.Join(fmt.Errorf("cannot limit the outbound rate of %s: %w", name, err), limitIn(port, old.In))
	}
	return old, nil
}

// currentRates reads the rate limits of a port.
func currentRates(port netlink.Link) (r runtime.Rates, err error) {
	name := port.Attrs().Name
	queues, err := netlink.QdiscList(port)
	if err != nil {
		return r, fmt.Errorf("cannot read the rates of %s: %w", name, err)
	}
	for _, q := range queues {
		if tbf, ok := q.(*netlink.Tbf); ok {
			r.In = int64(tbf.Rate)
		}
	}
	c, err := nftables.New()
	if err != nil {
		return r, err
	}
	rules, err := c.GetRules(guardTable(), &nftables.Chain{Name: directions()[0].chain(name)})
	if err != nil && !errors.Is(err, syscall.ENOENT) {
		return r, fmt.Errorf("cannot read the rates of %s: %w", name, err)
	}
	for _, rule := range rules {
		for _, e := range rule.Exprs {
			if l, ok := e.(*expr.Limit); ok {
				r.Out = int64(l.Rate)
			}
		}
	}
	return r, nil
}

// minBurst fits two packets of the maximum size. For outbound traffic, the kernel also allows a burst of one second.
const minBurst = 128 << 10

// burst returns the inbound burst size for a rate.
func burst(rate int64) int64 { return min(max(rate/4, minBurst), 1<<20) }

// limitIn limits the rate at which a container receives on a port. Zero means no limit.
func limitIn(port netlink.Link, rate int64) error {
	attrs := netlink.QdiscAttrs{LinkIndex: port.Attrs().Index, Handle: netlink.MakeHandle(1, 0), Parent: netlink.HANDLE_ROOT}
	if rate == 0 {
		err := netlink.QdiscDel(&netlink.Tbf{QdiscAttrs: attrs})
		if errors.Is(err, unix.ENOENT) || err != nil && strings.Contains(err.Error(), "invalid argument") { // there was no limit
			return nil
		}
		return err
	}
	size := burst(rate)
	return netlink.QdiscReplace(&netlink.Tbf{
		QdiscAttrs: attrs, Rate: uint64(rate), Limit: uint32(min(size+rate/4, 64<<20)), Buffer: netlink.Xmittime(uint64(rate), uint32(size)),
	})
}
