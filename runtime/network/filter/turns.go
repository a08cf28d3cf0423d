package filter

import (
	"maps"
	"math"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// A rule can change a value only by deleting its entry, which stays in its hash bucket for seconds. The kernel can
// refuse a key that has 16 such entries. That happens to a UDP client that changes its host many times a second. Its
// entry then goes to turnSet, whose key has a salt. When the kernel refuses that key too, the flow gets a new salt.
//
// A rule has no variables, so the packet's mark holds the salt. In the comments, SALTED is the key with the mark.
const (
	saltSet = "salt"  // a flow, to its current salt
	turnSet = "turns" // a flow and a salt, to the MAC of a host
)

// addTurns adds the maps, and the chains that write, delete and read the entry of a datagram.
func (s server) addTurns(t *table) {
	port := nftables.TypeInetService
	salted := nftables.MustConcatSetType(s.key, s.key, nftables.TypeMark, port, port)
	t.sets[s.name(saltSet)] = set{key: s.flowType(), value: nftables.TypeMark, timeout: roundTrip, size: maxClients}
	t.sets[s.name(turnSet)] = set{key: salted, value: nftables.TypeEtherAddr, timeout: roundTrip, size: maxClients}

	in := serverFlow{s, true}
	random := []expr.Any{&expr.Numgen{Register: 1, Type: unix.NFT_NG_RANDOM, Modulus: math.MaxInt32}}
	write := chain{name: s.name("write-turn")}
	// meta mark set FLOW map @salt update @salt { FLOW } delete @turns { SALTED } update @turns { SALTED : MAC }
	write.add(in.loadSalt(), in.keep(saltSet, roundTrip), in.forget(turnSet), in.keep(turnSet, roundTrip), setMark(0),
		verdict(expr.VerdictReturn))
	// meta mark set numgen random delete @salt { FLOW } update @salt { FLOW : mark } update @turns { SALTED : MAC }
	write.add(random, storeMark(), in.forget(saltSet), in.keep(saltSet, roundTrip), in.keep(turnSet, roundTrip))
	write.add(setMark(0))

	remove := chain{name: s.name("delete-turn")}
	// meta mark set FLOW map @salt delete @turns { SALTED } meta mark set 0
	remove.add(in.loadSalt(), in.forget(turnSet), setMark(0))

	out := serverFlow{s, false}
	read := chain{name: s.name("read-turn")}
	// meta mark set FLOW map @salt ether daddr set SALTED map @turns meta mark set 0 goto sent-udp
	read.add(out.loadSalt(), out.readdress(turnSet), setMark(0), goTo(s.name("sent-udp")))
	read.add(setMark(0))
	t.chains = append(t.chains, write, remove, read)
}

// loadSalt copies the salt of the flow to the mark. It does not match if the flow has none.
func (f serverFlow) loadSalt() []expr.Any {
	return join(f.key(), valueOf(f.server.name(saltSet)), storeMark())
}

// lookupTurns returns the MACs that turnSet has for some flow keys.
func (s *Steering) lookupTurns(sv server, keys []string) (map[string]string, error) {
	salts, err := s.rules.writer.Lookup(bridgeSteering(), sv.name(saltSet), keys)
	if err != nil {
		return nil, err
	}
	at := 2 * sv.key.Bytes // the offset of the protocol, which the salt replaces
	flows := map[string]string{}
	for key, salt := range salts {
		flows[key[:at]+salt+key[at+4:]] = key
	}
	found, err := s.rules.writer.Lookup(bridgeSteering(), sv.name(turnSet), slices.Collect(maps.Keys(flows)))
	macs := map[string]string{}
	for salted, mac := range found {
		macs[flows[salted]] = mac
	}
	return macs, err
}
