package applied

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// State is the state that the agent last applied to a container. It is stored in run_dir, so a reboot clears it.
type State struct {
	Boot         string         `json:"boot"` // kernel boot ID; records of other boots are ignored
	Generation   uint64         `json:"generation"`
	Epoch        uint64         `json:"epoch"`
	Limits       cluster.Limits `json:"limits"` // as enforced by the kernel
	Guarantee    int64          `json:"guarantee,omitempty"`
	LimitsError  string         `json:"refused,omitempty"`    // why the kernel refused Limits
	Failed       string         `json:"failed,omitempty"`     // why it failed in this epoch
	Exited       bool           `json:"exited,omitempty"`     // Failed describes an exit of its init
	Fault        Fault          `json:"fault,omitempty"`      // it failed because of its disks
	Network      string         `json:"network,omitempty"`    // fingerprint of the applied NICs
	NetworkError string         `json:"unplugged,omitempty"`  // why the NICs could not be applied
	DNS          string         `json:"dns,omitempty"`        // fingerprint of its own resolver settings, if any
	DNSError     string         `json:"unresolved,omitempty"` // why DNS could not be applied

	Hostname      string `json:"hostname,omitempty"`       // the last one that its processes were given; empty: unknown
	HostnameError string `json:"hostname_error,omitempty"` // why Hostname could not be applied
	Hosts         string `json:"hosts,omitempty"`          // the value of Network whose addresses are in its /etc/hosts
	HostsError    string `json:"hosts_error,omitempty"`    // why Hosts could not be applied

	Volumes      string `json:"volumes,omitempty"`       // fingerprint of the sizes of its volumes
	VolumesError string `json:"volumes_error,omitempty"` // why Volumes could not be applied
	// Updated is the uptime at which a setting of the running container was last applied or refused.
	Updated time.Duration `json:"updated,omitempty"`

	Unreported Unreported `json:"unreported,omitzero"`
	Disks      Disks      `json:"disks,omitzero"`
	Backoff    Backoff    `json:"backoff,omitzero"`

	Asleep *Asleep       `json:"asleep,omitempty"` // nil: it does not sleep
	Woke   *cluster.Wake `json:"woke,omitempty"`   // how its processes were last restored; nil: not by a wake
}

// Asleep describes a container for which this host stands in.
type Asleep struct {
	Since  time.Time `json:"since"`
	Timer  time.Time `json:"timer,omitzero"` // as in runtime.Sleep
	Memory int64     `json:"memory"`
	WakeOn []string  `json:"wake_on,omitempty"` // the setting that its stand-in has
}

// Pending returns the text for cluster.Status.Pending.
func (a State) Pending() string {
	all := []string{a.LimitsError, a.VolumesError, a.NetworkError, a.DNSError, a.HostnameError, a.HostsError}
	all = slices.DeleteFunc(all, func(text string) bool { return text == "" })
	return cluster.Shorten(strings.Join(all, "; "))
}

// Current reports whether a has the generation and epoch of c.
func (a State) Current(c *cluster.Container) bool {
	return a.Generation == c.Generation && a.Epoch == c.Epoch
}

// Newer reports whether a has a later generation or epoch than c.
func (a State) Newer(c *cluster.Container) bool {
	if a.Generation != c.Generation {
		return a.Generation > c.Generation
	}
	return a.Epoch > c.Epoch
}

// Restarting reports whether the restart policy is at work on a container, or a start awaits its report. The reconciler
// must then not wait for a leader for long, because that would hold up a restart without one.
func (a State) Restarting() bool { return a.Backoff.Delay != 0 || a.Unreported.Pending }

// maxBackoff, in units of the first delay, is the longest delay. A run of that length resets the back-off.
const maxBackoff = 60

// Backoff is the part of the applied state that the restart policy needs. Its times are values of uptime, so they
// survive an agent restart and do not depend on the wall clock. A requested start begins with a new one.
type Backoff struct {
	Started time.Duration `json:"started,omitempty"` // of the current run
	Delay   time.Duration `json:"delay,omitempty"`   // after the last exit; 0: there was none
	Due     time.Duration `json:"due,omitempty"`     // when the delay ends; 0: the current run has not ended
	Clean   bool          `json:"clean,omitempty"`   // the run ended without a failure
	Reboot  bool          `json:"reboot,omitempty"`  // the run ended with a reboot from inside
	Reboots int           `json:"reboots,omitempty"` // from inside, since the back-off began
}

// Ended returns the back-off after the current run has ended at now. first is the shortest delay.
func (b Backoff) Ended(now, first time.Duration, clean bool) Backoff {
	if now-b.Started >= maxBackoff*first {
		b = Backoff{Started: b.Started}
	}
	b.Delay = min(max(2*b.Delay, first), maxBackoff*first)
	b.Due = now + b.Delay
	b.Clean = clean
	b.Reboot = false
	return b
}

// promptReboots is the number of reboots in a row that have no delay. The set-up of a guest may need several.
const promptReboots = 3

// Rebooted is Ended for a run that has ended with a reboot from inside.
func (b Backoff) Rebooted(now, first time.Duration) Backoff {
	next := b.Ended(now, first, true)
	next.Reboot = true
	next.Reboots++
	if next.Reboots <= promptReboots {
		next.Delay = min(b.Delay, next.Delay)
		next.Due = now
	}
	return next
}

// Unreported describes a start without a leader, until it is reported. The zero value is no such start.
type Unreported struct {
	Pending bool   `json:"pending,omitempty"`
	OnBoot  bool   `json:"onboot,omitempty"`  // it was not wanted running, but its onboot setting is yes
	Fault   string `json:"fault,omitempty"`   // why it counts as a restart; empty: it does not
	Earlier int    `json:"earlier,omitempty"` // number of unreported restarts before this one
}

// Fault says which kind of disk fault has ended a container's run or its start.
type Fault string

// Values of Fault.
const (
	FaultMissing  Fault = "missing"  // it is started again when its data is back
	FaultOutdated Fault = "outdated" // its standby has newer disks
	FaultErrors   Fault = "errors"
)

// Disks is what a boot has done with the disks of a container. It is zero after a resume.
type Disks struct {
	LayerSpace int64  `json:"layer_space,omitempty"` // as in state.ReportContainer
	Problems   string `json:"problems,omitempty"`    // of the disks that were not resized or reserved
}

// Add records a disk of c that the boot could not resize or reserve.
func (d *Disks) Add(c *cluster.Container, e runtime.DiskError) {
	disk := "its disk"
	lack := "keeps its former size"
	for _, m := range c.Mounts {
		if m.Source == e.Volume {
			disk = "volume " + m.Volume
		}
	}
	if errors.Is(e.Err, runtime.ErrNotReserved) {
		lack = "is not reserved"
	} else if e.Volume == "" {
		d.LayerSpace = 0
	}
	d.Problems = joinDetails(d.Problems, fmt.Sprintf("%s %s: %s", disk, lack, runtime.Explain(e.Err, c.Host)))
}

// Completed returns the report that the container runs, with the result added.
func (d Disks) Completed(report state.ReportContainer) state.ReportContainer {
	report.LayerSpace = d.LayerSpace
	if d.Problems != "" {
		report.Detail = joinDetails(report.Detail, cluster.StartedBut+d.Problems)
	}
	return report
}

func joinDetails(first, second string) string { return strings.TrimPrefix(first+"; "+second, "; ") }
