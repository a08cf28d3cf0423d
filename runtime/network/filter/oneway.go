package filter

import (
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// answersChain decides about the frames that go against the direction of a one-way link.
const answersChain = "answers"

// answerRules pass address resolution, and the frames that can only answer a TCP connection or a ping. They keep no
// state, so a migration, a sleep or a failover of either end has nothing to carry over. An answer in UDP would need it.
func answerRules() [][]expr.Any {
	accept := verdict(expr.VerdictAccept)
	drop := verdict(expr.VerdictDrop)
	v6 := ipVersions()[1]
	rules := [][]expr.Any{
		join(ether(unix.ETH_P_IP), laterFragment(), drop), // its data must not be read as a header
		join(ether(unix.ETH_P_IPV6), laterFragment6(), drop),
		join(anyTCPFlag(packet.ACK|packet.RST), accept),
		join(ether(unix.ETH_P_ARP), accept),
		join(v6.icmpTypes(neighbourSolicitation, neighbourAdvertisement), accept),
	}
	for _, v := range ipVersions() {
		_, reply := v.echoTypes()
		rules = append(rules, join(v.icmpTypes(reply, reply), accept))
	}
	return append(rules, drop)
}

// limitToAnswers ends the chain of a group with rules that leave the frames to some members, or else those from them,
// to answersChain.
func (t *table) limitToAnswers(ch *chain, members []runtime.Member, toThem bool) error {
	if len(members) == 0 {
		return nil
	}
	name := "oneway-" + ch.name + "-" // no name of a group can make this the set of another one
	mac := loadMAC(etherSource)
	if toThem {
		mac = loadMAC(0)
	}
	ch.add(mac, lookup(name+"mac", false), goTo(answersChain))
	for _, v := range ipVersions() {
		ch.add(ether(v.etherType), v.in(way{out: toThem}.peer(v), name), goTo(answersChain))
	}
	return t.addMembers(name, members)
}
