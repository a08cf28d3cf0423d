package config

import (
	"net/netip"
)

// UpperHalf returns the first address of the upper half of p. The lower half is left for hosts and other machines.
func UpperHalf(p netip.Prefix) netip.Addr {
	raw := p.Addr().AsSlice()
	if bit := p.Bits(); bit < len(raw)*8 {
		raw[bit/8] |= 0x80 >> (bit % 8)
	}
	a, _ := netip.AddrFromSlice(raw)
	return a
}

// LastAddress returns the last address of a prefix that a container can have.
func LastAddress(p netip.Prefix) netip.Addr {
	raw := p.Addr().AsSlice()
	for bit := p.Bits(); bit < len(raw)*8; bit++ {
		raw[bit/8] |= 0x80 >> (bit % 8)
	}
	a, _ := netip.AddrFromSlice(raw)
	if p.Bits() < a.BitLen()-1 {
		a = a.Prev() // the broadcast address
	}
	return a
}
