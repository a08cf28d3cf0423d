package cluster

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Group returns the qualified name of the container's group, or "". Groups of different projects are unrelated.
func (c *Container) Group() string {
	if c.Rules.Group == "" || strings.Contains(c.Rules.Group, "/") { // the scheduler's copies are already qualified
		return c.Rules.Group
	}
	return Qualify(c.Project, c.Rules.Group)
}

// Placement is a policy for choosing among the hosts on which a container fits.
type Placement string

// The placement policies. A container's default is the cluster's policy, whose default is Spread.
const (
	Spread   Placement = "spread"   // the host with the most free capacity, for even load
	Pack     Placement = "pack"     // the host with the least waste, to use few hosts
	Balanced Placement = "balanced" // the host whose resources are used most evenly
)

// Placements lists the placement policies.
func Placements() []Placement { return []Placement{Spread, Pack, Balanced} }

// Preempt selects what may happen to lower-priority containers when a container does not fit.
type Preempt string

// The preemption modes. The default migrates lower-priority containers, live if they are running.
const (
	PreemptOffline Preempt = "offline" // also restart containers that cannot be migrated live
	PreemptNever   Preempt = "never"   // wait for capacity instead
)

// Op is how a constraint compares a host's label with its values.
type Op string

// The comparison operators.
const (
	OpIn     Op = "in"     // the label has one of the values
	OpNotIn  Op = "notin"  // the label is missing or has none of the values
	OpExists Op = "exists" // the label exists
	OpAbsent Op = "absent" // the label does not exist
	OpMin    Op = "min"    // the label is at least the value, in version order: 6.12 > 6.9
)

// Constraint is a requirement on a container's host. Key is a label or "name".
type Constraint struct {
	Key    string   `json:"key"`
	Op     Op       `json:"op"`
	Values []string `json:"values,omitempty"`
}

// Affinity is a preference: a matching host gains Weight, which may be negative. The key "group" matches hosts that
// have a container of one of the groups.
type Affinity struct {
	Constraint
	Weight int `json:"weight"` // from -100 to 100; 100 outweighs any policy score
}

// Rules restrict where a container may run and when it may be migrated.
type Rules struct {
	Constraints []Constraint `json:"constraint,omitempty"`   // requirements on the host
	Affinities  []Affinity   `json:"affinity,omitempty"`     // preferences for hosts
	Group       string       `json:"group,omitempty"`        // the group that max_per_host and max_per_zone count
	MaxPerHost  int          `json:"max_per_host,omitempty"` // group members per host, including this one; 0: no limit
	MaxPerZone  int          `json:"max_per_zone,omitempty"` // the same per zone; hosts without a zone form one
	Priority    int          `json:"priority,omitempty"`     // higher may preempt lower; below 0: no failover capacity
	Preempt     Preempt      `json:"preempt,omitempty"`      // how it may preempt others; empty: by live migration
	Policy      Placement    `json:"policy,omitempty"`       // empty: the cluster's
	Pinned      string       `json:"pin,omitempty"`          // the only allowed host
	Guarantee   int64        `json:"guarantee,omitempty"`    // bytes of memory reserved regardless of overcommit
	Stay        bool         `json:"stay,omitempty"`         // only a drain may migrate it
	Window      Window       `json:"window,omitzero"`        // when plans may migrate it
	// MaxDowntimeMS limits the downtime of migrations in plans; 0 means no limit.
	MaxDowntimeMS Millis `json:"max_downtime,omitempty"`
}

// Limits of rules.
const (
	MaxPriority  = 1000
	MaxWeight    = 100
	maxRules     = 32 // constraints or affinities of one container
	maxRuleText  = 63 // bytes of a key or a value
	minutesOfDay = 24 * 60
)

// ZoneLabel is the label that holds a host's zone.
const ZoneLabel = "zone"

// NameKey matches a host's name in constraints. GroupKey matches the groups on a host in affinities.
const (
	NameKey  = "name"
	GroupKey = "group"
)

// Unrestricted reports whether there are no rules.
func (r Rules) Unrestricted() bool { return r.Equal(Rules{}) }

// Equal reports whether two containers have the same rules.
func (r Rules) Equal(o Rules) bool { return reflect.DeepEqual(r, o) }

// Protected reports whether the container must fit elsewhere after a host failure.
func (r Rules) Protected() bool { return r.Priority >= 0 }

// Zone returns the host's zone.
func (h *Host) Zone() string { return h.Labels[ZoneLabel] }

// attribute returns the host's value for a constraint key.
func (h *Host) attribute(key string) (value string, ok bool) {
	switch key {
	case NameKey:
		return h.Name, true
	case powerKey:
		return string(h.Power.Method), true
	case wireGuardKey:
		return h.WireGuard.Key, h.WireGuard.Key != ""
	}
	value, ok = h.Labels[key]
	return value, ok
}

// Holds reports whether a host satisfies the constraint.
func (c Constraint) Holds(h *Host) bool {
	value, ok := h.attribute(c.Key)
	switch c.Op {
	case OpIn:
		return ok && slices.Contains(c.Values, value)
	case OpNotIn:
		return !ok || !slices.Contains(c.Values, value)
	case OpExists:
		return ok
	case OpAbsent:
		return !ok
	case OpMin:
		return ok && len(c.Values) == 1 && compareNatural(value, c.Values[0]) >= 0
	}
	return false
}

// String formats the constraint for ParseConstraint.
func (c Constraint) String() string {
	switch c.Op {
	case OpIn:
		return c.Key + "=" + strings.Join(c.Values, ",")
	case OpNotIn:
		return c.Key + "!=" + strings.Join(c.Values, ",")
	case OpMin:
		return c.Key + ">=" + strings.Join(c.Values, ",")
	case OpAbsent:
		return "!" + c.Key
	}
	return c.Key
}

// ParseConstraint parses key=a,b, key!=a,b, key>=a, key or !key. Errors match ErrInvalid.
func ParseConstraint(s string) (Constraint, error) {
	c := Constraint{Key: s, Op: OpExists}
	if key, absent := strings.CutPrefix(s, "!"); absent && !strings.Contains(s, "=") {
		c = Constraint{Key: key, Op: OpAbsent}
	} else if key, values, ok := strings.Cut(s, "="); ok {
		c = Constraint{Key: key, Op: OpIn, Values: strings.Split(values, ",")}
		if k, not := strings.CutSuffix(key, "!"); not {
			c.Key = k
			c.Op = OpNotIn
		} else if k, min := strings.CutSuffix(key, ">"); min {
			c.Key = k
			c.Op = OpMin
		}
	}
	return c, c.check()
}

// String formats the affinity for ParseAffinity.
func (a Affinity) String() string { return fmt.Sprintf("%s:%d", a.Constraint, a.Weight) }

// ParseAffinity parses a constraint with an optional weight, such as zone=a:50. The default weight is 50.
func ParseAffinity(s string) (Affinity, error) {
	a := Affinity{Weight: MaxWeight / 2}
	text := s
	if i := strings.LastIndexByte(s, ':'); i >= 0 {
		n, err := strconv.Atoi(s[i+1:])
		if err != nil {
			return a, Refuse(ErrInvalid, "invalid affinity weight %q; use a number from -%d to %d", s[i+1:], MaxWeight,
				MaxWeight)
		}
		a.Weight = n
		text = s[:i]
	}
	var err error
	if a.Constraint, err = ParseConstraint(text); err != nil {
		return a, err
	}
	return a, a.check()
}

// compareNatural compares two strings, treating runs of digits as numbers.
func compareNatural(a, b string) int {
	for a != "" && b != "" {
		x := digits(a)
		y := digits(b)
		if x > 0 && y > 0 {
			m := strings.TrimLeft(a[:x], "0")
			n := strings.TrimLeft(b[:y], "0")
			if len(m) != len(n) {
				return len(m) - len(n)
			}
			if d := strings.Compare(m, n); d != 0 {
				return d
			}
			a = a[x:]
			b = b[y:]
			continue
		}
		if a[0] != b[0] {
			return int(a[0]) - int(b[0])
		}
		a = a[1:]
		b = b[1:]
	}
	return len(a) - len(b)
}

func digits(s string) (n int) {
	for n < len(s) && s[n] >= '0' && s[n] <= '9' {
		n++
	}
	return n
}

// Window is a daily time range in UTC on some days of the week. The zero Window is always open.
type Window struct {
	Days []string `json:"days,omitempty"` // mon, tue, wed, thu, fri, sat, sun; none: every day
	From int      `json:"from"`           // minutes after midnight
	To   int      `json:"to"`             // if not after From, on the next day
}

func weekdays() []string { return []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"} }

// IsZero reports whether the window is always open.
func (w Window) IsZero() bool { return len(w.Days) == 0 && w.From == 0 && w.To == 0 }

// Open reports whether a time is in the window. A window that crosses midnight belongs to its first day.
func (w Window) Open(at time.Time) bool {
	if w.IsZero() {
		return true
	}
	at = at.UTC()
	on := func(t time.Time) bool { return len(w.Days) == 0 || slices.Contains(w.Days, weekdays()[t.Weekday()]) }
	minute := at.Hour()*60 + at.Minute()
	if w.From < w.To {
		return on(at) && minute >= w.From && minute < w.To
	}
	openedToday := on(at) && minute >= w.From
	openSinceYesterday := on(at.AddDate(0, 0, -1)) && minute < w.To
	return openedToday || openSinceYesterday
}

// String formats the window for ParseWindow.
func (w Window) String() string {
	if w.IsZero() {
		return "always"
	}
	s := fmt.Sprintf("%02d:%02d-%02d:%02d", w.From/60, w.From%60, w.To/60, w.To%60)
	if len(w.Days) > 0 {
		s = strings.Join(w.Days, ",") + " " + s
	}
	return s
}

// ParseWindow parses "22:00-04:00", "sat,sun 22:00-04:00" or "always". Errors match ErrInvalid.
func ParseWindow(s string) (w Window, err error) {
	if s == "" || s == "always" {
		return w, nil
	}
	wrong := Refuse(ErrInvalid, "invalid window %q; use 22:00-04:00 (UTC), or with days 'sat,sun 22:00-04:00'", s)
	times := s
	if days, rest, ok := strings.Cut(s, " "); ok {
		w.Days = strings.Split(days, ",")
		times = rest
	}
	from, to, ok := strings.Cut(times, "-")
	if !ok {
		return Window{}, wrong
	}
	for _, part := range []struct {
		text string
		to   *int
	}{{from, &w.From}, {to, &w.To}} {
		t, err := time.Parse("15:04", part.text)
		if err != nil {
			return Window{}, wrong
		}
		*part.to = t.Hour()*60 + t.Minute()
	}
	if w.check() != nil {
		return Window{}, wrong
	}
	return w, nil
}
