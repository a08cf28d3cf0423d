package setting

import "github.com/vzcluster/vzcluster/cluster"

// Copies says what becomes of a setting when another container is made of its container.
type Copies struct {
	Clone Decision
	// Restore applies to a backup that is restored beside its container: under another name or in another project.
	Restore Decision
	Move    Decision // to another project
}

// Decision is what a copy does with a setting.
type Decision string

// The decisions.
const (
	Kept    Decision = "kept"
	Reset   Decision = "reset"   // the copy has no value, unless the request gives it one
	Renewed Decision = "renewed" // the value identifies a container, so the state gives the copy one of its own
	Refused Decision = "refused" // it is kept, but the state refuses the copy if that may not use the value
)

// ForClone returns the settings that a clone takes from its original.
func ForClone(original cluster.Spec) cluster.Spec {
	for _, s := range All() {
		if s.Copies.Clone == Reset || s.Copies.Clone == Renewed {
			original = s.without(original)
		}
	}
	return original
}

// ForRestoredCopy returns the settings that a restored copy takes from a backup, and the flags of those that it loses.
// The renewed ones stay, because the state derives the new values from them.
func ForRestoredCopy(saved cluster.Spec) (_ cluster.Spec, lost []string) {
	for _, s := range All() {
		if s.Copies.Restore != Reset {
			continue
		}
		next := s.without(saved)
		if len(saved.Changes(&next)) > 0 {
			lost = append(lost, "--"+s.Flag())
		}
		saved = next
	}
	return saved, lost
}

// without returns a spec in which the setting has no value.
func (s *Setting) without(spec cluster.Spec) cluster.Spec {
	keys := []string{s.Key}
	switch s.Key {
	case "ip":
		keys = []string{"addresses", "dhcp"}
	case "ha":
		keys = []string{"rpo"}
	}
	for _, key := range keys {
		spec, _ = spec.With(cluster.Values{key: new(cluster.Spec).Value(key)}) // the value comes from a Spec
	}
	return spec
}
