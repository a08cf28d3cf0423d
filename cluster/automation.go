package cluster

import "time"

// Automation configures the plans that the cluster starts by itself. Everything is off by default.
type Automation struct {
	Rebalance   bool `json:"rebalance,omitempty"`   // even out the load of hosts
	Consolidate bool `json:"consolidate,omitempty"` // free hosts
	Park        bool `json:"park,omitempty"`        // power off empty hosts, and wake them when capacity is short
	// PostCopy lets a migration in auto mode use post-copy if the downtime would exceed its limit. Until all memory has
	// arrived, a failure of either host loses it.
	PostCopy bool `json:"post_copy,omitempty"`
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
	case a.HoldMS < 0 || a.CoolDownMS < 0 || a.IdleMS < 0 || a.RestMS < 0:
		return Refuse(ErrInvalid, "--hold, --cool-down, --idle and --rest cannot be negative")
	}
	return a.Window.check()
}

func (c SetAutomation) apply(s *State) (any, error) {
	if err := c.Automation.Check(); err != nil {
		return nil, err
	}
	a := c.Automation
	s.automation = &a
	s.touch()
	return &a, nil
}

// Automation returns the automation settings.
func (s *State) Automation() Automation {
	if s.automation == nil {
		return Automation{}
	}
	return *s.automation
}

// PowerMethod is a way to power a host off and on.
type PowerMethod string

// The power methods. The empty method disables power management.
const (
	PowerCommand PowerMethod = "command" // a hook that is called with park or wake and the host's name
	PowerIPMI    PowerMethod = "ipmi"    // ipmitool, to the host's management controller
	PowerWOL     PowerMethod = "wol"     // the host's own poweroff, and a magic packet
)

// Power configures how a host is powered off and on. Hooks and ipmitool run on the leader.
type Power struct {
	Method   PowerMethod `json:"method"`
	Hook     string      `json:"hook,omitempty"`     // command: file name in the leader's hooks_dir
	Address  string      `json:"address,omitempty"`  // ipmi: the controller; wol: destination of the packet, empty: broadcast
	User     string      `json:"user,omitempty"`     // ipmi
	Password string      `json:"password,omitempty"` // ipmi: name of the password file in the leader's hooks_dir
	MAC      string      `json:"mac,omitempty"`      // wol
}

// Check returns ErrInvalid if the settings are invalid.
func (p Power) Check() error {
	switch p.Method {
	case "":
	case PowerCommand:
		if p.Hook == "" {
			return Refuse(ErrInvalid, "the power method command needs the name of a hook")
		}
	case PowerIPMI:
		if p.Address == "" || p.User == "" || p.Password == "" {
			return Refuse(ErrInvalid, "ipmi needs the controller's address, a user and a password file")
		}
	case PowerWOL:
		if p.MAC == "" {
			return Refuse(ErrInvalid, "wake-on-lan needs the MAC of the host's network interface")
		}
	default:
		return Refuse(ErrInvalid, "invalid power method %q; use %s, %s or %s", p.Method, PowerCommand, PowerIPMI, PowerWOL)
	}
	for _, name := range []string{p.Hook, p.Password} {
		if name != "" && CheckHook(name) != nil {
			return CheckHook(name)
		}
	}
	return nil
}

// CheckHook returns ErrInvalid unless name is a valid file name in the hooks directory.
func CheckHook(name string) error {
	if CheckName("hook", name) != nil {
		return Refuse(ErrInvalid, "invalid hook name %q; use the name of a file in hooks_dir: lower-case letters, digits, '-' and '.'", name)
	}
	return nil
}
