package cluster

import (
	"encoding/hex"
	"slices"
	"strings"
)

// CheckName returns ErrInvalid unless name is safe to use in DNS, paths and certificates. what is the kind of object,
// such as "host".
func CheckName(what, name string) error {
	const charset = "abcdefghijklmnopqrstuvwxyz0123456789-."
	if name == "" || len(name) > MaxName || !isDottedName(name, charset) {
		return Refuse(ErrInvalid,
			"%q is not a valid %s name; "+
				"use at most 63 lower-case letters, digits, '-' and '.', with a letter or digit at both ends",
			name, what)
	}
	if strings.Trim(name, "0123456789") == "" && what == "container" {
		return Refuse(ErrInvalid, "the container name %q looks like a CTID; include a letter", name)
	}
	return nil
}

// isDottedName reports whether name has only characters of charset, no '-' or '.' at either end, and no empty label.
func isDottedName(name, charset string) bool {
	return strings.Trim(name, charset) == "" && strings.Trim(name, "-.") == name && !strings.Contains(name, "..")
}

func CheckHostname(name string) error {
	if err := CheckName("host name", strings.ToLower(name)); err != nil {
		return Refuse(ErrInvalid,
			"%q is not a valid host name; "+
				"use at most 63 letters, digits, '-' and '.', with a letter or digit at both ends", name)
	}
	return nil
}

// Check returns ErrInvalid if the rules are invalid.
func (r *Rules) Check() error {
	if max(len(r.Constraints), len(r.Affinities)) > maxRules {
		return Refuse(ErrInvalid, "a container can have at most %d constraints and %d affinities", maxRules, maxRules)
	}
	for _, c := range r.Constraints {
		if err := c.check(); err != nil {
			return err
		}
		if c.Key == GroupKey {
			return Refuse(ErrInvalid,
				"a constraint cannot match a group; use --affinity to prefer a group, or --max-per-host to spread one")
		}
	}
	for _, a := range r.Affinities {
		if err := a.check(); err != nil {
			return err
		}
	}
	if r.Pinned != "" {
		if err := CheckName("host", r.Pinned); err != nil {
			return err
		}
	}
	if r.Group != "" {
		if err := checkText("group", r.Group); err != nil {
			return err
		}
	}
	switch {
	case r.MaxPerHost < 0 || r.MaxPerZone < 0:
		return Refuse(ErrInvalid, "--max-per-host and --max-per-zone cannot be negative; use 0 for no limit")
	case strings.Contains(r.Group, "/"):
		return Refuse(ErrInvalid,
			"invalid group %q; a group belongs to its container's project, and its name cannot contain '/'", r.Group)
	case r.Group == "" && r.MaxPerHost+r.MaxPerZone > 0:
		return Refuse(ErrInvalid, "--max-per-host and --max-per-zone require --group")
	case r.Priority < -MaxPriority || r.Priority > MaxPriority:
		return Refuse(ErrInvalid, "the priority must be between -%d and %d, 0 is normal", MaxPriority, MaxPriority)
	case r.Preempt != "" && r.Preempt != PreemptOffline && r.Preempt != PreemptNever:
		return Refuse(ErrInvalid, "invalid preemption mode %q; use live, %s or %s", r.Preempt, PreemptOffline,
			PreemptNever)
	case r.Guarantee < 0:
		return Refuse(ErrInvalid, "guaranteed memory cannot be negative; use 0 for none")
	}
	if err := checkPlacement(r.Policy); err != nil {
		return err
	}
	return r.Window.check()
}

// CheckRules checks rules against the container's limits.
func CheckRules(r *Rules, l Limits) error {
	if err := r.Check(); err != nil {
		return err
	}
	if r.MaxDowntimeMS < 0 {
		return Refuse(ErrInvalid, "the maximum downtime cannot be negative; use 0 for no limit")
	}
	if l.SoftRAM > 0 && r.Guarantee > l.SoftRAM {
		return Refuse(ErrInvalid, "memory above the soft limit of %s is reclaimed, so %s cannot be guaranteed",
			Bytes(l.SoftRAM), Bytes(r.Guarantee))
	}
	if r.Guarantee > l.RAM {
		return Refuse(ErrInvalid, "%s of guaranteed memory is more than the container may use (%s)", Bytes(r.Guarantee),
			Bytes(l.RAM))
	}
	return nil
}

func (c Constraint) check() error {
	if err := checkText("label", c.Key); err != nil {
		return err
	}
	for _, v := range c.Values {
		if err := checkText("label value", v); err != nil {
			return err
		}
	}
	n := len(c.Values)
	ok := false
	switch c.Op {
	case OpIn, OpNotIn:
		ok = n >= 1 && n <= maxRules
	case OpMin:
		ok = n == 1
	case OpExists, OpAbsent:
		ok = n == 0
	}
	if !ok {
		return Refuse(ErrInvalid,
			"invalid operator %q with %d values in the constraint on %s; "+
				"use key=a,b or key!=a,b or key>=a or key or !key", c.Op, n, c.Key)
	}
	return nil
}

func (a Affinity) check() error {
	if a.Weight == 0 || a.Weight < -MaxWeight || a.Weight > MaxWeight {
		return Refuse(ErrInvalid, "invalid affinity weight %d; use a number from -%d to %d, not 0", a.Weight, MaxWeight,
			MaxWeight)
	}
	if a.Key == GroupKey && a.Op != OpIn {
		return Refuse(ErrInvalid,
			"a group affinity must have the form group=NAME; use a negative weight to avoid the group")
	}
	return a.Constraint.check()
}

// checkText requires keys, values and groups to be short, printable and free of command-line separators.
func checkText(what, text string) error {
	bad := func(r rune) bool { return r <= ' ' || r == 0x7f || strings.ContainsRune("=,!<>:", r) }
	if text == "" || len(text) > maxRuleText || strings.ContainsFunc(text, bad) {
		return Refuse(ErrInvalid, "%q is not a valid %s; use 1 to %d characters without spaces and = , ! < > :", text,
			what, maxRuleText)
	}
	return nil
}

func checkPlacement(p Placement) error {
	if p != "" && !slices.Contains(Placements(), p) {
		return Refuse(ErrInvalid, "invalid placement policy %q; use %s, %s or %s", p, Spread, Pack, Balanced)
	}
	return nil
}

func (w Window) check() error {
	for _, d := range w.Days {
		if !slices.Contains(weekdays(), d) {
			return Refuse(ErrInvalid, "invalid day of the week %q; use mon, tue, wed, thu, fri, sat or sun", d)
		}
	}
	if min(w.From, w.To) < 0 || max(w.From, w.To) >= minutesOfDay {
		return Refuse(ErrInvalid, "a window must start and end between 00:00 and 23:59")
	}
	return nil
}

// CheckDigest validates a digest, which also makes it safe as a file name.
func CheckDigest(digest string) error {
	sum, ok := strings.CutPrefix(digest, "sha256:")
	raw, err := hex.DecodeString(sum)
	lowerHex := err == nil && sum == strings.ToLower(sum)
	if !ok || !lowerHex || len(raw) != 32 {
		return Refuse(ErrInvalid, "invalid template digest %q; it must be sha256: and 64 hex digits", digest)
	}
	return nil
}

// MaxName is the length of the longest name, as of a DNS label.
const MaxName = 63
