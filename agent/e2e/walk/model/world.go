// Package model says what a cluster must look like after the commands of a random walk. A world is a set of objects
// with facts. Commands that overlap, or whose outcome is unknown, give several possible worlds, and an observation must
// agree with at least one of them. The package has no clock and no I/O.
//
// The one rule for callers: forget a fact only if the documentation leaves it open, because the next observation then
// sets it unchecked.
package model

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// Kind is the type of an object.
type Kind string

// The kinds of objects, with the form of their IDs.
const (
	Container Kind = "container" // CTID
	Snapshot  Kind = "snapshot"  // CTID/NAME
	Volume    Kind = "volume"    // its source, which no rename changes
	Template  Kind = "template"  // PROJECT/NAME
	Project   Kind = "project"   // name
	Host      Kind = "host"      // name
	Pool      Kind = "pool"      // name of a storage pool
	Network   Kind = "network"   // name
	Cluster   Kind = "cluster"   // empty

	// No observation lists these. They are checked when a container is made of them.
	Backup  Kind = "backup"  // ID
	Archive Kind = "archive" // path of the file of backup export
	Image   Kind = "image"   // digest of a template

	// The cluster makes and deletes these by itself, so each observation replaces them.
	Orphan Kind = "orphan" // ID
	Plan   Kind = "plan"   // ID of a plan that waits for approval
)

// Names of facts. A container also has one fact for each setting, which is named after the flag.
const (
	State   = "state"   // Up, Stopped, Suspended, or a state that no command asks for
	Trashed = "trashed" // Yes or No
	Asleep  = "asleep"  // Yes or No; known only directly after a command
	Owner   = "host"
	Digest  = "digest"
	Files   = "files"    // the last write to the private layer, or to a volume
	Note    = "note"     // a file that commands write too
	Memory  = "memory"   // the last write to /dev/shm
	BootEnv = "boot env" // the setting env at the last boot

	// These are followed by one of Paths. A mount is the source of a volume, perhaps with ReadOnly, or else empty.
	Mount   = "mount "   // what the settings say
	Mounted = "mounted " // what the processes have
	Content = "content " // the Files of that volume, as the guest or a copy has them

	// Hint begins the name of a fact that can change at any time. It is never compared.
	Hint      = "now "
	Restarts  = Hint + "restarts"  // that the cluster reports after faults
	Failovers = Hint + "failovers" // that were begun
	Shared    = Hint + "shared"    // Yes if a failover needs no copy of the disks
)

// Values of facts.
const (
	Up        = "up" // running or asleep
	Stopped   = "stopped"
	Suspended = "suspended"
	Yes       = "yes"
	No        = "no"
	Empty     = "empty" // nothing was written
	ReadOnly  = ":ro"
)

// Paths returns the directories at which containers mount volumes.
func Paths() []string { return []string{"/v1", "/v2"} }

// Key identifies an object.
type Key struct {
	Kind Kind
	ID   string
}

// String returns the kind and the ID.
func (k Key) String() string { return string(k.Kind) + " " + k.ID }

// Facts is what is known of an object. An absent fact is unknown.
type Facts map[string]string

// Forget makes facts unknown.
func (f Facts) Forget(names ...string) {
	for _, name := range names {
		delete(f, name)
	}
}

// Take copies facts from another object. Those that are unknown there become unknown.
func (f Facts) Take(from Facts, names ...string) {
	for _, name := range names {
		f.TakeAs(name, from, name)
	}
}

// TakeAs is Take for one fact that has another name in the other object.
func (f Facts) TakeAs(name string, from Facts, other string) {
	value, known := from[other]
	if !known {
		delete(f, name)
		return
	}
	f[name] = value
}

// Is reports whether a fact is known to have the value.
func (f Facts) Is(name, value string) bool {
	have, known := f[name]
	return known && have == value
}

// Prefixes of values that are patterns.
const (
	containing = "something with "
	lacking    = "something without "
)

// With returns a value that agrees with every value that contains part.
func With(part string) string { return containing + part }

// Without returns a value that agrees with every value that does not contain part.
func Without(part string) string { return lacking + part }

func agrees(want, got string) bool {
	if part, ok := strings.CutPrefix(want, containing); ok {
		return strings.Contains(got, part)
	}
	if part, ok := strings.CutPrefix(want, lacking); ok {
		return !strings.Contains(got, part)
	}
	return want == got
}

// World is one state that the cluster may be in, or an observation.
type World map[Key]Facts

// Get returns the facts of an object, or nil if it does not exist.
func (w World) Get(kind Kind, id string) Facts { return w[Key{kind, id}] }

// Put adds or replaces an object.
func (w World) Put(kind Kind, id string, facts Facts) { w[Key{kind, id}] = facts }

// Delete removes an object.
func (w World) Delete(kind Kind, id string) { delete(w, Key{kind, id}) }

// IDs returns the sorted IDs of the objects of a kind.
func (w World) IDs(kind Kind) []string {
	return w.Where(kind, func(Facts) bool { return true })
}

// Where returns the sorted IDs of those objects of a kind for which keep is true.
func (w World) Where(kind Kind, keep func(Facts) bool) (ids []string) {
	for key, facts := range w {
		if key.Kind == kind && keep(facts) {
			ids = append(ids, key.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// Clone returns a deep copy.
func (w World) Clone() World {
	clone := make(World, len(w))
	for key, facts := range w {
		clone[key] = maps.Clone(facts)
	}
	return clone
}

func (w World) equal(other World) bool { return maps.EqualFunc(w, other, maps.Equal) }

func (w World) keys() []Key {
	return slices.SortedFunc(maps.Keys(w), func(a, b Key) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.ID, b.ID))
	})
}

// Common returns the objects and the facts on which all worlds agree.
func Common(worlds []World) World {
	common := worlds[0].Clone()
	for _, w := range worlds[1:] {
		for key, facts := range common {
			if w[key] == nil {
				delete(common, key)
				continue
			}
			maps.DeleteFunc(facts, func(name, value string) bool { return !w[key].Is(name, value) })
		}
	}
	return common
}
