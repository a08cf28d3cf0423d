package random

import (
	"encoding/binary"
	"math"
	"slices"
)

// The layouts are those of 64-bit little-endian programs. A generator is found by a constant word, its anchor, and is
// confirmed by the members around that.
const (
	wordSize      = 8
	before, after = 32, 176 // the bytes around an anchor that are examined

	noProcess = math.MaxUint32
	maxPID    = 1 << 22

	openSSL, gnuTLS = "OpenSSL", "GnuTLS"
)

// window holds the bytes around an anchor. Its methods take offsets from the anchor.
type window [before + after]byte

func (w *window) word(offset int64) uint64 { return binary.NativeEndian.Uint64(w[before+offset:]) }

func (w *window) integer(offset int64) uint32 { return binary.NativeEndian.Uint32(w[before+offset:]) }

// generator is the zero value for other data.
type generator struct {
	records []int64 // the offsets of the integers that name the seeding process
	unsafe  string  // the library, if they were not found
}

func recognize(w *window, pid uint32) generator {
	if w.word(0) == openSSLAnchor {
		return recognizeOpenSSL(w, pid)
	}
	return recognizeGnuTLS(w)
}

// openSSLAnchor is max_request of struct prov_drbg_st in OpenSSL 3, and of struct rand_drbg_st in 1.1.1.
const openSSLAnchor = 1 << 16

func recognizeOpenSSL(w *window, pid uint32) (g generator) {
	const strength, maxEntropy, maxNonce, maxPersonalization, maxInput = -8, 16, 32, 40, 48
	const forkID3, forkID111 = -16, -32
	for _, limit := range [...]int64{maxEntropy, maxNonce, maxPersonalization, maxInput} {
		if w.word(limit) != math.MaxInt32 {
			return g
		}
	}
	if !slices.Contains([]uint32{128, 192, 256}, w.integer(strength)) {
		return g
	}

	g.unsafe = openSSL
	for _, offset := range [...]int64{forkID3, forkID111} {
		seeder := w.integer(offset)
		if seeder == pid {
			return generator{records: []int64{offset}}
		}
		isOfAncestor := 0 < seeder && seeder <= maxPID
		if isOfAncestor || seeder == noProcess { // it takes a new seed anyway
			g.unsafe = ""
		}
	}
	return g
}

// The two words with which a state of ChaCha begins: "expand 32-byte k".
const gnuTLSAnchor, chachaSecond = 0x3320646e61707865, 0x6b20657479622d32

// recognizeGnuTLS looks for struct generators_ctx_st in lib/nettle/rnd.c. It has two generators, and each consists of a
// state of ChaCha, a counter, the ID of the last fork, and the time of its seed.
func recognizeGnuTLS(w *window) (g generator) {
	const forkID, seeded, size = 72, 80, 88
	const year2017, year2100 = 1_483_228_800, 4_102_444_800
	for _, start := range [...]int64{0, size} {
		isChaCha := w.word(start) == gnuTLSAnchor && w.word(start+wordSize) == chachaSecond
		isTime := year2017 < w.word(start+seeded) && w.word(start+seeded) < year2100
		fork := w.integer(start + forkID)
		isFork := fork <= maxPID || fork == noProcess
		if !isChaCha || !isTime || !isFork {
			return generator{}
		}
		if fork != noProcess {
			g.records = append(g.records, start+forkID)
		}
	}
	return g
}
