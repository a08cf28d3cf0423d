package network

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// VXLAN packets are not signed, so only the source address shows whether they come from this cluster. A container
// cannot forge a host's address: the anti-spoofing guard restricts it to its own addresses, and masquerade drops VXLAN
// packets before NAT would give them the host's.

// admit makes the overlays accept packets only from hosts of the cluster. It does not affect other users of VXLAN on
// this host.
func (n *Network) admit(r runtime.Routes) error {
	n.routesMu.Lock()
	defer n.routesMu.Unlock()
	overlays := slices.Sorted(maps.Keys(r.Overlays))
	key := fmt.Sprint(overlays, r.Hosts)
	if exists, err := hasTable(nftables.TableFamilyINet, tableName); err != nil || key == n.admitted && exists == (len(overlays) > 0) {
		return err
	}
	if err := installAdmission(overlays, r.Hosts); err != nil {
		return fmt.Errorf("cannot restrict the overlays to cluster hosts: %w", err)
	}
	n.admitted = key
	return nil
}

func installAdmission(overlays []int, hosts []netip.Addr) error {
	c, err := nftables.New()
	if err != nil {
		return err
	}
	t := c.AddTable(&nftables.Table{Family: nftables.TableFamilyINet, Name: tableName})
	c.DelTable(t)
	if len(overlays) > 0 {
		t = c.AddTable(t)
		ours := &nftables.Set{Table: t, Name: "overlays", KeyType: nftables.TypeInteger}
		var numbers []nftables.SetElement
		for _, vni := range overlays {
			numbers = append(numbers, nftables.SetElement{Key: binaryutil.BigEndian.PutUint32(uint32(vni) << 8)})
		}
		if err := c.AddSet(ours, numbers); err != nil {
			return err
		}
		in := c.AddChain(&nftables.Chain{Name: "input", Table: t, Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookInput, Priority: nftables.ChainPriorityFilter})
		chain := c.AddChain(&nftables.Chain{Name: "hosts", Table: t})
		c.AddRule(&nftables.Rule{Table: t, Chain: in, Exprs: join(vxlan(), vniIn(ours), goTo(chain.Name))})
		for _, h := range hosts {
			c.AddRule(&nftables.Rule{Table: t, Chain: chain, Exprs: join(sentBy(h), verdict(expr.VerdictAccept))})
		}
		c.AddRule(&nftables.Rule{Table: t, Chain: chain, Exprs: verdict(expr.VerdictDrop)})
	}
	return c.Flush()
}

// vxlan matches VXLAN packets.
func vxlan() []expr.Any {
	return join(protocol(unix.IPPROTO_UDP), transport(2, binaryutil.BigEndian.PutUint16(vxlanPort)))
}

// vniIn matches a VXLAN packet whose VNI is in a set. The VNI is the first three bytes of the header's last word.
func vniIn(numbers *nftables.Set) []expr.Any {
	return []expr.Any{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 8 + 4, Len: 4},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: []byte{0xff, 0xff, 0xff, 0}, Xor: make([]byte, 4)},
		&expr.Lookup{SourceRegister: 1, SetName: numbers.Name, SetID: numbers.ID},
	}
}

// sentBy matches packets with source address a, in a table of the inet family.
func sentBy(a netip.Addr) []expr.Any {
	if a.Is4() {
		return join(family(unix.NFPROTO_IPV4), header(ip4Source, a.AsSlice()))
	}
	return join(family(unix.NFPROTO_IPV6), header(ip6Source, a.AsSlice()))
}

func family(f byte) []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: 1}, &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{f}}}
}
