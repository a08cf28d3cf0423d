package network

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
)

// transitTable stops this host from routing between the networks of its neighbours. It exists only if we enabled
// forwarding, so it also records that fact. A host that already was a router is left unchanged.
const transitTable = "vzcluster-transit"

// enableForwarding makes this host forward the packets of containers. It is idempotent.
func (n *Network) enableForwarding(v6 bool) error {
	family, sysctl, switched := nftables.TableFamilyIPv4, "/proc/sys/net/ipv4/ip_forward", &n.forwardingEnabled[0]
	if v6 {
		family, sysctl, switched = nftables.TableFamilyIPv6, "/proc/sys/net/ipv6/conf/all/forwarding", &n.forwardingEnabled[1]
		if err := keepAcceptingRA(ipv6Conf, n.conf.Bridge); err != nil {
			return err
		}
	}
	was, err := os.ReadFile(sysctl)
	if errors.Is(err, fs.ErrNotExist) { // a host without IPv6
		return nil
	}
	if err != nil {
		return fmt.Errorf("cannot read whether IP forwarding is enabled: %w", err)
	}
	ours, err := hasTable(family, transitTable)
	if err != nil {
		return err
	}
	if ours {
		switched.Store(true)
	}
	if strings.TrimSpace(string(was)) != "0" && !switched.Load() {
		return nil
	}
	if ours && n.egress.Load() == nil { // keep the previous agent's rules until applyEgress calls this again
		return nil
	}
	rules, err := n.transitRules(v6)
	if err != nil {
		return err
	}
	c, err := nftables.New()
	if err != nil {
		return err
	}
	t := c.AddTable(&nftables.Table{Family: family, Name: transitTable})
	c.FlushTable(t)
	chain := c.AddChain(&nftables.Chain{Name: "forward", Table: t, Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookForward, Priority: nftables.ChainPriorityFilter})
	for _, r := range rules {
		c.AddRule(&nftables.Rule{Table: t, Chain: chain, Exprs: r})
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("cannot restrict IP forwarding to containers: %w", err)
	}
	if err := os.WriteFile(sysctl, []byte("1"), 0); err != nil {
		return fmt.Errorf("cannot enable IP forwarding: %w", err)
	}
	switched.Store(true)
	return nil
}

// transitRules accepts traffic of routed containers, published ports and NAT, and its replies. It drops other traffic
// that leaves an external or container network. Traffic from other interfaces passes: it belongs to the host's own
// guests, such as Docker containers, which can appear at any time.
func (n *Network) transitRules(v6 bool) ([][]expr.Any, error) {
	accept, drop := verdict(expr.VerdictAccept), verdict(expr.VerdictDrop)
	rules := [][]expr.Any{
		join(through(expr.MetaKeyIIFNAME, expr.CmpOpEq, ifname(routerBridge)), accept),
		join(through(expr.MetaKeyOIFNAME, expr.CmpOpEq, ifname(routerBridge)), accept),
		join(wasDNATed(), accept),
		join(established(), accept),
	}
	if egress := n.egress.Load(); egress != nil {
		for _, e := range egressOfFamily(*egress, v6) {
			rules = append(rules, join(through(expr.MetaKeyIIFNAME, expr.CmpOpEq, ifname(n.egressBridge(e))), fromContainers(e), accept))
		}
	}
	links, err := netlink.LinkList()
	if err != nil {
		return nil, fmt.Errorf("cannot list the interfaces: %w", err)
	}
	ways := [][]byte{[]byte(overlayBridge), []byte("vzv")} // all overlays and VLANs
	for _, name := range n.externalInterfaces(links) {
		ways = append(ways, ifname(name))
	}
	for _, way := range ways { // with br_netfilter, bridged frames reach this chain too
		rules = append(rules, join(through(expr.MetaKeyIIFNAME, expr.CmpOpEq, way), through(expr.MetaKeyOIFNAME, expr.CmpOpNeq, way), drop))
	}
	return rules, nil
}

// externalInterfaces returns the interfaces that lead to other machines: physical ones, bonds, VLANs, tunnels, and the
// bridges that contain one.
func (n *Network) externalInterfaces(links []netlink.Link) (names []string) {
	external := map[int]bool{}
	for _, l := range links {
		if a := l.Attrs(); slices.Contains([]string{"device", "bond", "team", "vlan", "wireguard"}, l.Type()) && a.Flags&net.FlagLoopback == 0 {
			external[a.Index], external[a.MasterIndex] = true, true
		}
	}
	for _, l := range links {
		if a := l.Attrs(); a.Name == n.conf.Bridge || external[a.Index] {
			names = append(names, a.Name)
		}
	}
	return names
}

// through compares a packet's input or output interface with a name or a name prefix.
func through(way expr.MetaKey, op expr.CmpOp, name []byte) []expr.Any {
	return []expr.Any{&expr.Meta{Key: way, Register: 1}, &expr.Cmp{Op: op, Register: 1, Data: name}}
}

// established matches packets of connections that were already accepted.
func established() []expr.Any { return hasState(expr.CtStateBitESTABLISHED | expr.CtStateBitRELATED) }

// hasState matches packets with any of some conntrack states.
func hasState(bits uint32) []expr.Any {
	return []expr.Any{
		&expr.Ct{Key: expr.CtKeySTATE, Register: 1},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: binaryutil.NativeEndian.PutUint32(bits), Xor: make([]byte, 4)},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: make([]byte, 4)},
	}
}
