package api

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Stats is the resource usage of a running container at one time.
type Stats struct {
	ID       int       `json:"id"`
	Name     string    `json:"name"`
	Project  string    `json:"project"`
	Host     string    `json:"host"`
	At       time.Time `json:"at"`        // by the host's clock
	CPUUsec  int64     `json:"cpu_usec"`  // CPU time on this host, microseconds
	MilliCPU int64     `json:"milli_cpu"` // the limit in millicores; 0: none
	RAM      int64     `json:"ram"`       // bytes, excluding inactive page cache
	RAMLimit int64     `json:"ram_limit"` // bytes; 0: none
	PIDs     int64     `json:"pids"`
	OOMKills int64     `json:"oom_kills"`
	// Bytes of disk and network I/O on this host.
	Read     int64      `json:"read"`
	Written  int64      `json:"written"`
	Received int64      `json:"received"`
	Sent     int64      `json:"sent"`
	Waited   *StallTime `json:"waited"` // null if the host's kernel does not measure it
	// Recent and 95th-percentile CPU usage in millicores, and peak RAM in bytes.
	UsualCPU int64 `json:"usual_cpu"`
	PeakCPU  int64 `json:"peak_cpu"`
	PeakRAM  int64 `json:"peak_ram"`
	// Demand is its measured use with a margin, within its limits and its guarantee. It is absent at first.
	Demand cluster.Demand `json:"demand,omitzero"`

	// total since its creation, across hosts, restarts and restores
	Traffic cluster.Traffic `json:"traffic"`
	Dropped []Drop          `json:"dropped,omitempty"`
	// with ?ct=: the sandbox options that are turned off, by unit of systemd
	RelaxedUnits map[string][]string `json:"relaxed_units,omitempty"`
}

// Drop counts the frames of an interface that the source filter has dropped for one reason, since the container arrived
// on its host.
type Drop struct {
	Interface string `json:"interface"`
	Reason    string `json:"reason"` // mac, source, claim, dhcp-server, router or protocol
	Frames    int64  `json:"frames"`
	Address   string `json:"address,omitempty"` // for source and claim: that of a recent frame, if known
	// the flags of 'vzcluster set' that would allow such frames; empty: they are allowed by now, or see refusal
	AllowWith string `json:"allow_with,omitempty"`
	Refusal   string `json:"refusal,omitempty"` // why the cluster would refuse those flags
}

// FirewallDrops is what the firewalls of a container and of its project have dropped on the container's current host.
type FirewallDrops struct {
	Rules []RuleDrops `json:"rules"` // every rule and policy that denies
	Log   []Attempt   `json:"log"`   // of the last hour, the oldest first; limited in rate
}

// RuleDrops counts the packets that a rule or a policy has dropped.
type RuleDrops struct {
	cluster.RuleOrigin
	Packets int64 `json:"packets"`
}

// Attempt is the last logged packet with the same protocol, addresses and ports.
type Attempt struct {
	At          time.Time           `json:"at"`
	Out         bool                `json:"out,omitempty"`
	Proto       string              `json:"proto"`          // tcp, udp, icmp, or the number of another IP protocol
	Source      string              `json:"source"`         // an address, with the port for TCP and UDP
	Destination string              `json:"destination"`    // like source
	Rule        *cluster.RuleOrigin `json:"rule,omitempty"` // absent: the rule was removed
}

// StallTime is the total time that some process has waited for a resource, in microseconds.
type StallTime struct {
	CPU int64 `json:"cpu"`
	RAM int64 `json:"ram"`
	IO  int64 `json:"io"`
}

// Pressure is the percentage of time that some process waited for a resource.
type Pressure struct {
	CPU float64 `json:"cpu"`
	RAM float64 `json:"ram"`
	IO  float64 `json:"io"`
}

// PressureOver computes the pressure between two samples. It returns nil if either is nil.
func PressureOver(took time.Duration, was, now *StallTime) *Pressure {
	if was == nil || now == nil || took <= 0 {
		return nil
	}
	part := func(a, b int64) float64 { return min(max(100*float64(b-a)/float64(took.Microseconds()), 0), 100) }
	return &Pressure{part(was.CPU, now.CPU), part(was.RAM, now.RAM), part(was.IO, now.IO)}
}

// UsageHistory is a container's usage over the last day, oldest first.
type UsageHistory struct {
	Host    string       `json:"host"` // that measures it now
	Minutes []UsagePoint `json:"minutes"`
	Day     []UsagePoint `json:"day"`
}

// UsagePoint is a container's usage during one interval.
type UsagePoint struct {
	End      time.Time `json:"end"`
	Seconds  int64     `json:"seconds"`   // length of the interval
	MilliCPU int64     `json:"milli_cpu"` // millicores
	RAM      int64     `json:"ram"`       // bytes: the last sample of a minute, or the peak of a longer interval
	Read     int64     `json:"read"`      // bytes per second, like the next three
	Written  int64     `json:"written"`
	Received int64     `json:"received"`
	Sent     int64     `json:"sent"`
	Pressure *Pressure `json:"pressure"` // null: it was not measured
}
