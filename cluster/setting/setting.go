// Package setting declares each setting of a container once, in one table. The flags of create and set, the bodies of
// POST and PATCH, manifests, permissions, `show`, `export` and the references derive from it.
//
// The one rule for callers: package state validates what it stores, and never imports this package. Replaying the log
// therefore does not depend on the table.
package setting

import (
	"cmp"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// Setting is one row of the table. Unless it has get and add, it stands for the field of cluster.Spec that has its key.
type Setting struct {
	Key      string // in the API
	Kind     Kind
	Default  string // of a new container, as text; empty: the zero value
	Min, Max int64  // of a number, in the unit of its field; 0: no bound. A value of 0 may also mean "no limit".
	Help     string // for the flag of set, with the placeholder in back quotes
	NewHelp  string // replaces Help for a new container
	Group    string // the heading of the flag
	Access   Access
	Ceiling  Ceiling
	Effect   Effect
	Copies   Copies

	Flags []string // the name of the flag and its aliases; nil: only Name
	Label string   // in `show`; empty: derived from the key
	Zero  string   // what `show` prints for a limit of 0; empty: no line

	// ByValue marks a list for which package confine decides entry by entry. Access is then what a usual entry needs.
	ByValue bool
	// Edit marks a row that adds to or removes from the list of another row. It has no value of its own.
	Edit bool
	// Remove returns the key and the word of a patch that remove one element of a list. Only a row whose values are
	// added to the current ones has it.
	Remove func(element string) (key, word string)

	get func(*cluster.Spec) any
	add func(spec *cluster.Spec, value any)
}

// Access says who, other than an administrator, may change a setting. The zero value admits nobody.
type Access struct {
	Scope  Scope
	Action string // except for ProjectScope: completes "user NAME may not ..."
}

// Scope is where a user must have the role of an operator.
type Scope string

// The scopes.
const (
	ProjectScope Scope = "project" // in the container's project, or in the whole cluster
	ClusterScope Scope = "cluster"
	AdminScope   Scope = "admin" // nowhere: only an administrator of the cluster may change the setting
)

// Ceiling bounds a number for the users of a project. They may keep a higher value that the container has. A
// maximum of the project replaces it.
type Ceiling struct {
	Name     string // in messages; empty: the setting has no ceiling
	Most     int64  // 0: the current value, if there is one
	Required bool   // 0 means no limit, so they may not set it
}

// Effect says when a change of a setting takes effect.
type Effect string

// The effects.
const (
	AtOnce      Effect = ""
	AtNextStart Effect = "next-start"
	AtCreation  Effect = "creation" // it cannot be changed
)

// Name returns the key in a manifest.
func (s *Setting) Name() string { return strings.ReplaceAll(s.Key, "_", "-") }

// Flag returns the name of the flag, without dashes.
func (s *Setting) Flag() string {
	if s.Flags != nil {
		return s.Flags[0]
	}
	return s.Name()
}

// ForCreate reports whether a request for a new container can have the setting.
func (s *Setting) ForCreate() bool { return !s.Edit }

// ForSet reports whether a change of a container can have the setting.
func (s *Setting) ForSet() bool { return s.Effect != AtCreation }

// Get returns the value that spec has, with the type Kind.Type. It returns nil for an Edit.
func (s *Setting) Get(spec *cluster.Spec) any {
	if s.get != nil {
		return s.get(spec)
	}
	return spec.Value(s.Key)
}

// Words returns the value that spec has as text, which Patch.Parse reads back exactly.
func (s *Setting) Words(spec *cluster.Spec) []string { return s.Kind.format(s.Get(spec)) }

// Show returns the label and the rounded value that `show` prints for a limit. An empty value needs no line.
func (s *Setting) Show(spec *cluster.Spec) (label, value string) {
	label = cmp.Or(s.Label, strings.ReplaceAll(s.Key, "_", " "))
	switch v := s.Get(spec); {
	case v == s.Get(&cluster.Spec{}):
		return label, s.Zero
	case s.Kind.show != nil:
		return label, s.Kind.show(v)
	}
	return label, s.Words(spec)[0]
}

// All returns the table, in the order of the help. The caller must not change it.
func All() []*Setting { return table() }

// Find returns the setting that has a key or a name, or nil.
func Find(key string) *Setting {
	key = strings.ReplaceAll(key, "-", "_")
	if i := slices.IndexFunc(All(), func(s *Setting) bool { return s.Key == key }); i >= 0 {
		return All()[i]
	}
	return nil
}

// Where returns the settings for which keep is true.
func Where(keep func(*Setting) bool) []*Setting {
	return slices.DeleteFunc(slices.Clone(All()), func(s *Setting) bool { return !keep(s) })
}

// In returns the settings of a part of cluster.Spec, such as cluster.Limits{}.
func In(part any) []*Setting {
	fields := cluster.ValuesOf(part)
	return Where(func(s *Setting) bool { return fields[s.Key] != nil })
}

// Defaults returns the spec of a new container for which the user has chosen nothing.
func Defaults() cluster.Spec {
	p := Patch{}
	for _, s := range All() {
		if s.Default != "" {
			_ = p.Parse(s, s.Default) // TestTable checks the defaults
		}
	}
	spec, _ := p.Apply(cluster.Spec{})
	return spec
}
