package cluster

import "time"

// Automation configures the plans that the cluster starts by itself. Everything but relief is off by default.
type Automation struct {
	Rebalance   bool `json:"rebalance,omitempty"`   // even out the load of hosts
	Consolidate bool `json:"consolidate,omitempty"` // free hosts
	Park        bool `json:"park,omitempty"`        // power off empty hosts, and wake them when capacity is short
	// PostCopy lets a migration in auto mode use post-copy if the downtime would exceed its limit. Until all memory has
	// arrived, a failure of either host loses it.
	PostCopy bool `json:"post_copy,omitempty"`
	// NoRelief turns off what the cluster does when a host with overcommitted memory runs short of memory or CPU.
	NoRelief bool `json:"no_relief,omitzero"`
	// Window restricts when automatic plans start. It does not apply to waking hosts.
	Window Window `json:"window,omitzero"`
	// Imbalance is the difference between the fullest and emptiest host that triggers rebalancing, in percentage
	// points.
	Imbalance int `json:"imbalance,omitempty"`
	// HoldMS is how long a trigger must last before a plan starts. CoolDownMS is the minimum time between plans. IdleMS
	// is how long a host must be empty before it is powered off.
	HoldMS     int64 `json:"hold_ms,omitempty"`
	CoolDownMS int64 `json:"cool_down_ms,omitempty"`
	IdleMS     int64 `json:"idle_ms,omitempty"`
	// RestMS is how long automatic plans skip a container after a migration, or a host after it was woken or activated.
	RestMS int64 `json:"rest_ms,omitempty"`
	// MinGain is the minimum net gain of a move, in percentage points of a host.
	MinGain int `json:"min_gain,omitempty"`
	// Spare is the percentage of memory and CPU on powered-on hosts that must stay free when a host is powered off.
	Spare int `json:"spare,omitempty"`
}

// Defaults for Automation.
const (
	defaultImbalance = 20
	defaultSpare     = 20
	defaultHold      = time.Minute
	defaultCoolDown  = 10 * time.Minute
	defaultIdle      = 10 * time.Minute
	defaultRest      = 15 * time.Minute
	defaultGain      = 1
)

// WithDefaults replaces zero values with their defaults.
func (a Automation) WithDefaults() Automation {
	def := func(to *int64, d time.Duration) {
		if *to == 0 {
			*to = d.Milliseconds()
		}
	}
	def(&a.HoldMS, defaultHold)
	def(&a.CoolDownMS, defaultCoolDown)
	def(&a.IdleMS, defaultIdle)
	def(&a.RestMS, defaultRest)
	if a.MinGain == 0 {
		a.MinGain = defaultGain
	}
	if a.Imbalance == 0 {
		a.Imbalance = defaultImbalance
	}
	if a.Spare == 0 {
		a.Spare = defaultSpare
	}
	return a
}

// Check returns ErrInvalid if the settings are invalid.
func (a Automation) Check() error {
	switch {
	case a.Rebalance && a.Consolidate:
		return Refuse(ErrInvalid, "cannot enable both --rebalance and --consolidate; choose one")
	case a.Imbalance < 0 || a.Imbalance > 100:
		return Refuse(ErrInvalid, "invalid --imbalance %d; use 1 to 100 percentage points", a.Imbalance)
	case a.Spare < 0 || a.Spare > 100:
		return Refuse(ErrInvalid, "invalid --spare %d; use 1 to 100 percent", a.Spare)
	case a.MinGain < 0 || a.MinGain > 100:
		return Refuse(ErrInvalid, "invalid --min-gain %d; use 1 to 100 percentage points", a.MinGain)
	case min(a.HoldMS, a.CoolDownMS, a.IdleMS, a.RestMS) < 0:
		return Refuse(ErrInvalid, "--hold, --cool-down, --idle and --rest cannot be negative")
	}
	return a.Window.check()
}
