package filter

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

// The guard drops a frame in the chain of its reason, which all ports share. That chain counts the frame in a set of
// port names. A port therefore has no counters until it needs them, and at most one element in each set.

// unmatchedChain finds the reason for a frame that no rule of its port has passed.
const unmatchedChain = "unmatched"

// exampleTimeout is how long the address of a dropped frame is kept. The next frame after that replaces it.
const exampleTimeout = 10 * time.Minute

func dropReasons() []runtime.DropReason {
	return []runtime.DropReason{
		runtime.DropMAC, runtime.DropSource, runtime.DropClaim, runtime.DropDHCPServer, runtime.DropRouter,
		runtime.DropProtocol,
	}
}

// dropFor counts and drops a frame.
func dropFor(reason runtime.DropReason) []expr.Any { return goTo(dropCounts(reason).Name) }

// dropCounts returns the set that counts the frames of each port. The chain of the reason has the same name.
func dropCounts(reason runtime.DropReason) *nftables.Set {
	return &nftables.Set{
		Table: guardTable(), Name: "dropped-" + string(reason), KeyType: nftables.TypeIFName, Dynamic: true,
		Size: 1 << 16,
	}
}

// example records, for each port, an address for which a frame was dropped.
type example struct {
	reason  runtime.DropReason
	version ipVersion
	match   []expr.Any
	base    expr.PayloadBase
	offset  uint32
}

func examples() []example {
	v4 := ipVersions()[0]
	v6 := ipVersions()[1]
	return []example{
		{runtime.DropSource, v6, frameType(unix.ETH_P_IPV6), networkHeader, ip6Source},
		{runtime.DropSource, v4, frameType(unix.ETH_P_IP), networkHeader, ip4Source},
		{runtime.DropClaim, v6, icmp6(neighbourAdvertisement), expr.PayloadBaseTransportHeader, ndTarget},
		{runtime.DropClaim, v4, frameType(unix.ETH_P_ARP), networkHeader, arpSenderAddr},
	}
}

func (e example) set() *nftables.Set {
	s := dropCounts(e.reason)
	s.Name += e.version.suffix
	s.IsMap = true
	s.DataType = e.version.key
	s.HasTimeout = true
	s.Timeout = exampleTimeout
	return s
}

// addDropChains adds the sets and chains of all reasons.
func (t *table) addDropChains() {
	port := []expr.Any{&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1}}
	for _, reason := range dropReasons() {
		counts := dropCounts(reason)
		t.special = append(t.special, counts)
		var ch chain
		ch.add(port, []expr.Any{&expr.Dynset{
			SrcRegKey: 1, SetName: counts.Name, Operation: unix.NFT_DYNSET_OP_ADD, Exprs: []expr.Any{&expr.Counter{}},
		}})
		for _, e := range examples() {
			if e.reason != reason {
				continue
			}
			t.special = append(t.special, e.set())
			size := e.version.key.Bytes
			ch.add(e.match, payload(e.base, e.offset, make([]byte, size), expr.CmpOpNeq), port, []expr.Any{
				&expr.Payload{DestRegister: 2, Base: e.base, Offset: e.offset, Len: size},
				&expr.Dynset{SrcRegKey: 1, SrcRegData: 2, SetName: e.set().Name, Operation: unix.NFT_DYNSET_OP_ADD},
			})
		}
		ch.add(verdict(expr.VerdictDrop)) // a rule of its own, because a full set ends the rules above
		t.addChain(counts.Name, ch.rules)
	}
	t.addChain(unmatchedChain, [][]expr.Any{
		join(frameType(unix.ETH_P_ARP), dropFor(runtime.DropClaim)),
		join(frameType(unix.ETH_P_IP), dropFor(runtime.DropSource)),
		join(frameType(unix.ETH_P_IPV6), dropFor(runtime.DropSource)),
		dropFor(runtime.DropProtocol),
	})
}

// eachPort calls do for the elements of a set of port names.
func eachPort(c *nftables.Conn, set *nftables.Set, do func(id, index int, e nftables.SetElement)) error {
	elements, err := c.GetSetElements(set)
	if err != nil && !isAbsent(err) { // it is missing if the rules were flushed
		return fmt.Errorf("cannot read the nftables set %s: %w", set.Name, err)
	}
	for _, e := range elements {
		if id, index, ok := naming.ParsePort(string(bytes.TrimRight(e.Key, "\x00"))); ok {
			do(id, index, e)
		}
	}
	return nil
}

// Drops returns what the guard has dropped, by CTID, in the order of the NICs.
func (r *Rules) Drops() (map[int][]runtime.Drop, error) {
	all := map[int][]runtime.Drop{}
	err := r.withConn(func(c *nftables.Conn) (err error) {
		for _, reason := range dropReasons() {
			err = errors.Join(err, eachPort(c, dropCounts(reason), func(id, index int, e nftables.SetElement) {
				if e.Counter != nil {
					d := runtime.Drop{Index: index, Reason: reason, Frames: int64(e.Counter.Packets)}
					all[id] = append(all[id], d)
				}
			}))
		}
		for _, ex := range examples() {
			err = errors.Join(err, eachPort(c, ex.set(), func(id, index int, e nftables.SetElement) {
				for i, d := range all[id] {
					if d.Index == index && d.Reason == ex.reason {
						all[id][i].Address, _ = netip.AddrFromSlice(e.Val)
					}
				}
			}))
		}
		return err
	})
	for _, drops := range all {
		slices.SortStableFunc(drops, func(a, b runtime.Drop) int { return a.Index - b.Index })
	}
	return all, err
}

// ForgetDrops resets the drop counters of a container.
func (r *Rules) ForgetDrops(id int) (err error) {
	for _, reason := range dropReasons() {
		err = errors.Join(err, r.forgetIn(dropCounts(reason), id))
	}
	return errors.Join(err, r.ForgetDroppedAddresses(id))
}

// ForgetDroppedAddresses removes the addresses from the drops of a container, because new rules may allow them.
func (r *Rules) ForgetDroppedAddresses(id int) (err error) {
	for _, e := range examples() {
		err = errors.Join(err, r.forgetIn(e.set(), id))
	}
	return err
}

// forgetIn removes the ports of a container from a set.
func (r *Rules) forgetIn(set *nftables.Set, id int) error {
	return r.withConn(func(c *nftables.Conn) error {
		var keys []nftables.SetElement
		err := eachPort(c, set, func(of, _ int, e nftables.SetElement) {
			if of == id {
				keys = append(keys, nftables.SetElement{Key: e.Key})
			}
		})
		if err != nil || keys == nil {
			return err
		}
		if err := errors.Join(c.SetDeleteElements(set, keys), c.Flush()); !errors.Is(err, syscall.ENOENT) {
			return err
		}
		return nil // an element has just expired
	})
}
