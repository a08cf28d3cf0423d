package view

import (
	"fmt"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// gauge holds the figures of one resource of a host.
type gauge struct {
	name                        string
	format                      func(int64) string
	reserved, capacity, offered int64
	used, usable                int64 // usable is 0 if the use is unknown
	byDemand                    bool
	limits                      int64 // with byDemand: what the containers would reserve otherwise
}

// gauges returns the CPU, the memory and the disk space of a host.
func gauges(h api.Host) (cpu, ram, disk gauge) {
	r := h.RealReserved()
	c := h.Capacity
	cpu = gauge{name: "cpus", format: cluster.Cores, reserved: r.MilliCPU, capacity: c.MilliCPU, offered: h.OfferedCPU}
	ram = gauge{name: "ram", format: cluster.Bytes, reserved: r.RAM, capacity: c.RAM, offered: h.OfferedRAM}
	disk = gauge{name: "disk", format: cluster.Bytes, reserved: r.Disk, capacity: c.Disk, offered: h.OfferedDisk}
	cpu.used = h.UsedCPU / 10 * 10
	ram.used = h.UsedRAM
	disk.used = h.UsedDisk
	ram.usable = h.UsableRAM
	disk.usable = h.UsableDisk
	if reported := h.UsableRAM > 0 || h.UsedCPU > 0; reported {
		cpu.usable = c.MilliCPU
	}
	if d := h.ByDemand; d != nil {
		cpu.byDemand = true
		ram.byDemand = true
		cpu.limits = d.Limits.MilliCPU
		ram.limits = d.Limits.RAM
	}
	return cpu, ram, disk
}

// reservation returns a text such as "2G/8G".
func (g gauge) reservation() string { return g.format(g.reserved) + "/" + g.format(g.capacity) }

// use returns a text such as "1.5G", or "-".
func (g gauge) use() string {
	if g.usable == 0 {
		return "-"
	}
	return g.format(g.used)
}

// useAndShare returns a text such as "1.5G (18%)", or "-".
func (g gauge) useAndShare() string {
	if g.usable == 0 {
		return "-"
	}
	return fmt.Sprintf("%s (%d%%)", g.use(), 100*g.used/g.usable)
}

// useOfUsable returns a text such as "1.5G/8G", or "-".
func (g gauge) useOfUsable() string {
	if g.usable == 0 {
		return "-"
	}
	return g.use() + "/" + g.format(g.usable)
}

// overcommit compares the limits of the containers with the capacity. Demands let that ratio grow without a maximum.
func (g gauge) overcommit() string {
	switch {
	case g.capacity <= 0:
		return "-"
	case g.byDemand:
		return ratio(g.limits, g.capacity)
	}
	return ratio(g.reserved, g.capacity) + ", max " + ratio(g.offered, g.capacity)
}

// String returns all figures, such as "2G/8G reserved, 1.5G/7.8G used".
func (g gauge) String() string {
	text := g.reservation() + " reserved"
	if g.byDemand {
		text += " by demand (the limits add up to " + g.format(g.limits) + ")"
	}
	if g.usable > 0 {
		text += ", " + g.useOfUsable() + " used"
	}
	return text
}

// shortage completes the sentence "HOST is ...".
func shortage(s api.Shortage) string {
	return fmt.Sprintf("short of %s: %s; %s", s.Resource, s.Detail, s.Remedy)
}
