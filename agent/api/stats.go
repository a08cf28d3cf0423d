package api

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Stats is what a running container uses at one moment.
type Stats struct {
	ID       int       `json:"id"`
	Name     string    `json:"name"`
	Host     string    `json:"host"`
	At       time.Time `json:"at"`        // by the host's clock
	CPUUsec  int64     `json:"cpu_usec"`  // CPU time since it came to its host, microseconds
	MilliCPU int64     `json:"milli_cpu"` // its limit in thousandths of a core; 0: none
	RAM      int64     `json:"ram"`       // bytes, without cache that is not in use
	RAMLimit int64     `json:"ram_limit"` // bytes; 0: none
	PIDs     int64     `json:"pids"`
	OOMKills int64     `json:"oom_kills"`
	// Since it came to its host, bytes.
	Read     int64   `json:"read"`
	Written  int64   `json:"written"`
	Received int64   `json:"received"`
	Sent     int64   `json:"sent"`
	Waited   *Waited `json:"waited"` // null: its host's kernel does not measure it
	// What is expected of it: thousandths of a core that it used lately and 95 % of the time at most, and so many bytes.
	UsualCPU int64 `json:"usual_cpu"`
	PeakCPU  int64 `json:"peak_cpu"`
	PeakRAM  int64 `json:"peak_ram"`

	Traffic cluster.Traffic `json:"traffic"` // since it was created, also on other hosts and before restarts, but not before reboots of its host
}

// Waited is how long some process has waited so far for a resource, microseconds.
type Waited struct {
	CPU int64 `json:"cpu"`
	RAM int64 `json:"ram"`
	IO  int64 `json:"io"`
}

// Pressure is for which part of the time some process waited for a resource, in percent.
type Pressure struct {
	CPU float64 `json:"cpu"`
	RAM float64 `json:"ram"`
	IO  float64 `json:"io"`
}

// PressureOver is the pressure over the time between two looks; nil if one of them saw nothing.
func PressureOver(took time.Duration, was, now *Waited) *Pressure {
	if was == nil || now == nil || took <= 0 {
		return nil
	}
	part := func(a, b int64) float64 { return min(max(100*float64(b-a)/float64(took.Microseconds()), 0), 100) }
	return &Pressure{part(was.CPU, now.CPU), part(was.RAM, now.RAM), part(was.IO, now.IO)}
}

// UsageHistory is what a container used during the last day, the oldest first.
type UsageHistory struct {
	Host    string       `json:"host"` // that measures it now
	Minutes []UsagePoint `json:"minutes"`
	Day     []UsagePoint `json:"day"`
}

// UsagePoint is what a container used over a while.
type UsagePoint struct {
	End      time.Time `json:"end"`
	Seconds  int64     `json:"seconds"`   // how long the while was
	MilliCPU int64     `json:"milli_cpu"` // thousandths of a core
	RAM      int64     `json:"ram"`       // bytes: at the end of a minute, else the most that was seen
	Read     int64     `json:"read"`      // bytes per second, as the next ones
	Written  int64     `json:"written"`
	Received int64     `json:"received"`
	Sent     int64     `json:"sent"`
	Pressure *Pressure `json:"pressure"` // null: it was not measured
}
