package cluster

import (
	"cmp"
	"fmt"
	"reflect"
	"strconv"
	"strings"
)

// Level is a feature level. It numbers the releases that add a command, a field or a value to the replicated state, or
// that change a protocol between hosts. A host of one level understands all lower ones. Zero means FirstLevel.
type Level int

const (
	// FirstLevel is the level of all that has no mark, and of a host that reports none.
	FirstLevel Level = 1
	// OldestLevel is the level of release 0.1. It understands all that has no mark. Lower hosts are refused.
	OldestLevel Level = 2
	// CurrentLevel is the level of this build. The first addition after a release raises it by one.
	CurrentLevel Level = 3
)

// OrFirst returns l, or FirstLevel if l is not set.
func (l Level) OrFirst() Level { return max(l, FirstLevel) }

// WorksWith reports whether hosts of two levels can be in one cluster: both have at least OldestLevel, and they differ
// by at most one.
func (l Level) WorksWith(other Level) bool {
	lower := min(l, other)
	return lower >= OldestLevel && max(l, other) <= lower+1
}

// CheckPeer is the check in the handshake of a protocol. It fails with ErrNewer unless the level of this build works
// with that of a peer. Self is the name of this host.
func CheckPeer(self, peer string, level Level) error {
	if CurrentLevel.WorksWith(level) {
		return nil
	}
	older := self
	if level < CurrentLevel {
		older = peer
	}
	return Refuse(ErrNewer, "%s has feature level %d and %s has level %d, which are too far apart; upgrade %s",
		peer, level.OrFirst(), self, CurrentLevel, older)
}

// CheckRunsAt fails with ErrNewer if an agent of level own is too old for a cluster that uses level l. An own level of
// zero stands for this build.
func (l Level) CheckRunsAt(own Level) error {
	own = cmp.Or(own, CurrentLevel)
	if l <= own {
		return nil
	}
	return Refuse(ErrNewer, "this agent is too old for its cluster: the cluster already uses feature level %d, and "+
		"the agent supports level %d; install the version that the other hosts have", l, own)
}

// Leveled is a type that OldestLevel lacks, or of which it lacks some values. Since must have a value receiver.
type Leveled interface {
	// Since returns the lowest level that understands the value.
	Since() Level
}

// LevelOf returns the lowest level that understands the JSON of v. That is the highest level of the Leveled values in
// v, and of the fields with a tag such as `since:"3"` that the JSON includes.
func LevelOf(v any) Level { return levelOf(reflect.ValueOf(v)) }

func levelOf(v reflect.Value) Level {
	level := FirstLevel
	if kind := v.Kind(); kind == reflect.Pointer || kind == reflect.Interface {
		return levelOf(v.Elem())
	} else if kind == reflect.Invalid {
		return level
	}
	if v.Type().Implements(reflect.TypeFor[Leveled]()) && v.CanInterface() {
		level = v.Interface().(Leveled).Since().OrFirst()
	}
	switch v.Kind() {
	case reflect.Struct:
		for f, value := range v.Fields() {
			encoded := f.IsExported() || f.Anonymous
			if encoded && !omitted(f, value) {
				level = max(level, FieldLevel(f), levelOf(value))
			}
		}
	case reflect.Slice, reflect.Array:
		for i := 0; i < v.Len() && v.Type().Elem() != reflect.TypeFor[byte](); i++ {
			level = max(level, levelOf(v.Index(i)))
		}
	case reflect.Map:
		for key, value := range v.Seq2() {
			level = max(level, levelOf(key), levelOf(value))
		}
	}
	return level
}

// omitted reports whether a field needs no level, because it is zero, or because JSON leaves it out.
func omitted(f reflect.StructField, v reflect.Value) bool {
	tag := f.Tag.Get("json")
	if tag == "-" || v.IsZero() {
		return true
	}
	return strings.Contains(tag, ",omitempty") && nilIfEmpty(v).IsZero()
}

// FieldLevel returns the level in the since tag of a field, or FirstLevel.
func FieldLevel(f reflect.StructField) Level {
	n, _ := strconv.Atoi(f.Tag.Get("since"))
	return Level(n).OrFirst()
}

// Since implements Leveled. A key counts even if its value is zero, because an older agent rejects the key.
func (v Values) Since() (level Level) {
	for key := range v {
		level = max(level, FieldLevel(specFields()[key]))
	}
	return level
}

// maxNamedHosts keeps a message about a large cluster readable.
const maxNamedHosts = 20

// HostNames lists the names of hosts for a message.
func HostNames(hosts []*Host) string {
	var names []string
	for _, h := range hosts[:min(len(hosts), maxNamedHosts)] {
		names = append(names, h.Name)
	}
	if more := len(hosts) - len(names); more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names, ", "), more)
	}
	return strings.Join(names, ", ")
}

// IsUnknownField reports whether err says that JSON has a field which this build lacks. Package json has no type for
// that error.
func IsUnknownField(err error) bool {
	return err != nil && strings.Contains(err.Error(), `unknown field "`)
}
