package firewall

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// hook is a hook of netfilter, as `nft` names it.
type hook string

const (
	ingress     hook = "ingress"
	prerouting  hook = "prerouting"
	input       hook = "input"
	forward     hook = "forward"
	output      hook = "output"
	postrouting hook = "postrouting"
)

// ipHooks lists the hooks of the families inet and bridge by number.
func ipHooks() []hook { return []hook{prerouting, input, forward, output, postrouting} }

// The priorities of the outer chains. Conntrack confirms an entry only after the last one.
const firstPriority, lastPriority = math.MinInt32 + 1, math.MaxInt32 - 1

// beforeLegacy begins the stage of a chain that runs just before a table of iptables-legacy. Such tables produce no
// traces, so empty chains on both sides show whether a probe has passed them.
const beforeLegacy = "before-"

func tableName(token uint32) string { return fmt.Sprintf("%s-%08x", prefix, token) }

// tables builds the chains that trace and drop the probes of one run. Each chain is named HOOK.STAGE.
type tables struct {
	conn  *nftables.Conn
	token uint32
	err   error
}

// installTables creates the tables. They exist until the returned connection is closed.
func installTables(token uint32, probes []*probe) (*nftables.Conn, error) {
	create := func(c *netlink.Conn) error { return createOwned(c, tableName(token)) }
	conn, err := nftables.New(nftables.AsLasting(), nftables.WithSockOptions(create))
	if err != nil {
		return nil, err
	}
	t := tables{conn: conn, token: token}
	t.addChains(probes)
	if t.err != nil {
		return nil, errors.Join(t.err, conn.CloseLasting())
	}
	return conn, nil
}

// createOwned creates tables that belong to a socket. The library cannot set that flag.
func createOwned(c *netlink.Conn, name string) error {
	const owner, subsystem = 2, unix.NFNL_SUBSYS_NFTABLES // NFT_TABLE_F_OWNER
	message := func(kind netlink.HeaderType, parts ...[]byte) netlink.Message {
		header := netlink.Header{Type: kind, Flags: netlink.Request}
		return netlink.Message{Header: header, Data: slices.Concat(parts...)}
	}
	edge := []byte{unix.AF_UNSPEC, 0, 0, subsystem}
	batch := []netlink.Message{message(unix.NFNL_MSG_BATCH_BEGIN, edge)}
	for _, family := range []byte{unix.NFPROTO_INET, unix.NFPROTO_BRIDGE, unix.NFPROTO_NETDEV} {
		batch = append(batch, message(subsystem<<8|unix.NFT_MSG_NEWTABLE, []byte{family, 0, 0, 0},
			nl.NewRtAttr(unix.NFTA_TABLE_NAME, nl.ZeroTerminated(name)).Serialize(),
			nl.NewRtAttr(unix.NFTA_TABLE_FLAGS, nl.BEUint32Attr(owner)).Serialize()))
	}
	batch[len(batch)-1].Header.Flags |= netlink.Acknowledge
	_, err := c.SendMessages(append(batch, message(unix.NFNL_MSG_BATCH_END, edge)))
	if err == nil {
		_, err = c.Receive()
	}
	if err != nil {
		c.Close()
	}
	return err
}

func (t *tables) addChains(probes []*probe) {
	const inet, bridge = nftables.TableFamilyINet, nftables.TableFamilyBridge
	// @th,64,32 TOKEN meta nftrace set 1
	trace := append(t.tokenAt(tokenOffset), &expr.Immediate{Register: 1, Data: []byte{1}},
		&expr.Meta{Key: expr.MetaKeyNFTRACE, SourceRegister: true, Register: 1})
	// @th,64,32 TOKEN drop
	drop := append(t.tokenAt(tokenOffset), &expr.Verdict{Kind: expr.VerdictDrop})

	legacy := legacyPriorities()
	for _, h := range ipHooks() {
		t.add(inet, h, "first", firstPriority, trace)
		for name, priority := range legacy {
			t.add(inet, h, beforeLegacy+name, priority-1)
			t.add(inet, h, "after-"+name, priority+1)
		}
	}
	t.add(inet, output, "rejections", firstPriority-1, t.dropRejections()...)
	t.add(inet, input, "last", lastPriority, drop)
	t.add(inet, postrouting, "last", lastPriority, drop)
	t.add(bridge, prerouting, "first", firstPriority, trace)
	t.add(bridge, postrouting, "last", lastPriority, drop)

	traced := map[string]bool{"": true}
	for _, p := range probes {
		if !traced[p.in] {
			t.add(nftables.TableFamilyNetdev, ingress, p.in, firstPriority, trace)
		}
		traced[p.in] = true
	}
}

// add creates a base chain. The stage of an ingress chain is its interface.
func (t *tables) add(family nftables.TableFamily, h hook, stage string, priority int32, rules ...[]expr.Any) {
	chain := &nftables.Chain{
		Table: &nftables.Table{Family: family, Name: tableName(t.token)}, Name: string(h) + "." + stage,
		Type: nftables.ChainTypeFilter, Priority: new(nftables.ChainPriority(priority)),
		Hooknum: new(nftables.ChainHook(slices.Index(ipHooks(), h))),
	}
	if h == ingress {
		chain.Hooknum = nftables.ChainHookIngress
		chain.Device = stage
	}
	t.conn.AddChain(chain)
	for _, rule := range rules {
		t.conn.AddRule(&nftables.Rule{Table: chain.Table, Chain: chain, Exprs: rule})
	}
	if err := t.conn.Flush(); err != nil && t.err == nil {
		t.err = fmt.Errorf("chain %s: %w", chain.Name, err)
	}
}

// dropRejections returns rules that drop the resets and ICMP errors with which the host answers a probe.
func (t *tables) dropRejections() [][]expr.Any {
	const icmpHeader, ip4Header, ip6Header = 8, 20, 40
	// meta l4proto PROTO @th,OFFSET,32 TOKEN MORE drop
	rule := func(proto byte, offset uint32, more ...expr.Any) []expr.Any {
		protocol := []expr.Any{
			&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1}, &expr.Cmp{Register: 1, Data: []byte{proto}},
		}
		return slices.Concat(protocol, t.tokenAt(offset), more, []expr.Any{&expr.Verdict{Kind: expr.VerdictDrop}})
	}
	return [][]expr.Any{
		rule(unix.IPPROTO_ICMP, icmpHeader+ip4Header+tokenOffset),
		rule(unix.IPPROTO_ICMPV6, icmpHeader+ip6Header+tokenOffset),
		rule(tcp, sequenceOffset, transport(flagsOffset, packet.RST)...),
		rule(tcp, tokenOffset, transport(flagsOffset, packet.RST|packet.ACK)...),
	}
}

func (t *tables) tokenAt(offset uint32) []expr.Any {
	return transport(offset, binary.BigEndian.AppendUint32(nil, t.token)...)
}

func transport(offset uint32, value ...byte) []expr.Any {
	return []expr.Any{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: uint32(len(value))},
		&expr.Cmp{Register: 1, Data: value},
	}
}

// legacyPriorities returns the priority of each table of iptables-legacy that is in use and can drop packets.
func legacyPriorities() map[string]int32 {
	all := map[string]int32{"raw": -300, "mangle": -150, "filter": 0, "security": 50}
	used := map[string]int32{}
	for _, file := range []string{"ip_tables_names", "ip6_tables_names"} {
		names, _ := os.ReadFile("/proc/thread-self/net/" + file) // missing unless the module is loaded
		for name := range strings.FieldsSeq(string(names)) {
			if priority, known := all[name]; known {
				used[name] = priority
			}
		}
	}
	return used
}
