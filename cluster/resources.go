package cluster

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// BitRate is a network bandwidth in bits per second.
type BitRate int64

// Resources is an amount of capacity that containers reserve and hosts offer. CPU is in millicores, memory and disk in
// bytes.
type Resources struct {
	MilliCPU   int64   `json:"milli_cpu"`
	RAM        int64   `json:"ram"`
	Disk       int64   `json:"disk"`
	Network    BitRate `json:"network,omitempty"`
	Containers int64   `json:"containers,omitempty"` // count
	Guaranteed int64   `json:"guaranteed,omitempty"` // bytes of memory that are never overcommitted
	// Cores is a host's physical CPU, or one container's CPU limit, in millicores and without overcommit. Containers
	// share cores, so Add and Sub leave it unchanged. A host with 0 is not checked.
	Cores int64 `json:"-"`
	// UsedRAM and UsedDisk are the measured counterparts of RAM and Disk. Only the scheduler sets them, because
	// measurements are not replicated.
	UsedRAM, UsedDisk int64 `json:"-"`
	// Pools is the disk space in the other storage pools. Disk and UsedDisk are about LocalStorage.
	Pools PoolSpace `json:"-"`
}

// Add returns r + o.
func (r Resources) Add(o Resources) Resources {
	return Resources{
		r.MilliCPU + o.MilliCPU, r.RAM + o.RAM, r.Disk + o.Disk,
		r.Network + o.Network, r.Containers + o.Containers, r.Guaranteed + o.Guaranteed, r.Cores,
		r.UsedRAM + o.UsedRAM, r.UsedDisk + o.UsedDisk, r.Pools.Plus(o.Pools, 1),
	}
}

// Sub returns r - o; parts may become negative.
func (r Resources) Sub(o Resources) Resources {
	return Resources{
		r.MilliCPU - o.MilliCPU, r.RAM - o.RAM, r.Disk - o.Disk,
		r.Network - o.Network, r.Containers - o.Containers, r.Guaranteed - o.Guaranteed, r.Cores,
		r.UsedRAM - o.UsedRAM, r.UsedDisk - o.UsedDisk, r.Pools.Plus(o.Pools, -1),
	}
}

// Fits reports whether need fits in the free capacity r.
func (r Resources) Fits(need Resources) bool {
	if need.MilliCPU > r.MilliCPU || need.RAM > r.RAM || need.Disk > r.Disk {
		return false
	}
	if need.Network > r.Network || need.Containers > r.Containers || need.Guaranteed > r.Guaranteed {
		return false
	}
	if need.UsedRAM > r.UsedRAM || need.UsedDisk > r.UsedDisk {
		return false
	}
	if need.Pools != "" && r.Pools.lacks(need.Pools) != "" {
		return false
	}
	return need.Cores <= r.Cores || r.Cores == 0
}

// Lacks describes the first resource of need that exceeds the free capacity r, or returns "".
func (r Resources) Lacks(need Resources) string {
	switch {
	case need.RAM > r.RAM:
		return fmt.Sprintf("memory: needs %s, %s free", Bytes(need.RAM), Bytes(r.RAM))
	case need.Cores > r.Cores && r.Cores != 0:
		return fmt.Sprintf("cores: needs %s, the host has %s", Cores(need.Cores), Cores(r.Cores))
	case need.MilliCPU > r.MilliCPU:
		return fmt.Sprintf("cpu: needs %s, %s free", Cores(need.MilliCPU), Cores(r.MilliCPU))
	case need.Disk > r.Disk:
		return fmt.Sprintf("disk: needs %s, %s free", Bytes(need.Disk), Bytes(r.Disk))
	case need.Network > r.Network:
		return fmt.Sprintf("network: needs %s, %s free", need.Network, max(r.Network, 0))
	case need.Containers > r.Containers:
		return fmt.Sprintf("containers: the limit allows %d more", max(r.Containers, 0))
	case need.Guaranteed > r.Guaranteed:
		return fmt.Sprintf("guaranteed memory: needs %s, %s free", Bytes(need.Guaranteed), Bytes(r.Guaranteed))
	case need.UsedRAM > r.UsedRAM && r.UsedRAM <= 0:
		return "too much memory is in use"
	case need.UsedRAM > r.UsedRAM:
		return fmt.Sprintf("memory in use: needs %s, %s free", Bytes(need.UsedRAM), Bytes(r.UsedRAM))
	case need.UsedDisk > r.UsedDisk:
		return fmt.Sprintf("disk space in use: needs %s, %s free", Bytes(need.UsedDisk), Bytes(r.UsedDisk))
	}
	if pool := r.Pools.lacks(need.Pools); pool != "" {
		return fmt.Sprintf("storage pool %s: needs %s, %s free", pool, Bytes(need.Pools.In(pool)),
			Bytes(max(r.Pools.In(pool), 0)))
	}
	return ""
}

// WithDisk returns r with the reservation for one more disk, in a storage pool that is given in its stored form. In a
// storage pool other than LocalStorage, a disk takes at least one byte, so that it fits only on hosts that have it.
func (r Resources) WithDisk(pool string, bytes int64) Resources {
	if pool == "" {
		r.Disk += bytes
	} else if bytes > 0 || r.Pools.In(pool) == 0 {
		r.Pools = r.Pools.Plus(SpaceIn(pool, max(bytes, 1)), 1)
	}
	return r
}

// AllDisk returns the bytes of disk space in all storage pools together.
func (r Resources) AllDisk() int64 { return r.Disk + r.Pools.Total() }

// String formats the rate in powers of 1000.
func (b BitRate) String() string {
	units := []string{"bit/s", "kbit/s", "Mbit/s", "Gbit/s"}
	f := float64(b)
	i := 0
	for max(f, -f) >= 1000 && i < len(units)-1 {
		f /= 1000
		i++
	}
	return fmt.Sprintf("%.4g %s", f, units[i])
}

// ParseBytes parses a size such as 512M, 1.5G, 4GB or 4GiB. K, M, G and T are powers of 1024, and case does not matter.
// A number without a unit is in bytes.
func ParseBytes(s string) (int64, error) { return ParseBytesIn(s, 1) }

// ParseBytesIn is like ParseBytes, but a number without a unit is in multiples of unit bytes.
func ParseBytesIn(s string, unit int64) (int64, error) {
	text := strings.ToUpper(strings.TrimSpace(s))
	suffix := strings.TrimLeft(text, "0123456789.")
	f, err := strconv.ParseFloat(strings.TrimSuffix(text, suffix), 64)
	valid := suffix == ""
	for i, prefix := range []string{"", "K", "M", "G", "T"} {
		spellings := []string{prefix + "B"}
		if prefix != "" {
			spellings = append(spellings, prefix, prefix+"I", prefix+"IB")
		}
		if slices.Contains(spellings, suffix) {
			unit = 1 << (10 * i)
			valid = true
		}
	}
	if err != nil || !valid {
		return 0, fmt.Errorf("%q is not a size; use a value such as 512M or 2G", s)
	}
	f *= float64(unit)
	if f >= math.MaxInt64 {
		return 0, fmt.Errorf("size %s is too large", s)
	}
	return int64(f), nil
}

// Bytes formats a size in powers of 1024 (K, M, G, T).
func Bytes(n int64) string {
	sign := ""
	if n < 0 {
		sign = "-"
		n = -n
	}
	units := []string{"", "K", "M", "G", "T", "P"}
	f := float64(n)
	i := 0
	for f >= 1024 && i < len(units)-1 {
		f /= 1024
		i++
	}
	if f == float64(int64(f)) {
		return fmt.Sprintf("%s%d%s", sign, int64(f), units[i])
	}
	return fmt.Sprintf("%s%.1f%s", sign, f, units[i])
}

// Cores formats millicores as cores, without rounding.
func Cores(milli int64) string { return strconv.FormatFloat(float64(milli)/1000, 'f', -1, 64) }

// Positive returns r with negative values set to zero.
func (r Resources) Positive() Resources {
	return Resources{
		max(r.MilliCPU, 0), max(r.RAM, 0), max(r.Disk, 0), max(r.Network, 0), max(r.Containers, 0),
		max(r.Guaranteed, 0), r.Cores, max(r.UsedRAM, 0), max(r.UsedDisk, 0), r.Pools.positive(),
	}
}

func (r Resources) Negative() bool { return min(r.MilliCPU, r.RAM, r.Disk, int64(r.Network)) < 0 }
