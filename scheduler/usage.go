package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/scheduler/load"
)

// Use is the measured resource use of a container.
type Use struct {
	Mean    int64 `json:"mean"`     // millicores, over the last minutes
	Steady  int64 `json:"steady"`   // millicores; Mean without bursts
	Peak    int64 `json:"peak"`     // millicores, 95th percentile
	PeakRAM int64 `json:"peak_ram"` // bytes, 95th percentile

	Recent int64          `json:"recent,omitempty"` // millicores, in the last minute
	Memory int64          `json:"memory,omitempty"` // bytes now, counted as in Fill.Used
	Growth int64          `json:"growth,omitempty"` // of Memory, as in Fill.Growth
	Disk   int64          `json:"disk,omitempty"`   // bytes that its disks occupy on its host
	Demand cluster.Demand `json:"demand,omitzero"`
}

// UseOf returns the part of a Use that follows from the history of a container: all but Memory, Growth and Disk.
func UseOf(t *load.Track) Use {
	u := Use{Steady: t.Steady(), Recent: t.LastMinute(), Demand: t.Demand()}
	u.Mean, u.Peak, u.PeakRAM = t.Use()
	return u
}

// idleShare is the fraction of its cores up to which a host counts as idle. Background activity must not affect
// placement or cause migrations.
const idleShare = 0.1

// busyWeight is the weight of a busy core relative to a reserved one.
const busyWeight = 2

// maxPeakShare is the fraction of a host's cores that consolidation may fill with peak use.
const maxPeakShare = 0.8

// busy returns the weighted CPU use of a host above idleShare, comparable to its reserved share.
func (m *Model) busy(h int) float64 { return m.busyWith(h, 0) }

// busyWith returns what busy would return with more millicores in use.
func (m *Model) busyWith(h int, more int64) float64 {
	if m.capacity[h].Cores <= 0 {
		return 0
	}
	return busyWeight * max(float64(m.use[h]+more)/float64(m.capacity[h].Cores)-idleShare, 0)
}

// describeBusy describes the measured CPU use of a host, or returns "" if it is idle.
func (m *Model) describeBusy(h int) string {
	if m.busy(h) == 0 {
		return ""
	}
	return fmt.Sprintf("%.0f%% of its cores are busy", float64(m.use[h])/float64(m.capacity[h].Cores)*100)
}

// Steady returns the snapshot without CPU bursts. Automatic plans use it, so that bursts cause no migrations.
func (s Snapshot) Steady() Snapshot {
	s.Hosts = slices.Clone(s.Hosts)
	s.Uses = maps.Clone(s.Uses)
	bursts := map[string]int64{}
	for _, c := range s.Containers {
		if use, known := s.Uses[c.ID]; known {
			bursts[c.Host] += use.Mean - use.Steady
			use.Mean = use.Steady
			s.Uses[c.ID] = use
		}
	}
	for i := range s.Hosts {
		s.Hosts[i].Use -= bursts[s.Hosts[i].Name]
	}
	return s
}

// atPeak returns the snapshot with each container's limits raised to its peak use, so that consolidation keeps busy
// containers apart. Peak use is scaled by the overcommit ratio.
func (s Snapshot) atPeak() (peak Snapshot, changed bool) {
	peak = s
	peak.Hosts = s.sortedHosts()
	peak.Containers = slices.Clone(s.Containers)
	peak.cores = map[int]int64{}
	at := map[string]*HostView{}
	for i := range peak.Hosts {
		at[peak.Hosts[i].Name] = &peak.Hosts[i]
	}
	overcommitted := func(n, percent int64) int64 { return n * cmp.Or(percent, 100) / 100 }
	for i := range peak.Containers {
		c := &peak.Containers[i]
		use, known := s.Uses[c.ID]
		if !known || c.InTrash() || c.ReservedDemand.Known() { // a demand includes the peaks
			continue
		}
		if c.Limits.RAM > 0 {
			use.PeakRAM = min(use.PeakRAM, c.Limits.RAM) // the histogram rounds up
		}
		cpu := max(overcommitted(int64(float64(use.Peak)/maxPeakShare), s.Policy.CPUPercent)-int64(c.Limits.MilliCPU),
			0)
		ram := max(overcommitted(use.PeakRAM, s.Policy.RAMPercent)-c.Limits.RAM, 0)
		if cpu == 0 && ram == 0 {
			continue
		}
		changed = true
		peak.cores[c.ID] = c.Need().Cores
		c.Limits.MilliCPU += cluster.Millicores(cpu)
		c.Limits.RAM += ram
		if h := at[c.Host]; h != nil {
			h.Reserved.MilliCPU += cpu
			h.Reserved.RAM += ram
		}
	}
	return peak, changed
}

// overloaded reports whether the target of any move has too little CPU or memory.
func (s Snapshot) overloaded(moves []cluster.Move) bool {
	return slices.ContainsFunc(s.Hosts, func(h HostView) bool {
		free := h.Free()
		short := free.MilliCPU < 0 || free.RAM < 0
		return short && slices.ContainsFunc(moves, func(m cluster.Move) bool { return m.To == h.Name })
	})
}
