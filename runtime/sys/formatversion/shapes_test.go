package formatversion

import (
	"crypto/sha256"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/sys/formatversion/formattest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// storedTypes lists, for each file that reads stored data, the types that it decodes. Package state guards the commands
// of the raft log itself.
var storedTypes = map[string]string{
	"agent/connect.go":                                   "connection; runtime.Rollback",
	"agent/init.go":                                      "state.InitCluster",
	"agent/leave.go":                                     "leaveMarker",
	"agent/notify/quorum.go":                             "cluster.DeliveryStatus",
	"agent/ownership/cached.go":                          "cluster.OwnerRecord",
	"agent/ownership/store.go":                           "cluster.OwnerRecord; cluster.Orphan",
	"agent/peer/book.go":                                 "Contact",
	"agent/recovery/disk.go":                             "record",
	"agent/timeline/recorder.go":                         "spool",
	"agent/worker/applied/boot.go":                       "bootRecord",
	"agent/worker/applied/records.go":                    "State",
	"agent/worker/operations/backup/manifest.go":         "manifest",
	"agent/worker/network/floating/records.go":           "recordFile; claim",
	"agent/worker/lease/renewer.go":                      "leaseFile; takeoverFile",
	"agent/worker/usage/meter/meter.go":                  "tally",
	"agent/worker/usage/monitor/usage.go":                "load.Track",
	"agent/worker/disks/replica/keeper.go":               "label",
	"cluster/raftstore/mark.go":                          "Mark",
	"cluster/state/snapshot.go":                          "snapshot",
	"cluster/trust/identity.go":                          "Roster",
	"cmd/internal/contexts/store.go":                     "File",
	"migrate/journal.go":                                 "journal",
	"runtime/files/restic/tree/repair.go":                "detail",
	"runtime/checkpoint/summary.go":                      "runtime.CPUClass; runtime.Footprint; runtime.Origin",
	"runtime/checkpoint/keep/tmpfs/tmpfs.go":             "summary",
	"runtime/checkpoint/keep/innernet/innernet.go":       "configuration",
	"runtime/checkpoint/keep/overlays/overlays.go":       "Overlay",
	"runtime/checkpoint/keep/runtimes/runtimes.go":       "Record",
	"runtime/checkpoint/keep/tcp/tcp.go":                 "state",
	"runtime/checkpoint/keep/process/state.go":           "state",
	"runtime/checkpoint/keep/namespaces/namespaces.go":   "State",
	"runtime/checkpoint/keep/files/deleted.go":           "deletedFile",
	"runtime/checkpoint/keep/files/deleted_restore.go":   "undoRecord",
	"runtime/checkpoint/keep/descriptors/descriptors.go": "fdState",
	"runtime/checkpoint/keep/cgroups/cgroups.go":         "subCgroup",
	"runtime/disk/pool/directory/marker.go":              "pool.Definition",
	"migrate/seals.go":                                   "fingerprints",
	"runtime/disk/changes/record.go":                     "record",
	"runtime/disk/pool/set.go":                           "Definition",
	"runtime/disk/standby/copy.go":                       "state",
	"runtime/disk/standby/journal.go":                    "DiskInfo",
	"runtime/engine/identity.go":                         "runtime.Identity",
	"runtime/engine/openfiles.go":                        "openfiles.Version",
	"runtime/engine/sleeper.go":                          "runtime.Sleep",
	"runtime/host/handover/handover.go":                  "record",
	"runtime/template/bundle.go":                         "manifest",
	"runtime/template/store.go":                          "Info",
	"runtime/network/host/converge/records.go":           "record; desired.Owned; desired.Container",
	"runtime/network/state.go":                           "layout",
	"runtime/checkpoint/keep/network/firewall.go":        "Firewall",
	"runtime/network/tunnels.go":                         "tunnelsFile",
}

// notOurFormats matches the files that read the formats of other programs, temporary files, or test data.
var notOurFormats = regexp.MustCompile(`^(agent/(agenttest|e2e|lab)|cmd/vz\w+|runtime/runc)/|` +
	`^runtime/sys/formatversion/|^cluster/raftstore/format.go$|^runtime/template/(oci|config|spool).go$`)

var must = testenv.Must

// shapes describes types by their source, because most stored types are not exported.
type shapes struct {
	t        *testing.T
	root     string
	packages map[string]map[string]*ast.File // by directory and by name
	lines    map[string]bool
	seen     map[string]bool
}

func (s *shapes) files(dir string) map[string]*ast.File {
	if s.packages[dir] == nil {
		s.packages[dir] = map[string]*ast.File{}
		entries, err := os.ReadDir(filepath.Join(s.root, dir))
		must(s.t, err)
		for _, e := range entries {
			if name := e.Name(); strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go") {
				s.packages[dir][name], err = parser.ParseFile(token.NewFileSet(), filepath.Join(s.root, dir, name), nil,
					parser.SkipObjectResolution)
				must(s.t, err)
			}
		}
	}
	return s.packages[dir]
}

// declare adds a named type. It reports false if the package has no such type.
func (s *shapes) declare(dir, name string) bool {
	id := dir + "." + name
	if s.seen[id] {
		return true
	}
	for _, f := range s.files(dir) {
		for _, d := range f.Decls {
			if d, ok := d.(*ast.GenDecl); ok && d.Tok == token.TYPE {
				for _, spec := range d.Specs {
					if spec := spec.(*ast.TypeSpec); spec.Name.Name == name {
						s.seen[id] = true
						s.describe(dir, f, id, spec.Type)
					}
				}
			}
		}
	}
	return s.seen[id]
}

// describe adds one line for each stored field of a struct, or one for any other type.
func (s *shapes) describe(dir string, f *ast.File, id string, e ast.Expr) {
	fields, ok := e.(*ast.StructType)
	if !ok {
		s.lines[id+" "+types.ExprString(e)] = true
		s.follow(dir, f, id, e)
		return
	}
	for _, field := range fields.Fields.List {
		var tag reflect.StructTag
		if field.Tag != nil {
			tag = reflect.StructTag(strings.Trim(field.Tag.Value, "`"))
		}
		key := tag.Get("json") + tag.Get("yaml")
		if key == "-" || tag.Get("since") != "" { // a feature level is a decision
			continue
		}
		if len(field.Names) == 0 {
			s.describe(dir, f, id+".("+key+")", field.Type)
		}
		for _, name := range field.Names {
			if !name.IsExported() {
				continue
			}
			if key == "" || key[0] == ',' {
				s.describe(dir, f, id+"."+name.Name+key, field.Type)
			} else {
				s.describe(dir, f, id+"."+key, field.Type)
			}
		}
	}
}

// follow adds those of our types that an expression names. It reports whether there is one.
func (s *shapes) follow(dir string, f *ast.File, id string, e ast.Expr) (found bool) {
	ast.Inspect(e, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.StructType:
			s.describe(dir, f, id+"[]", n)
		case *ast.Ident:
			found = s.declare(dir, n.Name) || found
		case *ast.SelectorExpr:
			for _, i := range f.Imports {
				to, ours := strings.CutPrefix(strings.Trim(i.Path.Value, `"`), "github.com/vzcluster/vzcluster/")
				as := path.Base(to)
				if i.Name != nil {
					as = i.Name.Name
				}
				if ours && as == types.ExprString(n.X) {
					found = s.declare(to, n.Sel.Name) || found
				}
			}
		default:
			return true
		}
		return false
	})
	return found
}

func currentShapes(t *testing.T) []string {
	s := &shapes{t, formattest.Root(t), map[string]map[string]*ast.File{}, map[string]bool{}, map[string]bool{}}
	for file, names := range storedTypes {
		dir := path.Dir(file)
		for name := range strings.FieldsFuncSeq(names, func(r rune) bool { return r == ';' }) {
			e, err := parser.ParseExpr(name)
			must(t, err)
			if f := s.files(dir)[path.Base(file)]; f == nil || !s.follow(dir, f, "", e) {
				t.Errorf("%s has no type %s; correct storedTypes", file, name)
			}
		}
	}
	return slices.Sorted(maps.Keys(s.lines))
}

// renamed applies the lines "rename OLD NEW" of decisions to shapes, in order. The name of a package or a type is not
// stored, so its fields are still compared after it has moved.
func renamed(shapes, decisions string) string {
	for _, names := range regexp.MustCompile(`(?m)^rename (\S+) (\S+)$`).FindAllStringSubmatch(decisions, -1) {
		old := regexp.MustCompile(`\b` + regexp.QuoteMeta(names[1]) + `\b`)
		shapes = old.ReplaceAllLiteralString(shapes, names[2])
	}
	return shapes
}

// undecided returns the differences between two lists of shapes for which there is no line in decisions.
func undecided(was, is []string, decisions string) (changes []string) {
	for sign, lists := range map[string][2][]string{"+ ": {is, was}, "- ": {was, is}} {
		for _, line := range lists[0] {
			if !slices.Contains(lists[1], line) && !regexp.MustCompile(
				`(?m)^`+regexp.QuoteMeta(sign+line)+` # (compatible|version \d+): \S`).MatchString(decisions) {
				changes = append(changes, sign+line)
			}
		}
	}
	slices.Sort(changes)
	return changes
}

// A stored type may differ from that of the latest release only with a recorded decision about its format version.
func TestFixtureShapes(t *testing.T) {
	is := currentShapes(t)
	if to := formattest.Destination(t); to != "" {
		must(t, os.WriteFile(filepath.Join(to, "shapes.txt"), []byte(strings.Join(is, "\n")+"\n"), 0o644))
	}
	all, _ := filepath.Glob("testdata/*/shapes.txt")
	if len(all) == 0 {
		t.Fatal("no release has a shapes.txt")
	}
	release := func(file string) string { return filepath.Base(filepath.Dir(file)) }
	number := func(file string) []int {
		n := make([]int, 3)
		_, _ = fmt.Sscanf(release(file), "%d.%d.%d", &n[0], &n[1], &n[2]) // the last part is optional
		return n
	}
	latest := slices.MaxFunc(all, func(a, b string) int { return slices.Compare(number(a), number(b)) })
	was, err := os.ReadFile(latest)
	must(t, err)
	file := "testdata/after-" + release(latest) + ".txt"
	decisions, _ := os.ReadFile(file) // it is created for the first decision
	released := renamed(strings.TrimSpace(string(was)), string(decisions))
	changes := undecided(strings.Split(released, "\n"), is, string(decisions))
	if changes != nil {
		t.Errorf("stored types have changed:\n%s\nIf %s is not released yet, write its fixtures again. Otherwise copy "+
			"each line to runtime/sys/formatversion/%s, followed by ' # compatible: REASON' or "+
			"' # version N: REASON'. docs/internals/formats.md explains the choice.",
			strings.Join(changes, "\n"), release(latest), file)
	}
}

func TestChangeOfShapeNeedsADecision(t *testing.T) {
	was, is := []string{"a.T.kept int", "a.T.size int"}, []string{"a.T.kept int", "a.T.new []int", "a.T.size string"}
	got := undecided(was, is, "+ a.T.new []int # compatible: only a hint\n- a.T.size int # version 2: \n")
	if want := []string{"+ a.T.size string", "- a.T.size int"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestEveryReaderOfStoredDataIsListed(t *testing.T) {
	decodes := regexp.MustCompile(`json\.Unmarshal\(|(json|gob)\.NewDecoder\(`)
	reads := regexp.MustCompile(`os\.(ReadFile|Open)\(|\breadFile\(`)
	declares := regexp.MustCompile(`checkpoint\.\w*JSON\w*\[`)
	tree := os.DirFS(formattest.Root(t))
	for _, top := range []string{"agent", "cluster", "cmd", "migrate", "runtime", "scheduler"} {
		must(t, fs.WalkDir(tree, top, func(file string, d fs.DirEntry, err error) error {
			if err == nil && (d.Name() == "node_modules" || d.Name() == "testdata") {
				return fs.SkipDir
			}
			if _, listed := storedTypes[file]; err != nil || listed || notOurFormats.MatchString(file) ||
				!strings.HasSuffix(file, ".go") || strings.HasSuffix(file, "_test.go") {
				return err
			}
			code, err := fs.ReadFile(tree, file)
			decodesFile := decodes.Match(code) && reads.Match(code)
			if decodesFile || declares.Match(code) {
				t.Errorf("%s seems to read stored data; add it to storedTypes and to docs/internals/formats.md", file)
			}
			return err
		}))
	}
}

func TestReleasedFixturesAreUnchanged(t *testing.T) {
	seals, _ := filepath.Glob("testdata/*/" + formattest.Seal)
	for _, seal := range seals {
		sums, err := os.ReadFile(seal)
		must(t, err)
		for line := range strings.Lines(string(sums)) {
			want, name, _ := strings.Cut(strings.TrimSpace(line), "  ")
			file := filepath.Join(filepath.Dir(seal), name)
			if content, err := os.ReadFile(file); err != nil || fmt.Sprintf("%x", sha256.Sum256(content)) != want {
				t.Errorf("%s belongs to a release and has changed; restore it", file)
			}
		}
	}
}
