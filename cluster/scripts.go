package cluster

import (
	"maps"
	"slices"
	"strings"
	"time"
)

// The events that run an action script. All but the last two have their OpenVZ names.
const (
	ScriptPremount    = "premount"    // on the host, before a start; a failure aborts it
	ScriptMount       = "mount"       // on the host, after the root is mounted; a failure aborts the start
	ScriptStart       = "start"       // inside, after init starts
	ScriptStop        = "stop"        // inside, before init is asked to exit
	ScriptUmount      = "umount"      // on the host, after the stop, while the root is still mounted
	ScriptPostumount  = "postumount"  // on the host, after the root is unmounted
	ScriptPremigrate  = "premigrate"  // on the source; a failure aborts the migration
	ScriptPostmigrate = "postmigrate" // on the target, after the migration
)

// ScriptEvents lists the events in order.
func ScriptEvents() []string {
	return []string{
		ScriptPremount, ScriptMount, ScriptStart, ScriptStop, ScriptUmount, ScriptPostumount, ScriptPremigrate,
		ScriptPostmigrate,
	}
}

// Limits of scripts.
const (
	MaxScript         = 8 << 10 // bytes: every host keeps it in memory
	MaxScriptTime     = 10 * time.Minute
	DefaultScriptTime = time.Minute
)

// Script is an action script, which runs when a container starts, stops or migrates.
type Script struct {
	Text   string `json:"content"`              // run by a shell, or by the interpreter in its first line
	TimeMS int64  `json:"timeout_ms,omitempty"` // timeout; 0: one minute
}

// Timeout returns the time after which the script is killed.
func (s Script) Timeout() time.Duration {
	if s.TimeMS == 0 {
		return DefaultScriptTime
	}
	return time.Duration(s.TimeMS) * time.Millisecond
}

// Scripts maps events to a container's scripts.
type Scripts map[string]Script

// With returns the scripts after a change. An empty text removes a script.
func (s Scripts) With(change Scripts) Scripts {
	if len(change) == 0 {
		return s
	}
	out := Scripts{}
	maps.Copy(out, s)
	maps.Copy(out, change)
	maps.DeleteFunc(out, func(_ string, one Script) bool { return one.Text == "" })
	if len(out) == 0 {
		return nil
	}
	return out
}

// Names returns the scripts without their texts.
func (s Scripts) Names() Scripts {
	if s == nil {
		return nil
	}
	out := Scripts{}
	for when, one := range s {
		out[when] = Script{TimeMS: one.TimeMS}
	}
	return out
}

func (s Scripts) Check() error {
	for _, when := range slices.Sorted(maps.Keys(s)) {
		switch one := s[when]; {
		case !slices.Contains(ScriptEvents(), when):
			return Refuse(ErrInvalid, "there is no action script %q; use one of %s", when,
				strings.Join(ScriptEvents(), ", "))
		case len(one.Text) > MaxScript || strings.Contains(one.Text, "\x00"):
			return Refuse(ErrInvalid,
				"the %s script must be text of at most %s; put a longer script in a file and call that", when,
				Bytes(MaxScript))
		case one.TimeMS < 0 || one.Timeout() > MaxScriptTime:
			return Refuse(ErrInvalid, "the timeout of the %s script must be between 0 and %s", when, MaxScriptTime)
		}
	}
	return nil
}
