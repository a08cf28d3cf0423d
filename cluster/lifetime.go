package cluster

import (
	"fmt"
	"math"
	"time"
)

// Moment is a time in whole seconds, in the form of RFC 3339 and in UTC. The empty Moment never comes.
type Moment string

// MomentOf returns the Moment of a time.
func MomentOf(t time.Time) Moment { return Moment(t.UTC().Format(time.RFC3339)) }

// HasPassed reports whether m is not after now.
func (m Moment) HasPassed(now time.Time) bool {
	at, err := time.Parse(time.RFC3339, string(m))
	return err == nil && !at.After(now)
}

// Check returns ErrInvalid unless m is empty or has the right form.
func (m Moment) Check() error {
	if _, err := time.Parse(time.RFC3339, string(m)); err != nil && m != "" {
		return Refuse(ErrInvalid, "invalid --expires %.40q; use a time such as 2030-01-31T17:00:00Z", m)
	}
	return nil
}

// ParseMoment parses "never", a duration from now, or a later time. A time without a zone is in that of now.
func ParseMoment(text string, now time.Time) (Moment, error) {
	if text == "never" || text == "" {
		return "", nil
	}
	var at time.Time
	if d, err := ParseDuration(text); err == nil {
		at = now.Add(d + time.Second - 1) // rounds up
		if d == 0 {
			at = now
		}
	}
	for _, layout := range []string{time.RFC3339, "2006-01-02 15:04", "2006-01-02T15:04"} {
		if t, err := time.ParseInLocation(layout, text, now.Location()); err == nil {
			at = t
		}
	}
	switch {
	case at.IsZero():
		return "", fmt.Errorf("invalid time %q; use a duration such as 4h, a time such as '2030-01-31 17:00', or never",
			text)
	case !at.After(now):
		return "", fmt.Errorf("%s is not in the future", text)
	}
	return MomentOf(at), nil
}

// IsInFuture reports whether the time of something that has happened is so far ahead of now that a clock was wrong.
func IsInFuture(happened, now time.Time) bool { return happened.Sub(now) > 10*time.Minute }

// Age returns how long ago something has happened. If its date is in the future, nobody knows that. It then counts as
// very old, so that no pause lasts until that date.
func Age(happened, now time.Time) time.Duration {
	if IsInFuture(happened, now) {
		return math.MaxInt64
	}
	return now.Sub(happened)
}
