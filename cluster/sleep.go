package cluster

import (
	"slices"
	"time"
)

// SleepSettings says when a container sleeps.
type SleepSettings struct {
	SleepAfter Millis `json:"sleep_after,omitempty"` // idle time after which it sleeps; 0: never
	WakeEvery  Millis `json:"wake_every,omitempty"`  // it is awake at each multiple of this time; 0: off
	// the ports whose packets wake it, each such as "tcp/443" or "udp/5000-5010"; empty: all on which it listens
	WakeOn []string `json:"wake_on,omitzero"`
}

// WakeLostMemory begins the detail of a container that had to boot instead of waking. The cause follows.
const WakeLostMemory = "restarted from disk: its saved memory could not be restored: "

// maxWakeOn limits the length of SleepSettings.WakeOn.
const maxWakeOn = 64

// ParseWakePorts parses an element of SleepSettings.WakeOn. Only the protocol and the ports of the result are set.
func ParseWakePorts(text string) (FirewallRule, error) {
	r, err := ParseFirewallRule(text)
	hasPorts := r.First != 0 && (r.Proto == "tcp" || r.Proto == "udp")
	if err != nil || !hasPorts {
		return r, Refuse(ErrInvalid, "invalid --wake-on %q; use a value such as tcp/443 or udp/5000-5010, or all", text)
	}
	return r, nil
}

// Limits of the SleepSettings that are not 0.
const (
	MinSleepAfter = time.Second
	MinWakeEvery  = 10 * time.Second
	MaxSleepTime  = 365 * 24 * time.Hour
)

func (s SleepSettings) check() error {
	invalid := func(d Millis, least time.Duration) bool {
		inRange := d >= Millis(least.Milliseconds()) && d <= Millis(MaxSleepTime.Milliseconds())
		return d != 0 && !inRange
	}
	if invalid(s.SleepAfter, MinSleepAfter) {
		return Refuse(ErrInvalid, "invalid --sleep-after; use %s to 365d, or never", MinSleepAfter)
	}
	if invalid(s.WakeEvery, MinWakeEvery) {
		return Refuse(ErrInvalid, "invalid --wake-every; use %s to 365d, or never", MinWakeEvery)
	}
	if len(s.WakeOn) > maxWakeOn {
		return Refuse(ErrInvalid, "--wake-on has more than %d values; use ranges such as tcp/8000-8100", maxWakeOn)
	}
	for _, ports := range s.WakeOn {
		if _, err := ParseWakePorts(ports); err != nil {
			return err
		}
	}
	return nil
}

// SleepStatus describes the current sleep of a container, and its last wake.
type SleepStatus struct {
	Since time.Time `json:"since,omitzero"` // when it fell asleep; zero: it is awake
	// the share of its memory and CPU that it reserves now; 0: all
	ReservedPercent int64 `json:"reserved_percent,omitempty"`
	// what would have woken it, if its host lacks the memory for that
	WantedBy string `json:"wanted_by,omitempty"`
	// what its saved memory counts in the disk quota: its memory limits while it falls asleep, and then the real size
	Bytes int64 `json:"bytes,omitzero" since:"3"`

	Wakes int64 `json:"wakes,omitempty"`
	Last  Wake  `json:"last_wake,omitzero"`
}

// Wake describes how a container woke.
type Wake struct {
	Cause string  `json:"cause"` // such as "tcp/80 from 192.0.2.7"
	MS    float64 `json:"ms"`    // from the cause until it ran
}

// IsInactive reports whether the container is in a state in which it migrates without running processes.
func (s *Status) IsInactive() bool {
	switch s.State {
	case Stopped, Failed:
		return true
	case Suspended: // unless it is about to resume
		return s.Desired == WantSuspended
	case Sleeping:
		return s.Desired == WantRunning
	case Pending:
		return s.Desired == WantStopped
	}
	return false
}

// IsSuspending reports whether the container's host has yet to finish a suspend.
func (s *Status) IsSuspending() bool {
	hasEnded := s.State == Suspended || s.State == Stopped || s.State == Failed || s.State == Pending
	return s.Desired == WantSuspended && !hasEnded
}

// FailedWithMemory reports whether the container has failed, and its host still has its saved memory.
func (c *Container) FailedWithMemory() bool { return c.State == Failed && c.SavedCPUClass != "" }

// AwaitsResume reports whether the container should run, but still has only its suspended memory.
func (c *Container) AwaitsResume() bool {
	return c.Desired == WantRunning && (c.State == Suspended || c.FailedWithMemory())
}

// ShouldRun reports whether a migration must leave the container with processes. After a failed resume, only the
// reconciler tries again, because it first reports the attempt.
func (c *Container) ShouldRun() bool {
	return c.Desired == WantRunning && c.State != Sleeping && !c.FailedWithMemory()
}

// Awake returns a copy of the container that reserves as much as if it did not sleep.
func (c *Container) Awake() *Container {
	awake := *c
	awake.Sleep.ReservedPercent = 0
	return &awake
}

// UpdateSleep derives the reservation of a container from its state and the policy. A container with a standby reserves
// everything, because a failover boots it. So does one that needs memory to wake, so that a target must have it.
func (c *Container) UpdateSleep(p Policy) {
	c.Sleep.ReservedPercent = 0
	if !slices.Contains([]ContainerState{Running, Sleeping, Migrating}, c.State) {
		c.Sleep.Bytes = 0
	}
	if c.State != Sleeping {
		c.Sleep.Since = time.Time{}
		c.Sleep.WantedBy = ""
	} else if p.SleepPercent < 100 && !c.HighlyAvailable() && c.Sleep.WantedBy == "" {
		c.Sleep.ReservedPercent = p.SleepPercent
	}
}
