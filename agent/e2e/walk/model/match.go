package model

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Difference is one way in which an observation contradicts a world.
type Difference struct {
	Object Key
	Text   string
}

// String returns the object and what is wrong with it.
func (d Difference) String() string { return d.Object.String() + " " + d.Text }

// maxWorlds bounds the work of a step. Beyond it, only what the worlds have in common is kept.
const maxWorlds = 8

// Match returns the worlds that agree with an observation, completed by it. If none does, it returns the closest ones
// with the differences of the first, and corrects them so that the walk can go on. It changes the given worlds.
func Match(worlds []World, seen World) (kept []World, differences []Difference) {
	for _, w := range worlds {
		found := w.adopt(seen)
		switch {
		case kept == nil || len(found) < len(differences):
			kept = []World{w}
			differences = found
		case len(found) == len(differences):
			kept = append(kept, w)
		}
	}
	if kept = distinct(kept); len(kept) > maxWorlds {
		kept = []World{Common(kept)}
	}
	return kept, differences
}

// adopt makes the world agree with an observation, and returns what it had to correct.
func (w World) adopt(seen World) (found []Difference) {
	for _, key := range w.keys() {
		listed := !slices.Contains([]Kind{Backup, Archive, Image}, key.Kind)
		if !listed || seen[key] != nil {
			continue
		}
		delete(w, key)
		if predicted(key.Kind) {
			found = append(found, Difference{key, "is missing"})
		}
	}

	for _, key := range seen.keys() {
		if w[key] == nil {
			w[key] = Facts{}
			if predicted(key.Kind) {
				found = append(found, Difference{key, "should not exist"})
			}
		}
		for _, name := range slices.Sorted(maps.Keys(seen[key])) {
			if !strings.HasPrefix(name, Content) {
				found = append(found, w.adoptFact(key, name, seen[key][name])...)
			}
		}
	}

	for _, ct := range seen.IDs(Container) {
		if facts := w.Get(Container, ct); facts[State] == Stopped {
			facts.Stop()
		}
		for _, path := range Paths() {
			if content, asked := seen.Get(Container, ct)[Content+path]; asked {
				found = append(found, w.adoptContent(ct, path, content)...)
			}
		}
	}
	return found
}

func predicted(kind Kind) bool { return kind != Orphan && kind != Plan }

func (w World) adoptFact(key Key, name, got string) []Difference {
	want, known := w[key][name]
	w[key][name] = got
	compared := known && predicted(key.Kind) && !strings.HasPrefix(name, Hint)
	if !compared || agrees(want, got) {
		return nil
	}
	return []Difference{{key, fmt.Sprintf("has %s %q, want %q", name, got, want)}}
}

// adoptContent compares what a guest has at a path with the volume that should be there. An empty content means that
// nothing is mounted.
func (w World) adoptContent(ct, path, content string) []Difference {
	key := Key{Container, ct}
	mount, known := w[key][Mounted+path]
	if content == "" {
		return w.adoptFact(key, Mounted+path, "")
	}
	if known && mount == "" {
		w[key].Forget(Mounted + path)
		return []Difference{{key, "has a volume at " + path + ", want none"}}
	}
	if !known {
		mount = w[key][Mount+path]
	}
	source, _ := Source(mount)
	if w.Get(Volume, source) == nil {
		return nil
	}
	w[key][Mounted+path] = mount
	found := w.adoptFact(Key{Volume, source}, Files, content)
	for i := range found {
		found[i] = Difference{key, "at " + path + ": " + found[i].String()}
	}
	return found
}
