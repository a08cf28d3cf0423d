package filter

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

// Offsets of the fields that rules match, in bytes from the start of the named header.
const (
	etherSource   = 6
	etherType     = 12
	arpSenderMAC  = 8
	arpSenderAddr = 14
	ip4Source     = 12
	ip6Source     = 8
	ndTarget      = 8
)

// guardTable returns the bridge table of the anti-spoofing guard. A map dispatches the frames of each port to that
// port's chain, which drops them unless their source is the container's MAC and one of its addresses.
func guardTable() *nftables.Table {
	return &nftables.Table{Family: nftables.TableFamilyBridge, Name: naming.Table}
}

// Names of the port maps for the frames that containers send, and for those that they receive.
const guardMap, filterMap = "ports", "firewalls"

// addDispatcher adds a port map and a base chain that looks up each frame's interface in it.
func (t *table) addDispatcher(ports string, base chain, key expr.MetaKey) {
	t.sets[ports] = set{key: nftables.TypeIFName}
	base.add(jumpByPort(key, ports)) // iifname vmap @ports
	t.chains = append(t.chains, base)
}

// isAbsent reports whether an nftables object does not exist. It compares text because the library does not wrap its
// errors.
func isAbsent(err error) bool {
	return err != nil && strings.Contains(err.Error(), syscall.ENOENT.Error())
}

// guardRules passes frames to next if their source is the container's MAC and one of its addresses, including the IPv6
// link-local address of that MAC. A container cannot claim another address or advertise itself as a router, nor
// as a DHCP server, unless the NIC allows that.
func guardRules(mac net.HardwareAddr, nic runtime.NIC, next []expr.Any) [][]expr.Any {
	if nic.Unfiltered {
		return [][]expr.Any{next}
	}
	accept := verdict(expr.VerdictAccept)
	rules := [][]expr.Any{join(link(etherSource, mac, expr.CmpOpNeq), dropFor(runtime.DropMAC))}
	if !nic.ServesDHCP {
		rules = append(rules, join(protocol(unix.IPPROTO_UDP), jump(dhcpChain)))
	}
	var own []netip.Prefix
	for _, p := range nic.Addresses {
		own = append(own, single(p.Addr()))
	}
	if runtime.HasIPv6(nic.Addresses) || runtime.HasIPv6(nic.Sources) {
		own = append(own, single(naming.LinkLocal(mac)))
	}
	sources4, sources6 := byVersion(slices.Concat(own, nic.Sources))
	claims4, claims6 := byVersion(slices.Concat(own, nic.Claims))
	for _, p := range sources4 {
		rules = append(rules, join(frameType(unix.ETH_P_IP), inPrefix(networkHeader, ip4Source, p), next))
	}
	arp := join(frameType(unix.ETH_P_ARP), header(arpSenderMAC, mac))
	for _, p := range append(claims4, single(netip.IPv4Unspecified())) { // an ARP probe claims no address
		rules = append(rules, join(arp, inPrefix(networkHeader, arpSenderAddr, p), accept))
	}
	if len(sources6) > 0 {
		_, own6 := byVersion(own)
		rules = append(rules, guardRules6(own6, sources6, claims6, next)...)
	}
	return append(rules, join(frameType(unix.ETH_P_ARP), payload(networkHeader, arpSenderMAC, mac, expr.CmpOpNeq),
		dropFor(runtime.DropMAC)), goTo(unmatchedChain))
}

// ownSegment matches a TCP segment from the container's MAC and one of its addresses. guardRules passes each of those.
func ownSegment(mac net.HardwareAddr, address netip.Prefix) []expr.Any {
	// meta l4proto tcp ip saddr ADDRESS ether saddr MAC
	source := header(versionOf(address.Addr()).source, address.Addr().AsSlice())
	return join(protocol(unix.IPPROTO_TCP), source, link(etherSource, mac, expr.CmpOpEq))
}

// ICMPv6 types that change the routes or neighbour tables of others.
const (
	routerAdvertisement    = 134
	neighbourSolicitation  = 135
	neighbourAdvertisement = 136
	redirect6              = 137
)

// icmp6 matches an ICMPv6 message of a type.
func icmp6(message byte) []expr.Any {
	return join(frameType(unix.ETH_P_IPV6), protocol(unix.IPPROTO_ICMPV6), transport(0, []byte{message}))
}

func guardRules6(own, sources, claims []netip.Prefix, next []expr.Any) [][]expr.Any {
	const routerSolicitation = 133
	v6 := frameType(unix.ETH_P_IPV6)
	rules := [][]expr.Any{
		join(v6, jump(headersChain)),
		join(icmp6(routerAdvertisement), dropFor(runtime.DropRouter)),
		join(icmp6(redirect6), dropFor(runtime.DropRouter)),
	}
	for _, p := range claims {
		target := inPrefix(expr.PayloadBaseTransportHeader, ndTarget, p)
		// An advertisement comes from its target, or from an address that the cluster has given the NIC.
		senders := own
		if !slices.Contains(own, p) {
			senders = append(slices.Clone(own), p)
		}
		for _, from := range senders {
			rules = append(rules, join(icmp6(neighbourAdvertisement), target, inPrefix(networkHeader, ip6Source, from),
				next))
		}
	}
	rules = append(rules, join(icmp6(neighbourAdvertisement), dropFor(runtime.DropClaim)))
	for _, p := range append(slices.Clone(claims), single(netip.IPv6Unspecified())) { // as in duplicate detection
		rules = append(rules, join(v6, inPrefix(networkHeader, ip6Source, p), next))
	}
	if len(sources) > len(claims) { // the receiver of a solicitation learns a MAC address for its source
		rules = append(rules, join(icmp6(neighbourSolicitation), dropFor(runtime.DropClaim)),
			join(icmp6(routerSolicitation), dropFor(runtime.DropClaim)))
	}
	for _, p := range sources {
		if !slices.Contains(claims, p) {
			rules = append(rules, join(v6, inPrefix(networkHeader, ip6Source, p), next))
		}
	}
	return rules
}

func single(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }

func byVersion(all []netip.Prefix) (v4, v6 []netip.Prefix) {
	for _, p := range all {
		if p.Addr().Is4() {
			v4 = append(v4, p)
		} else {
			v6 = append(v6, p)
		}
	}
	return v4, v6
}

const networkHeader = expr.PayloadBaseNetworkHeader

// inPrefix matches if the address at an offset from a header is in a prefix.
func inPrefix(base expr.PayloadBase, offset uint32, p netip.Prefix) []expr.Any {
	a := p.Masked().Addr()
	if p.IsSingleIP() {
		return payload(base, offset, a.AsSlice(), expr.CmpOpEq)
	}
	return masked(base, offset, net.CIDRMask(p.Bits(), a.BitLen()), a.AsSlice(), expr.CmpOpEq)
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

// dispatch makes a port map send the frames of a port, and those of its stand-in, to a chain.
func (t *table) dispatch(ports, port, chain string) {
	to := &expr.Verdict{Kind: expr.VerdictJump, Chain: chain}
	for _, link := range []string{port, naming.StandIn(port)} {
		t.addElements(ports, nftables.SetElement{Key: naming.Padded(link), VerdictData: to})
	}
}
