package filter

import (
	"maps"
	"math"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// A rule can change a value only by deleting its entry, which stays in its hash bucket for seconds. The kernel rebuilds
// a map that has 16 entries in a bucket, and can refuse their key meanwhile. A UDP client that changes its host many
// times a second therefore needs a key that changes too: its flow and a random salt. The salt has the same problem less
// often, so its own key has another salt, and so on. The first salt is 0. The packet's mark holds the current one.
const (
	saltSet = "salts" // a flow and a salt, to the next salt
	turnSet = "turns" // a flow and its last salt, to the MAC of a host
)

// saltPeriods returns after how many changes each salt is replaced. They are primes, so that clients in a fixed order
// all get new salts.
func saltPeriods() []uint32 { return []uint32{2801, 401, 53, 7} }

// addTurns adds the maps, and the chains that write, delete and read the entry of a datagram.
func (s server) addTurns(t *table) {
	port := nftables.TypeInetService
	key := nftables.MustConcatSetType(s.key, s.key, nftables.TypeMark, port, port)
	t.sets[s.name(saltSet)] = set{key: key, value: nftables.TypeMark, timeout: roundTrip, size: maxClients}
	t.sets[s.name(turnSet)] = set{key: key, value: nftables.TypeEtherAddr, timeout: roundTrip, size: maxClients}

	in := serverFlow{s, true}
	change := func(name string, operation uint32, value expr.Any) []expr.Any {
		how := &expr.Dynset{SrcRegKey: 1, SrcRegData: 4, SetName: s.name(name), Operation: operation}
		return append(in.saltedKey(), value, how)
	}
	random := &expr.Numgen{Register: 4, Type: unix.NFT_NG_RANDOM, Modulus: math.MaxInt32, Offset: 1}
	host := &expr.Payload{DestRegister: 4, Base: expr.PayloadBaseLLHeader, Offset: etherSource, Len: 6}

	write := chain{name: s.name("write-turn")}
	write.add(setMark(0))
	for _, period := range saltPeriods() {
		due := []expr.Any{
			&expr.Numgen{Register: 1, Type: unix.NFT_NG_INCREMENTAL, Modulus: period},
			&expr.Cmp{Register: 1, Data: make([]byte, 4)},
		}
		write.add(due, change(saltSet, dynsetDelete, random))
		write.add(change(saltSet, unix.NFT_DYNSET_OP_UPDATE, random), in.nextSalt())
	}
	write.add(change(turnSet, dynsetDelete, host), change(turnSet, unix.NFT_DYNSET_OP_UPDATE, host))
	write.add(setMark(0))

	remove := chain{name: s.name("delete-turn")}
	remove.add(in.lastSalt(), change(turnSet, dynsetDelete, host))
	remove.add(setMark(0))

	out := serverFlow{s, false}
	read := chain{name: s.name("read-turn")}
	read.add(out.lastSalt(), out.saltedKey(), valueOf(s.name(turnSet)), storeMAC(0), setMark(0),
		goTo(s.name("sent-udp")))
	read.add(setMark(0))
	t.chains = append(t.chains, write, remove, read)
}

// saltedKey has the salt in place of the protocol, because a key has at most five fields.
func (f serverFlow) saltedKey() []expr.Any {
	key := f.key()
	for _, e := range key {
		if meta, isProtocol := e.(*expr.Meta); isProtocol {
			meta.Key = expr.MetaKeyMARK
		}
	}
	return key
}

func (f serverFlow) nextSalt() []expr.Any {
	store := &expr.Meta{Key: expr.MetaKeyMARK, SourceRegister: true, Register: 1}
	return join(f.saltedKey(), valueOf(f.server.name(saltSet)), []expr.Any{store})
}

func (f serverFlow) lastSalt() []expr.Any {
	return join(setMark(0), slices.Repeat(f.nextSalt(), len(saltPeriods())))
}

// lookupTurns returns the MACs that turnSet has for some flow keys.
func (s *Steering) lookupTurns(sv server, keys []string) (map[string]string, error) {
	const firstSalt = "\x00\x00\x00\x00"
	at := 2 * sv.key.Bytes // the offset of the protocol
	values := map[string]string{}
	for _, key := range keys {
		if key[at] == unix.IPPROTO_UDP {
			values[key] = firstSalt
		}
	}
	path := append(slices.Repeat([]string{saltSet}, len(saltPeriods())), turnSet)
	for _, name := range path {
		flows := map[string]string{}
		for key, salt := range values {
			flows[key[:at]+salt+key[at+4:]] = key
		}
		found, err := s.rules.writer.Lookup(bridgeSteering(), sv.name(name), slices.Collect(maps.Keys(flows)))
		if err != nil {
			return nil, err
		}
		clear(values)
		for salted, value := range found {
			values[flows[salted]] = value
		}
	}
	return values, nil
}
