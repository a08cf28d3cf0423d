package filter

import (
	"fmt"
	"os"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// conntrackTable limits the entries that one container can create in this host's conntrack table. It identifies the
// container by the CTID in the source MAC, which the guard protects. One rule therefore covers all NICs and addresses
// of a container, and also the containers of other hosts. A NIC with a chosen MAC has a share of its own.
const conntrackTable = "vzcluster-conntrack"

// conntrackShare is the part of nf_conntrack_max that one container gets.
const conntrackShare = 16

// conntrackLists is the number of lists over which a container's entries are spread in turn, each with its part of the
// limit. The kernel walks a whole list for a new connection, which would take milliseconds with one list.
const conntrackLists = 64

// conntrackLimit returns the number of entries that one container may create.
func conntrackLimit() uint32 {
	total := uint32(65536) // the sysctl is missing until the module is loaded
	if b, err := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_max"); err == nil {
		var n uint32
		if _, _ = fmt.Sscan(string(b), &n); n > 0 {
			total = n
		}
	}
	return total / conntrackShare
}

// conntrackRules drop the first packet of a connection if its container already has this number of entries.
func conntrackRules(entries uint32) table {
	key := nftables.MustConcatSetType(nftables.TypeEtherAddr, nftables.TypeMark) // the CTID and the list
	counts := &nftables.Set{Name: "containers", KeyType: key, Dynamic: true, Size: 1 << 20}
	in := chain{name: "prerouting", hook: nftables.ChainHookPrerouting, priority: *nftables.ChainPriorityConntrack + 1}
	ch := chain{name: "new"}
	const confirmed, firstNIC = 1 << 3, 0x7a // IPS_CONFIRMED; a container's MAC is 02:76:(firstNIC+index):CTID
	// ct status ! confirmed meta iiftype ether goto new
	in.add(compareStatus(confirmed, expr.CmpOpEq), fromEthernet(), goTo(ch.name))
	source := &expr.Payload{DestRegister: 1, Base: expr.PayloadBaseLLHeader, Offset: etherSource, Len: 6}
	byCTID := []expr.Any{
		source,
		&expr.Range{
			Op: expr.CmpOpEq, Register: 1,
			FromData: []byte{2, 0x76, firstNIC, 0, 0, 0},
			ToData:   []byte{2, 0x76, firstNIC + runtime.MaxNICs - 1, 0xff, 0xff, 0xff},
		},
		source,
		&expr.Bitwise{
			SourceRegister: 1, DestRegister: 1, Len: 6, Mask: []byte{0, 0, 0, 0xff, 0xff, 0xff}, Xor: make([]byte, 6),
		},
	}
	limit := []expr.Any{
		&expr.Numgen{Register: unix.NFT_REG32_02, Modulus: conntrackLists, Type: unix.NFT_NG_INCREMENTAL},
		&expr.Dynset{
			SrcRegKey: 1, SetName: counts.Name, Operation: unix.NFT_DYNSET_OP_ADD,
			Exprs: []expr.Any{
				&expr.Connlimit{Count: max(1, entries/conntrackLists), Flags: expr.NFT_CONNLIMIT_F_INV},
			},
		},
		&expr.Counter{},
		&expr.Verdict{Kind: expr.VerdictDrop},
	}
	for _, loadKey := range [][]expr.Any{byCTID, append(fromChosenMAC(), source)} {
		ch.add(loadKey, limit)
	}
	chosen := set{key: nftables.TypeEtherAddr} // isolationPart has the elements
	return table{chains: []chain{in, ch}, sets: map[string]set{chosenSet: chosen}, special: []*nftables.Set{counts}}
}
