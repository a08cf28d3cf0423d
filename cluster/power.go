package cluster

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
	Method PowerMethod `json:"method"`
	Hook   string      `json:"hook,omitempty"` // command: file name in the leader's hooks_dir
	// ipmi: the controller; wol: destination of the packet, empty: broadcast
	Address  string `json:"address,omitempty"`
	User     string `json:"user,omitempty"`     // ipmi
	Password string `json:"password,omitempty"` // ipmi: name of the password file in the leader's hooks_dir
	MAC      string `json:"mac,omitempty"`      // wol
}

// CheckHook returns ErrInvalid unless name is a valid file name in the hooks directory.
func CheckHook(name string) error {
	if CheckName("hook", name) != nil {
		return Refuse(ErrInvalid,
			"invalid hook name %q; use the name of a file in hooks_dir: lower-case letters, digits, '-' and '.'", name)
	}
	return nil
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
		return Refuse(ErrInvalid, "invalid power method %q; use %s, %s or %s", p.Method, PowerCommand, PowerIPMI,
			PowerWOL)
	}
	for _, name := range []string{p.Hook, p.Password} {
		if name != "" && CheckHook(name) != nil {
			return CheckHook(name)
		}
	}
	return nil
}
