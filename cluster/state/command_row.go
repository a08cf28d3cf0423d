package state

import (
	"reflect"
	"slices"
)

// Flag is a property of a command that code other than its apply method acts on.
type Flag uint

const (
	// FreesSpace commands free disk space, report on or finish work in progress, or revoke access. Only they are
	// accepted while the only voter's disk is full.
	FreesSpace Flag = 1 << iota
	// Awaited commands are those on which other hosts must act at once.
	Awaited
	// RaisesLevel commands of a host may be the first of a feature level, because they follow from what a user has
	// asked for: an upload, or a disk quota.
	RaisesLevel
	// recordsFact commands may raise the usage beyond a quota, because they record what a host already has.
	recordsFact
)

// In reports whether a command has the flag.
func (f Flag) In(c Command) bool {
	r := rowOf(c)
	if r.flags&f != 0 {
		return true
	}
	return r.conditional&f != 0 && r.condition(c)
}

// HostResult returns a pointer to decode the result of a host command into. In such a command, a host reports about
// itself, its containers or its operations. The result is nil for a command that only the leader commits.
func HostResult(c Command) any {
	if result := rowOf(c).result; result != nil {
		return reflect.New(result).Interface()
	}
	return nil
}

// MaySend reports whether a host may send a command to the leader.
func (s *State) MaySend(host string, c Command) bool {
	allows := rowOf(c).sender
	return allows != nil && allows(s, c, host)
}

// row describes one type of command.
type row struct {
	typ         reflect.Type
	flags       Flag
	conditional Flag // further flags of the commands that meet the condition
	condition   func(Command) bool
	sender      sender       // nil unless it is a host command
	result      reflect.Type // of a host command
}

func rowOf(c Command) row { return commands[kinds[reflect.TypeOf(c)]] }

// command returns the row of the commands of type C.
func command[C Command](options ...option) row {
	r := row{typ: reflect.TypeFor[C]()}
	for _, o := range options {
		o.addTo(&r)
	}
	return r
}

// option is an optional part of a row: a Flag, or the result of when or sentBy.
type option interface{ addTo(*row) }

type optionFunc func(*row)

func (f Flag) addTo(r *row)       { r.flags |= f }
func (o optionFunc) addTo(r *row) { o(r) }

// when gives a flag only to the commands that meet a condition.
func when[C Command](condition func(C) bool, f Flag) optionFunc {
	return func(r *row) {
		r.conditional = f
		r.condition = func(c Command) bool { return condition(c.(C)) }
	}
}

// sentBy declares a host command, whose result points to a Result.
func sentBy[Result any](allows sender) optionFunc {
	return func(r *row) {
		r.sender = allows
		r.result = reflect.TypeFor[Result]()
	}
}

// sender reports whether a host may send a command.
type sender func(s *State, c Command, host string) bool

// itsHost allows the host in the command's field Host.
func itsHost(_ *State, c Command, host string) bool { return field(c, "Host") == host }

// namedHost allows the host in the command's field Name.
func namedHost(_ *State, c Command, host string) bool { return field(c, "Name") == host }

// itsParty allows the two hosts of the operation in the command's field Operation.
func itsParty(s *State, c Command, host string) bool {
	op := s.Operation(field(c, "Operation"))
	return op == nil || op.From == host || op.To == host // the command itself refuses an unknown operation
}

// onlyHolder allows the one host that has the template of a PutTemplate.
func onlyHolder(_ *State, c Command, host string) bool {
	return slices.Equal(c.(PutTemplate).Template.Hosts, []string{host})
}

func anyHost(*State, Command, string) bool { return true }

// field returns a string field of a command. It panics if there is none.
func field(c Command, name string) string {
	return reflect.ValueOf(c).FieldByName(name).Interface().(string)
}
