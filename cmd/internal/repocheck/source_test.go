package repocheck

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
	"unicode/utf8"
)

// sourceFaults applies check to every Go file of a checkout, including tests and test programs.
func sourceFaults(t *testing.T, root fs.FS, check func(name, text string) []string) (faults []string) {
	t.Helper()
	err := fs.WalkDir(root, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (name == ".git" || name == "out" || entry.Name() == "node_modules"):
			return fs.SkipDir
		case path.Ext(name) != ".go":
			return nil
		}
		text, err := fs.ReadFile(root, name)
		faults = append(faults, check(name, string(text))...)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return faults
}

var (
	firstWord = regexp.MustCompile(`^(?:An? |The )?(\w*)`)
	testName  = regexp.MustCompile(`^(Test|Fuzz|Benchmark|Example)([A-Z_]|$)`)
)

// docNameFaults reports doc comments that do not begin with the name of their declaration, as after a rename. The
// comment of a group may begin with anything, and that of a test with anything but the name of another test.
func docNameFaults(name, text string) (faults []string) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, name, text, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return []string{err.Error()}
	}
	check := func(doc *ast.CommentGroup, id *ast.Ident) {
		first := firstWord.FindStringSubmatch(doc.Text())[1]
		if doc.Text() == "" || first == id.Name || testName.MatchString(id.Name) && !testName.MatchString(first) {
			return
		}
		faults = append(faults, fmt.Sprintf("%s: begin this comment with %s", files.Position(doc.Pos()), id.Name))
	}
	for _, decl := range file.Decls {
		switch decl := decl.(type) {
		case *ast.FuncDecl:
			check(decl.Doc, decl.Name)
		case *ast.GenDecl:
			if decl.Lparen.IsValid() {
				continue
			}
			switch spec := decl.Specs[0].(type) {
			case *ast.TypeSpec:
				check(decl.Doc, spec.Name)
			case *ast.ValueSpec:
				if len(spec.Names) == 1 && spec.Names[0].Name != "_" {
					check(decl.Doc, spec.Names[0])
				}
			}
		}
	}
	return faults
}

func TestArchitectureDocNames(t *testing.T) {
	report(t, sourceFaults(t, os.DirFS(repository), docNameFaults))
}

// testVariable matches code that reads a variable of ours.
var testVariable = regexp.MustCompile(`os\.(?:Getenv|LookupEnv)\("(VZCLUSTER_\w+)"\)`)

// switchFaults reports tests with a switch of their own, which no workflow would set. The scheduler's traces are
// exempt: they are data that the repository cannot hold.
func switchFaults(name, text string) (faults []string) {
	for _, m := range testVariable.FindAllStringSubmatch(text, -1) {
		if strings.HasSuffix(name, "_test.go") && m[1] != "VZCLUSTER_TRACES" {
			faults = append(faults, fmt.Sprintf("%s reads %s, which no workflow sets; use runtime/testenv", name, m[1]))
		}
	}
	return faults
}

func TestArchitectureTestSwitches(t *testing.T) {
	report(t, sourceFaults(t, os.DirFS(repository), switchFaults))
}

// entryFaults reports code that spells the name of a disk. Checkpoints and templates have other files that end in .img.
func entryFaults(name, text string) []string {
	usesDisks := withinAny(path.Dir(name),
		[]string{"agent/worker/...", "agent/ownership", "migrate", "runtime/disk/...", "runtime/rootfs/..."})
	exempt := strings.HasSuffix(name, "_test.go") || within(path.Dir(name), "runtime/disk/pool/...")
	if usesDisks && !exempt && strings.Contains(text, `.img"`) {
		return []string{name + " spells the name of a disk; use runtime/disk/entry"}
	}
	return nil
}

func TestArchitectureEntries(t *testing.T) {
	report(t, sourceFaults(t, os.DirFS(repository), entryFaults))
}

const maxColumns = 120

// unbreakable matches a line that has a struct tag, or a word of more than 50 characters, such as a URL or JSON.
var unbreakable = regexp.MustCompile(`\x60(json|yaml):".*"\x60$|["\x60]\S{50,}["\x60]|//.*\S{50,}`)

// widthFaults reports lines that are too long, where a tab is four columns. The lines of a raw string that spans
// several are exempt, because a break would change the string.
func widthFaults(name, text string) (faults []string) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, name, text, parser.SkipObjectResolution)
	if err != nil {
		return []string{err.Error()}
	}
	raw := map[int]bool{}
	for node := range ast.Preorder(file) {
		if literal, ok := node.(*ast.BasicLit); ok && strings.Contains(literal.Value, "\n") {
			for n := range strings.Count(literal.Value, "\n") + 1 {
				raw[files.Position(literal.Pos()).Line+n] = true
			}
		}
	}
	for i, line := range strings.Split(text, "\n") {
		width := utf8.RuneCountInString(line) + 3*strings.Count(line, "\t")
		if width > maxColumns && !raw[i+1] && !unbreakable.MatchString(line) {
			faults = append(faults, fmt.Sprintf("%s:%d has %d columns; wrap it at %d", name, i+1, width, maxColumns))
		}
	}
	return faults
}

func TestArchitectureLineWidth(t *testing.T) {
	report(t, sourceFaults(t, os.DirFS(repository), widthFaults))
}

func TestArchitectureSourceCanFail(t *testing.T) {
	for _, c := range []struct {
		check  func(name, text string) []string
		text   string
		faults int
	}{
		{docNameFaults, "// f runs.\nfunc f() {}\n\n// A T is.\ntype T int\n\n//go:embed x\nvar v string", 0},
		{docNameFaults, "// fast runs.\nfunc f() {}\n\n// Old is.\ntype T int\n\n// Some text.\nconst c = 1", 3},
		{docNameFaults, "// Sizes.\nconst a, b = 1, 2\n\n// Sizes.\nconst (\n\tc = 1\n)", 0},
		{docNameFaults, "// It works.\nfunc TestA() {}\n\n// TestOld checks.\nfunc TestB() {}", 1},
		{widthFaults, "\t// a " + strings.Repeat("é é", 37), 0},
		{widthFaults, "\t// a " + strings.Repeat("é é", 37) + ".", 1},
		{widthFaults, "var s = f(\"" + strings.Repeat("a", 140) + "\")", 0},
		{widthFaults, "var s = f(1, \"" + strings.Repeat("a ", 70) + "\")", 1},
		{widthFaults, "var s = `\n" + strings.Repeat("a ", 70) + "\n`", 0},
		{switchFaults, `var all = os.Getenv("VZCLUSTER_` + `HA")`, 1},
	} {
		root := fstest.MapFS{"a/x_test.go": {Data: []byte("package a\n\n" + c.text)}}
		if got := sourceFaults(t, root, c.check); len(got) != c.faults {
			t.Errorf("%q: got %q, want %d faults", c.text, got, c.faults)
		}
	}
}
