package cluster

import (
	"encoding/binary"
	"iter"
)

// PoolSpace holds an amount of bytes for each storage pool other than LocalStorage. It is a string, so that Resources
// stays a value that can be copied and compared, and costs nothing without storage pools. The string has one entry for
// each amount other than zero, sorted by name: 8 bytes for the amount, 4 for the length of the name, and the name.
type PoolSpace string

const poolHeader = 12

// SpaceIn returns an amount of bytes in one storage pool.
func SpaceIn(pool string, bytes int64) PoolSpace { return PoolSpace(appendSpace(nil, pool, bytes)) }

func appendSpace(b []byte, pool string, bytes int64) []byte {
	if bytes == 0 {
		return b
	}
	b = binary.BigEndian.AppendUint64(b, uint64(bytes))
	b = binary.BigEndian.AppendUint32(b, uint32(len(pool)))
	return append(b, pool...)
}

// first splits off the first entry of p, which must not be empty.
func (p PoolSpace) first() (pool string, bytes int64, rest PoolSpace) {
	header := []byte(p[:poolHeader])
	end := poolHeader + int(binary.BigEndian.Uint32(header[8:]))
	return string(p[poolHeader:end]), int64(binary.BigEndian.Uint64(header)), p[end:]
}

// All yields the storage pools and their amounts, sorted by name.
func (p PoolSpace) All() iter.Seq2[string, int64] {
	return func(yield func(string, int64) bool) {
		for p := p; p != ""; {
			pool, bytes, rest := p.first()
			if !yield(pool, bytes) {
				return
			}
			p = rest
		}
	}
}

// In returns the amount in one storage pool.
func (p PoolSpace) In(pool string) int64 {
	for name, bytes := range p.All() {
		if name == pool {
			return bytes
		}
	}
	return 0
}

// Total returns the sum over all storage pools.
func (p PoolSpace) Total() (total int64) {
	for _, bytes := range p.All() {
		total += bytes
	}
	return total
}

// Plus returns p + factor * o.
func (p PoolSpace) Plus(o PoolSpace, factor int64) PoolSpace {
	if o == "" {
		return p
	}
	return p.merge(o, factor)
}

func (p PoolSpace) merge(o PoolSpace, factor int64) PoolSpace {
	sum := make([]byte, 0, 128)
	for pool, bytes := range o.All() {
		bytes *= factor
		for p != "" {
			own, amount, rest := p.first()
			if own > pool {
				break
			}
			if own == pool {
				bytes += amount
			} else {
				sum = appendSpace(sum, own, amount)
			}
			p = rest
		}
		sum = appendSpace(sum, pool, bytes)
	}
	return PoolSpace(append(sum, p...))
}

func (p PoolSpace) positive() PoolSpace {
	var kept []byte
	for pool, bytes := range p.All() {
		kept = appendSpace(kept, pool, max(bytes, 0))
	}
	return PoolSpace(kept)
}

// lacks returns the first storage pool in which need exceeds the free space p, or "".
func (p PoolSpace) lacks(need PoolSpace) string {
	for pool, bytes := range need.All() {
		if bytes > p.In(pool) {
			return pool
		}
	}
	return ""
}
