package state

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	gotoken "go/token"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// releasedLevel is the level of the last release. Nothing may be added to it, or removed from it.
const releasedLevel cluster.Level = 2

var update = flag.Bool("update", false, "rewrite the unreleased lines of testdata/levels.txt")

// schema holds the lowest level at which each command, field and enumeration value can occur.
type schema struct {
	t     *testing.T
	items map[string]cluster.Level
	types map[reflect.Type]cluster.Level
}

func (sc schema) add(item string, level cluster.Level) {
	sc.items[item] = min(level, cmp.Or(sc.items[item], level))
}

// addType adds what a type consists of, given that the type occurs from a level.
func (sc schema) addType(typ reflect.Type, level cluster.Level) {
	if typ.Kind() != reflect.Pointer {
		level = max(level, cluster.LevelOf(reflect.Zero(typ).Interface()))
	}
	if known, ok := sc.types[typ]; ok && known <= level {
		return
	}
	sc.types[typ] = level
	leveled := reflect.TypeFor[cluster.Leveled]()
	if reflect.PointerTo(typ).Implements(leveled) && !typ.Implements(leveled) {
		sc.t.Errorf("%s.Since needs a value receiver", typ)
	}
	switch typ.Kind() {
	case reflect.Map:
		sc.addType(typ.Key(), level)
		fallthrough
	case reflect.Pointer, reflect.Slice, reflect.Array:
		sc.addType(typ.Elem(), level)
	case reflect.Struct:
		for f := range typ.Fields() {
			key, options, _ := strings.Cut(f.Tag.Get("json"), ",")
			if key == "-" || !f.IsExported() && !f.Anonymous {
				continue
			}
			omitted := strings.Contains(options, "omitzero") || strings.Contains(options, "omitempty") &&
				f.Type.Kind() != reflect.Struct && f.Type.Kind() != reflect.Array
			if cluster.FieldLevel(f) > level && (!omitted || key == "") {
				sc.t.Errorf("%s.%s needs a JSON name and omitzero, because older agents reject its key", typ, f.Name)
			}
			since := max(level, cluster.FieldLevel(f))
			sc.add(fmt.Sprintf("field %s %s %s", typ, cmp.Or(key, "(embedded)"), f.Type), since)
			sc.addType(f.Type, since)
		}
	}
}

// addValues adds the string constants of the types that were added.
func (sc schema) addValues() {
	byName := map[string]reflect.Type{}
	for typ := range sc.types {
		byName[typ.String()] = typ
	}
	own, _ := filepath.Glob("../*.go")
	below, _ := filepath.Glob("../*/*.go")
	for _, path := range append(own, below...) {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(gotoken.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			sc.t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			spec, _ := node.(*ast.ValueSpec)
			if spec == nil || len(spec.Values) != 1 {
				continue
			}
			typ := byName[fmt.Sprintf("%s.%v", file.Name, spec.Type)]
			literal, _ := spec.Values[0].(*ast.BasicLit)
			if literal != nil && typ != nil && typ.Kind() == reflect.String {
				text, _ := strconv.Unquote(literal.Value)
				level := cluster.LevelOf(reflect.ValueOf(text).Convert(typ).Interface())
				sc.add(fmt.Sprintf("value %s %s", typ, literal.Value), max(level, sc.types[typ]))
			}
		}
	}
}

// An older agent would stop at an addition that has no level, or apply it differently. See docs/internals/versions.md.
func TestLevels(t *testing.T) {
	const path = "testdata/levels.txt"
	sc := schema{t, map[string]cluster.Level{}, map[reflect.Type]cluster.Level{}}
	for kind, r := range commands {
		typ := r.typ
		sc.addType(typ, cluster.FirstLevel)
		sc.add(fmt.Sprintf("command %s %d", typ, kind), sc.types[typ])
	}
	sc.addType(reflect.TypeFor[snapshot](), cluster.FirstLevel)
	sc.addValues()
	var lines []string
	for _, item := range slices.Sorted(maps.Keys(sc.items)) {
		if lines = append(lines, fmt.Sprintf("%d %s\n", sc.items[item], item)); sc.items[item] > cluster.CurrentLevel {
			t.Errorf("%s has level %d; raise cluster.CurrentLevel", item, sc.items[item])
		}
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	recorded := slices.Collect(strings.Lines(string(text)))
	compare := func(from, to []string, released string) {
		for _, line := range from {
			var level cluster.Level
			if _, _ = fmt.Sscan(line, &level); slices.Contains(to, line) {
				continue
			}
			if level <= releasedLevel {
				t.Errorf("%s:\n%s", released, line)
			} else if !*update {
				t.Errorf("%s is out of date; run this test with -update:\n%s", path, line)
			}
		}
	}
	compare(lines, recorded, fmt.Sprintf(`this is new, and its level is released; give it the tag since:"%d", or `+
		"a Since method", releasedLevel+1))
	compare(recorded, lines, "this is released and must stay; if only a Go name has changed, edit "+path)
	if *update && !t.Failed() {
		if err := os.WriteFile(path, []byte(strings.Join(lines, "")), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// withLevels returns a cluster whose hosts h1, h2 and h3 have reported levels, and which has the unused token "t4".
func withLevels(t *testing.T, levels ...cluster.Level) *State {
	s := must(t, NewState(), append(threeHosts(), AddToken{token("t4")})...)
	for i, level := range levels {
		s = must(t, s, UpdateHost{Name: testHost(i + 1).Name, Level: level, Version: fmt.Sprint("0.", level)})
	}
	return s
}

func joinAt(level cluster.Level) AddHost {
	h := testHost(4)
	h.Level = level
	return AddHost{Host: h, TokenID: "t4", At: at(3)}
}

func TestLevelRules(t *testing.T) {
	for name, c := range map[string]struct {
		levels   []cluster.Level
		commands []Command // only the last may be refused
		refusal  string
	}{
		"a raise":                  {[]cluster.Level{2, 2, 3}, []Command{RaiseLevel{2}, RaiseLevel{1}, joinAt(2)}, ""},
		"a raise with older hosts": {[]cluster.Level{1, 2, 1}, []Command{RaiseLevel{2}}, "upgrade h1, h3 first"},
		"a join before the raise":  {[]cluster.Level{2, 2, 2}, []Command{joinAt(1), RaiseLevel{2}}, "upgrade h4 first"},
		"a join after the raise":   {[]cluster.Level{2, 2, 2}, []Command{RaiseLevel{2}, joinAt(1)}, "too old"},
		"the level does not fall": {
			[]cluster.Level{2, 2, 2}, []Command{RaiseLevel{2}, RaiseLevel{1}, joinAt(1)}, "too old",
		},
		"a join of the next level": {[]cluster.Level{1, 1, 1}, []Command{joinAt(2)}, ""},
		"a join two levels ahead":  {[]cluster.Level{2, 1, 2}, []Command{joinAt(3)}, "too new"},
		"a join two levels behind": {[]cluster.Level{2, 3, 2}, []Command{joinAt(1)}, "too old"},
		"a downgrade before a raise": {
			[]cluster.Level{2, 2, 2}, []Command{UpdateHost{Name: "h2", Level: 1}, RaiseLevel{2}}, "upgrade h2 first",
		},
	} {
		last := len(c.commands) - 1
		_, _, err := must(t, withLevels(t, c.levels...), c.commands[:last]...).Apply(c.commands[last])
		if c.refusal == "" && err != nil ||
			c.refusal != "" && (!errors.Is(err, cluster.ErrNewer) || !strings.Contains(err.Error(), c.refusal)) {
			t.Errorf("%s: got %v, want %q", name, err, c.refusal)
		}
	}
}

func TestSnapshotOfAHigherLevelIsRefused(t *testing.T) {
	next := cluster.CurrentLevel + 1
	s := withLevels(t, next, next, next)
	if _, err := ReadState(strings.NewReader(dump(t, s))); err != nil {
		t.Errorf("while the level is unused: %v", err)
	}
	s = must(t, s, RaiseLevel{next})
	if _, err := ReadState(strings.NewReader(dump(t, s))); !errors.Is(err, cluster.ErrNewer) {
		t.Errorf("after its first use: %v", err)
	}
}

func TestDescribeUpgrade(t *testing.T) {
	for want, s := range map[string]*State{
		"": withLevels(t, 2, 2, 2),
		"0.3 on h2; 0.2 on h1, h3. Upgrade h1, h3 to use the new features": withLevels(t, 2, 3, 2),

		"0.2 on h1, h3; 0.2.1 on h2": must(t, withLevels(t, 2, 2, 2), UpdateHost{Name: "h2", Version: "0.2.1"}),
		"0.2 on h1, h3; 0.1 on h2. " +
			"Upgrade h2: the cluster already uses features that need a newer agent": withLevels(t, 2, 1, 2),
		"0.4 on h1; 0.3 on h2; 0.2 on h3. " +
			"Upgrade h3 now: migration and replication with the newest hosts are refused": withLevels(t, 4, 3, 2),
	} {
		if got := s.DescribeUpgrade(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
