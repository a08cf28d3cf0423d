package network

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/flows"
)

// forwardTable is the table for published ports. Every change rebuilds it.
const forwardTable = "vzcluster-ports"

// forward forwards ports of this host to containers on any host. Forwarded packets are masqueraded, unless their replies
// return through this host anyway.
func (n *Network) forward(all []runtime.Forward, pools []runtime.AddressRange) error {
	n.routesMu.Lock()
	defer n.routesMu.Unlock()
	if len(all) == 0 && !n.mayHaveForwards {
		return nil
	}
	for _, v6 := range []bool{false, true} {
		var some []runtime.Forward
		for _, f := range all {
			if f.To.Addr().Is6() == v6 {
				some = append(some, f)
			}
		}
		if len(some) == 0 && !n.mayHaveForwards {
			continue
		}
		if err := n.installForwards(some, pools, v6); err != nil {
			return fmt.Errorf("cannot forward published ports to containers: %w", err)
		}
	}
	n.relays.set(all, n.log)
	all = slices.Clone(all)
	for i := range all {
		all[i].Link = netip.Prefix{} // connections survive a change of it
	}
	gone := slices.DeleteFunc(n.forwards, func(f runtime.Forward) bool { return slices.Contains(all, f) })
	n.mayHaveForwards, n.forwards = len(all) > 0, all
	return endFlows(gone)
}

// endFlows resets the connections of removed forwards and deletes their conntrack entries, so that further packets
// match the new rules.
func endFlows(gone []runtime.Forward) error {
	if len(gone) == 0 {
		return nil
	}
	all, err := flows.List()
	all = slices.DeleteFunc(all, func(f runtime.Flow) bool {
		return !f.Translated() || !slices.Contains(gone, runtime.Forward{Proto: f.Ends[0].Proto, Port: f.Ends[0].To.Port(), To: f.Ends[1].From})
	})
	open := slices.DeleteFunc(slices.Clone(all), func(f runtime.Flow) bool { return !f.Open })
	// The answers of a destroyed container never come, and the other routes must not wait for them.
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	if err := errors.Join(err, flows.Reset(ctx, open), flows.Untrack(all)); err != nil {
		return fmt.Errorf("cannot end the connections of changed published ports: %w", err)
	}
	return nil
}

func (n *Network) installForwards(all []runtime.Forward, pools []runtime.AddressRange, v6 bool) error {
	family, bridged := nftables.TableFamilyIPv4, "/proc/sys/net/bridge/bridge-nf-call-iptables"
	if v6 {
		family, bridged = nftables.TableFamilyIPv6, "/proc/sys/net/bridge/bridge-nf-call-ip6tables"
	}
	c, err := nftables.New(nftables.WithSockOptions(largeBuffers))
	if err != nil {
		return err
	}
	t := c.AddTable(&nftables.Table{Family: family, Name: forwardTable})
	c.DelTable(t)
	if len(all) == 0 {
		return c.Flush()
	}
	if err := n.enableForwarding(v6); err != nil {
		return err
	}
	// With br_netfilter, DNAT would happen inside the bridge, which never sends a frame back out of the port that it
	// came from.
	if err := os.WriteFile(bridged, []byte("0"), 0); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot disable netfilter for bridged packets: %w", err)
	}
	t = c.AddTable(&nftables.Table{Family: family, Name: forwardTable})
	chain := func(name string, kind nftables.ChainType, hook *nftables.ChainHook, priority *nftables.ChainPriority) *nftables.Chain {
		return c.AddChain(&nftables.Chain{Name: name, Table: t, Type: kind, Hooknum: hook, Priority: priority})
	}
	in := chain("prerouting", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, nftables.ChainPriorityNATDest)
	own := chain("output", nftables.ChainTypeNAT, nftables.ChainHookOutput, nftables.ChainPriorityNATDest)
	back := chain("postrouting", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, nftables.ChainPriorityNATSource)
	v := versionOf(all[0].To.Addr())
	for _, f := range all {
		if !v6 { // the relay listens on one address of 127.0.0.0/8
			relay := runtime.Forward{To: netip.AddrPortFrom(localhost(), f.Port)}
			c.AddRule(&nftables.Rule{Table: t, Chain: own, Exprs: join(v.toLoopback(), service(f.Proto, f.Port), dnat(relay, uint32(family)))})
		}
		if f.Link.IsValid() {
			c.AddRule(&nftables.Rule{Table: t, Chain: back, Exprs: join(keepsAddress(f, pools), verdict(expr.VerdictAccept))})
		}
	}
	for _, ch := range []*nftables.Chain{in, own} {
		c.AddRule(&nftables.Rule{Table: t, Chain: ch, Exprs: join(v.toLoopback(), verdict(expr.VerdictAccept))})
	}
	intoOverlay := through(expr.MetaKeyOIFNAME, expr.CmpOpEq, []byte(overlayBridge)) // sourceRules decides
	for _, other := range [][]expr.Any{v.toLoopback(), intoOverlay} {
		c.AddRule(&nftables.Rule{Table: t, Chain: back, Exprs: join(other, verdict(expr.VerdictAccept))})
	}
	for _, f := range all {
		for _, ch := range []*nftables.Chain{in, own} {
			c.AddRule(&nftables.Rule{Table: t, Chain: ch, Exprs: join(toThisHost(), service(f.Proto, f.Port), dnat(f, uint32(family)))})
		}
		c.AddRule(&nftables.Rule{Table: t, Chain: back, Exprs: join(wasDNATed(), service(f.Proto, f.To.Port()), []expr.Any{&expr.Masq{}})})
	}
	if !v6 { // no ICMP redirects: a client on the container's link must keep sending to this host
		quiet := chain("redirects", nftables.ChainTypeFilter, nftables.ChainHookOutput, nftables.ChainPriorityFilter)
		const redirect = 5
		c.AddRule(&nftables.Rule{Table: t, Chain: quiet, Exprs: join(protocol(unix.IPPROTO_ICMP), transport(0, []byte{redirect}), verdict(expr.VerdictDrop))})
	}
	return c.Flush()
}

// keepsAddress matches the packets of a forward that need no source NAT. Those of containers always do, because the
// receiver would drop the address of another project.
func keepsAddress(f runtime.Forward, pools []runtime.AddressRange) []expr.Any {
	v := versionOf(f.To.Addr())
	match := join(header(v.destination, f.To.Addr().AsSlice()), service(f.Proto, f.To.Port()), inPool(f.Link, true, expr.CmpOpNeq))
	for _, r := range pools {
		if r.First.Is4() == f.To.Addr().Is4() {
			match = join(match, v.inRange(v.source, r, expr.CmpOpNeq))
		}
	}
	return match
}

// ipv6Conf has a directory for each interface.
const ipv6Conf = "/proc/sys/net/ipv6/conf"

// keepAcceptingRA makes the host's interfaces accept router advertisements even with IPv6 forwarding on. Otherwise,
// enabling forwarding would remove the default routes learned from them. It skips the ports of containers.
func keepAcceptingRA(conf, lan string) error {
	interfaces, err := os.ReadDir(conf)
	if errors.Is(err, fs.ErrNotExist) { // a host without IPv6
		return nil
	}
	for _, i := range interfaces {
		name := i.Name()
		if name == "all" || name == "default" || strings.HasPrefix(name, "vz") && name != lan {
			continue
		}
		is := func(key, value string) bool {
			b, err := os.ReadFile(filepath.Join(conf, name, key))
			return err == nil && strings.TrimSpace(string(b)) == value
		}
		if !is("accept_ra", "1") || name != lan && is("forwarding", "1") { // it already ignored advertisements
			continue
		}
		file := filepath.Join(conf, name, "accept_ra")
		if writeErr := os.WriteFile(file, []byte("2"), 0); writeErr != nil && !errors.Is(writeErr, fs.ErrNotExist) {
			err = errors.Join(err, fmt.Errorf("cannot set accept_ra on %s: %w", name, writeErr))
		}
	}
	return err
}

func toThisHost() []expr.Any {
	return []expr.Any{
		&expr.Fib{Register: 1, FlagDADDR: true, ResultADDRTYPE: true},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binaryutil.NativeEndian.PutUint32(unix.RTN_LOCAL)},
	}
}

// service matches a protocol and destination port.
func service(proto byte, port uint16) []expr.Any {
	return join(protocol(proto), transport(2, binaryutil.BigEndian.PutUint16(port)))
}

func dnat(f runtime.Forward, family uint32) []expr.Any {
	return []expr.Any{
		&expr.Immediate{Register: 1, Data: f.To.Addr().AsSlice()},
		&expr.Immediate{Register: 2, Data: binaryutil.BigEndian.PutUint16(f.To.Port())},
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: family, RegAddrMin: 1, RegProtoMin: 2},
	}
}

// wasDNATed matches connections whose destination was translated.
func wasDNATed() []expr.Any {
	const destinationNAT = 1 << 5 // IPS_DST_NAT
	return []expr.Any{
		&expr.Ct{Key: expr.CtKeySTATUS, Register: 1},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: binaryutil.NativeEndian.PutUint32(destinationNAT), Xor: make([]byte, 4)},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: make([]byte, 4)},
	}
}
