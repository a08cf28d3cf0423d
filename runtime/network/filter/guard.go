package filter

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/naming"
)

// Offsets of the fields that rules match, in bytes from the start of the named header.
const (
	etherSource   = 6
	etherType     = 12
	arpSenderMAC  = 8
	arpSenderAddr = 14
	ip4Source     = 12
	ip6Source     = 8
)

// guardTable returns the bridge table of the anti-spoofing guard. A map dispatches the frames of each port to that
// port's chain, which drops them unless their source is the container's MAC and one of its addresses.

func guardTable() *nftables.Table {
	return &nftables.Table{Family: nftables.TableFamilyBridge, Name: naming.Table}
}

// portMap returns a map from port names to verdicts in the guard table.
func portMap(name string) *nftables.Set {
	return &nftables.Set{
		Table: guardTable(), Name: name, IsMap: true, KeyType: nftables.TypeIFName, DataType: nftables.TypeVerdict,
	}
}

// Names of the port maps of the guard and of the firewalls.
const guardMap, filterMap = "ports", "firewalls"

// addDispatcher adds a port map and a base chain that looks up each frame's interface in it.
func addDispatcher(
	c *nftables.Conn, ports, chain string, hook *nftables.ChainHook, priority nftables.ChainPriority, key expr.MetaKey,
) error {
	t := guardTable()
	if err := c.AddSet(portMap(ports), nil); err != nil {
		return err
	}
	ch := c.AddChain(&nftables.Chain{
		Name: chain, Table: t, Type: nftables.ChainTypeFilter, Hooknum: hook, Priority: &priority,
	})
	c.FlushChain(ch)
	c.AddRule(&nftables.Rule{Table: t, Chain: ch, Exprs: []expr.Any{
		&expr.Meta{Key: key, Register: 1},
		&expr.Lookup{SourceRegister: 1, DestRegister: 0, IsDestRegSet: true, SetName: ports},
	}})
	return nil
}

// hasTable reports whether a table exists. It is missing after another program has flushed the ruleset.
func hasTable(family nftables.TableFamily, name string) (bool, error) {
	c, err := nftables.New()
	if err != nil {
		return false, err
	}
	tables, err := c.ListTablesOfFamily(family)
	if err != nil {
		return false, fmt.Errorf("cannot list the nftables tables: %w", err)
	}
	return slices.ContainsFunc(tables, func(t *nftables.Table) bool { return t.Name == name }), nil
}

func setupGuard() error {
	c, err := nftables.New()
	if err != nil {
		return err
	}
	c.AddTable(guardTable())
	addSharedChains(c)
	if err := addDispatcher(c, guardMap, "prerouting", nftables.ChainHookPrerouting, -300,
		expr.MetaKeyIIFNAME); err != nil {
		return err
	}
	return c.Flush()
}

// isAbsent reports whether an nftables object does not exist. It compares text because the library does not wrap its
// errors.
func isAbsent(err error) bool {
	return err != nil && strings.Contains(err.Error(), syscall.ENOENT.Error())
}

// addGuard restricts a port to its own MAC and addresses as source.
func addGuard(c *nftables.Conn, port string, mac net.HardwareAddr, nic runtime.NIC) error {
	fill(c, port, guardRules(mac, nic, goTo(port+filterDirections()[1].suffix)))
	return dispatch(c, guardMap, port, port)
}

// guardRules passes frames to next if their source is the container's MAC and one of its addresses, including the IPv6
// link-local address of that MAC. A container cannot claim another address or advertise itself as a router, nor
// as a DHCP server unless the NIC allows that.
func guardRules(mac net.HardwareAddr, nic runtime.NIC, next []expr.Any) [][]expr.Any {
	accept, drop := verdict(expr.VerdictAccept), verdict(expr.VerdictDrop)
	rules := [][]expr.Any{join(link(etherSource, mac, expr.CmpOpNeq), drop)}
	if !nic.ServesDHCP {
		rules = append(rules, join(protocol(unix.IPPROTO_UDP), jump(dhcpChain)))
	}
	arp := join(frameType(unix.ETH_P_ARP), header(arpSenderMAC, mac))
	var own6 [][]byte
	for _, p := range nic.Addresses {
		a := p.Addr().AsSlice()
		if p.Addr().Is4() {
			rules = append(rules, join(arp, header(arpSenderAddr, a), accept),
				join(frameType(unix.ETH_P_IP), header(ip4Source, a), next))
		} else {
			own6 = append(own6, a)
		}
	}
	if len(own6) > 0 {
		rules = append(rules, guardRules6(append(own6, linkLocal(mac)), next)...)
	}
	probe := join(arp, header(arpSenderAddr, make([]byte, 4)), accept) // an ARP probe claims no address
	return append(rules, probe, drop)
}

// ICMPv6 types that change the routes or neighbour tables of others.
const (
	routerAdvertisement    = 134
	neighbourSolicitation  = 135
	neighbourAdvertisement = 136
	redirect6              = 137
)

func guardRules6(own [][]byte, next []expr.Any) [][]expr.Any {
	accept, drop := verdict(expr.VerdictAccept), verdict(expr.VerdictDrop)
	v6 := frameType(unix.ETH_P_IPV6)
	icmpType := func(message byte) []expr.Any {
		return join(v6, protocol(unix.IPPROTO_ICMPV6), transport(0, []byte{message}))
	}
	rules := [][]expr.Any{
		join(v6, jump(headersChain)), join(icmpType(routerAdvertisement), drop), join(icmpType(redirect6), drop),
	}
	for _, a := range own {
		for _, from := range own {
			rules = append(rules, join(icmpType(neighbourAdvertisement), transport(8, a), header(ip6Source, from),
				accept))
		}
	}
	rules = append(rules, join(icmpType(neighbourAdvertisement), drop))
	for _, a := range append(own, make([]byte, 16)) { // duplicate address detection uses the unspecified address
		rules = append(rules, join(v6, header(ip6Source, a), next))
	}
	return rules
}

// linkLocal returns the link-local address that the kernel derives from a MAC.
func linkLocal(mac net.HardwareAddr) []byte {
	return []byte{0xfe, 0x80, 0, 0, 0, 0, 0, 0, mac[0] ^ 2, mac[1], mac[2], 0xff, 0xfe, mac[3], mac[4], mac[5]}
}

func protocol(p byte) []expr.Any {
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1}, &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{p}},
	}
}

// payload compares the bytes at an offset from a header with data.
func payload(base expr.PayloadBase, offset uint32, data []byte, op expr.CmpOp) []expr.Any {
	return []expr.Any{
		&expr.Payload{DestRegister: 1, Base: base, Offset: offset, Len: uint32(len(data))},
		&expr.Cmp{Op: op, Register: 1, Data: data},
	}
}

func transport(offset uint32, data []byte) []expr.Any {
	return payload(expr.PayloadBaseTransportHeader, offset, data, expr.CmpOpEq)
}

func join(parts ...[]expr.Any) []expr.Any { return slices.Concat(parts...) }

func link(offset uint32, data []byte, op expr.CmpOp) []expr.Any {
	return payload(expr.PayloadBaseLLHeader, offset, data, op)
}

func header(offset uint32, data []byte) []expr.Any {
	return payload(expr.PayloadBaseNetworkHeader, offset, data, expr.CmpOpEq)
}

func frameType(t uint16) []expr.Any {
	return link(etherType, binaryutil.BigEndian.PutUint16(t), expr.CmpOpEq)
}

// goTo continues in a chain without returning.
func goTo(chain string) []expr.Any {
	return []expr.Any{&expr.Verdict{Kind: expr.VerdictGoto, Chain: chain}}
}

func verdict(k expr.VerdictKind) []expr.Any { return []expr.Any{&expr.Verdict{Kind: k}} }

// fill creates a chain in the guard table, or replaces its rules.
func fill(c *nftables.Conn, name string, rules [][]expr.Any) {
	ch := c.AddChain(&nftables.Chain{Name: name, Table: guardTable()})
	c.FlushChain(ch)
	for _, r := range rules {
		c.AddRule(&nftables.Rule{Table: ch.Table, Chain: ch, Exprs: r})
	}
}

// dispatch makes a port map send the frames of a port to a chain.
func dispatch(c *nftables.Conn, ports, port, chain string) error {
	return c.SetAddElements(portMap(ports), []nftables.SetElement{{
		Key: naming.Padded(port), VerdictData: &expr.Verdict{Kind: expr.VerdictJump, Chain: chain},
	}})
}

// undispatch removes a port from a port map, and deletes chains.
func undispatch(c *nftables.Conn, ports, port string, chains ...string) error {
	if err := c.SetDeleteElements(portMap(ports), []nftables.SetElement{{Key: naming.Padded(port)}}); err != nil {
		return err
	}
	for _, name := range chains {
		ch := &nftables.Chain{Name: name, Table: guardTable()}
		c.FlushChain(ch)
		c.DelChain(ch)
	}
	return nil
}
