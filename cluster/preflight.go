package cluster

import (
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"
)

// PreflightResult lists what blocks the live migration of a running container.
type PreflightResult struct {
	Blockers []Blocker `json:"blockers"`       // the first MaxBlockers, followed by the record of a failure
	More     int       `json:"more,omitempty"` // number of omitted blockers
}

// Blocker is one obstacle to a live migration, with its process and a remedy.
type Blocker struct {
	Process string `json:"process,omitempty"` // "1234 dockerd", or "" for the whole container
	Unit    string `json:"unit,omitempty"`    // systemd unit inside
	What    string `json:"what"`
	Remedy  string `json:"remedy"`
	Session bool   `json:"session,omitempty"` // an exec process, which can be terminated for the migration
	// Failed marks a dump or restore that failed after the preflight passed. It stays until the container is restarted
	// or migrated. Plans and auto mode then avoid live migration, but a user may retry it.
	Failed bool `json:"failed,omitempty"`
}

// Size limits of a PreflightResult in the replicated state.
const (
	MaxBlockers = 8
	MaxText     = 200 // bytes of one field
)

// String describes the blocker in one sentence.
func (b Blocker) String() string { return b.Who() + b.What + "; " + b.Remedy }

// Who returns the process and its unit, followed by a colon, or "".
func (b Blocker) Who() string {
	who := b.Process
	if b.Unit != "" {
		who += " (" + b.Unit + ")"
	}
	if who != "" {
		who += ": "
	}
	return who
}

// key identifies the blocker without its PID, which changes on restart.
func (b Blocker) key() string {
	_, name, _ := strings.Cut(b.Process, " ")
	return name + "|" + b.Unit + "|" + b.What
}

// NewPreflightResult truncates blockers to the size that the replicated state keeps.
func NewPreflightResult(found []Blocker) PreflightResult {
	v := PreflightResult{Blockers: []Blocker{}, More: max(0, len(found)-MaxBlockers)}
	for _, b := range found[:min(len(found), MaxBlockers)] {
		for _, text := range []*string{&b.Process, &b.Unit, &b.What, &b.Remedy} {
			*text = Shorten(*text)
		}
		v.Blockers = append(v.Blockers, b)
	}
	return v
}

func Shorten(text string) string {
	const ellipsis = "..."
	if len(text) <= MaxText {
		return text
	}
	n := MaxText - len(ellipsis)
	for n > 0 && !utf8.RuneStart(text[n]) {
		n--
	}
	return text[:n] + ellipsis
}

// Same reports whether two results have the same blockers, ignoring PIDs.
func (v PreflightResult) Same(o PreflightResult) bool {
	return v.More == o.More && reflect.DeepEqual(v.keys(), o.keys())
}

// SubsetOf reports whether o has all blockers of v.
func (v PreflightResult) SubsetOf(o PreflightResult) bool {
	there := o.keys()
	for key := range v.keys() {
		if !there[key] {
			return false
		}
	}
	return true
}

func (v PreflightResult) keys() map[string]bool {
	keys := map[string]bool{}
	for _, b := range v.Blockers {
		if !b.Failed { // a preflight never reports these
			keys[b.key()] = true
		}
	}
	return keys
}

// Immovable returns why a running container cannot be migrated live, or "" if no blocker is known.
func (c *Container) Immovable() string {
	if c.State != Running || c.Preflight == nil || len(c.Preflight.Blockers) == 0 {
		return ""
	}
	return c.Preflight.Blockers[0].String()
}

// Failures returns the record of a failed dump or restore, if any. v may be nil.
func (v *PreflightResult) Failures() []Blocker {
	if v == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(v.Blockers), func(b Blocker) bool { return !b.Failed })
}
