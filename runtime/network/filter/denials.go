package filter

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/nft"
)

// Each rule that denies has a counter. The log of a port is a dynamic map, so it needs no reader and outlives the
// agent. The remaining lifetime of an entry tells when it was written.

// logSet maps the flowKey of a dropped packet's sender to a ruleID.
const logSet = "log"

// The limits of the log, for each direction of a port.
const (
	logLifetime = time.Hour
	logRate     = 1 // per second
	logBurst    = 100
)

// ruleID identifies a rule whatever its position. It is odd for outgoing traffic.
func ruleID(r runtime.FirewallRule) uint32 {
	id := crc32.ChecksumIEEE(fmt.Append(nil, r.Proto, r.First, r.Last, r.Peer)) << 1
	if r.Out {
		id++
	}
	return id
}

func ruleCounter(port string, r runtime.FirewallRule) string {
	return fmt.Sprintf("%s-denied-%08x", port, ruleID(r))
}

// denyingRules returns the rules and policies of f that drop packets.
func denyingRules(f *runtime.Firewall) []runtime.FirewallRule {
	if f == nil {
		return nil
	}
	all := append(rulesOf(f, false), rulesOf(f, true)...)
	return slices.DeleteFunc(all, func(r runtime.FirewallRule) bool { return !r.Deny })
}

// denialsPart returns the counters and the log of a port's firewall.
func denialsPart(port string, f *runtime.Firewall) nft.Part {
	t := table{sets: map[string]set{}}
	for _, v := range ipVersions() {
		if f != nil {
			t.sets[v.flowSet(port, logSet)] = set{key: v.flowType(), value: nftables.TypeMark, timeout: logLifetime}
		}
	}
	part := t.part(port + countersSuffix)
	for _, r := range denyingRules(f) {
		part.Counters = append(part.Counters, ruleCounter(port, r))
	}
	return part
}

// deny counts, logs and drops a packet.
func (w way) deny(r runtime.FirewallRule) []expr.Any {
	count := &expr.Objref{Type: unix.NFT_OBJECT_COUNTER, Name: ruleCounter(w.port, r)}
	return join([]expr.Any{count}, setMark(ruleID(r)), goTo(w.chain("-denies")))
}

// denies returns the chain for a packet whose mark is the ID of the rule that denies it.
func (w way) denies() chain {
	drop := verdict(expr.VerdictDrop)
	over := &expr.Limit{
		Type: expr.LimitTypePkts, Rate: logRate, Unit: expr.LimitTimeSecond, Burst: logBurst, Over: true,
	}
	ch := chain{name: w.chain("-denies")}
	ch.add([]expr.Any{over}, drop)
	for _, l := range w.lanes() {
		ch.add(ether(l.etherType), l.loadFlow(false), []expr.Any{
			&expr.Meta{Key: expr.MetaKeyMARK, Register: 4},
			&expr.Dynset{SrcRegKey: 1, SrcRegData: 4, SetName: l.set(logSet), Operation: unix.NFT_DYNSET_OP_UPDATE},
		})
	}
	ch.add(drop)
	return ch
}

// Denials returns what the firewalls of a container's NICs have dropped.
func (r *Rules) Denials(id int, nics []runtime.NIC) (runtime.Denials, error) {
	all := runtime.Denials{Packets: map[runtime.FirewallRule]int64{}}
	for _, nic := range nics {
		if err := r.addDenials(&all, naming.Port(id, nic.Index), nic.Firewall); err != nil {
			return all, fmt.Errorf("cannot read what the firewall of container %d has dropped: %w", id, err)
		}
	}
	slices.SortFunc(all.Log, func(a, b runtime.Denial) int { return a.At.Compare(b.At) })
	return all, nil
}

func (r *Rules) addDenials(all *runtime.Denials, port string, f *runtime.Firewall) error {
	byID := map[uint32]runtime.FirewallRule{}
	for _, rule := range denyingRules(f) {
		byID[ruleID(rule)] = rule
	}
	for _, rule := range byID {
		counted, err := r.writer.Count(guardID(), ruleCounter(port, rule))
		if err != nil {
			return err
		}
		all.Packets[rule] += int64(counted.Packets)
	}
	for _, v := range ipVersions() {
		start := time.Now().Add(-logLifetime)
		entries, err := r.writer.Dump(guardID(), v.flowSet(port, logSet), math.MaxInt)
		if err != nil {
			return err
		}
		for key, e := range entries {
			if v.isFlowKey(key) && len(e.Value) == 4 {
				id := binary.NativeEndian.Uint32([]byte(e.Value))
				all.Log = append(all.Log, runtime.Denial{
					FlowEnd: parseFlowKey([]byte(key)), At: start.Add(e.Lifetime), Out: id%2 == 1, Rule: byID[id],
				})
			}
		}
	}
	return nil
}
