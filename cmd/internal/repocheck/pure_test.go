package repocheck

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// pureNames lists the packages that package runtime may import. Each pattern matches the names in the package that do
// no I/O, make no system call and read no clock.
func pureNames() map[string]string {
	const all = ".*"
	return map[string]string{
		"bytes":           all,
		"cmp":             all,
		"context":         "Context",
		"crypto/sha256":   all,
		"encoding/binary": "BigEndian",
		"errors":          all,
		"fmt":             "Errorf|Sprint.*|Append.*|Fprint.*",
		"io":              "(Read|Write|Seek|Close)+e?r(At)?",
		"io/fs":           "FileInfo|FileMode|PathError|Err.*",
		"iter":            all,
		"maps":            all,
		"net":             "HardwareAddr|ParseMAC",
		"net/netip":       all,
		"os":              "File|FileMode|Signal",
		"path/filepath":   "Base|Clean|Dir|IsAbs|Join",
		"slices":          all,
		"strconv":         all,
		"strings":         all,
		"syscall":         "E[A-Z]+|SIG[A-Z]+",
		"time":            "Duration|Time|Millisecond|Second|Minute|Hour",
	}
}

// impureUses returns the imports and the names in a Go file that pureNames does not allow.
func impureUses(t *testing.T, source string) (uses []string) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}

	allowed := map[string]*regexp.Regexp{}
	for _, spec := range file.Imports {
		imported, _ := strconv.Unquote(spec.Path.Value)
		pattern, known := pureNames()[imported]
		if !known || spec.Name != nil { // another name would hide the uses
			uses = append(uses, imported)
			continue
		}
		allowed[path.Base(imported)] = regexp.MustCompile("^(" + pattern + ")$")
	}

	for node := range ast.Preorder(file) {
		selector, ok := node.(*ast.SelectorExpr)
		if !ok {
			continue
		}
		pkg, ok := selector.X.(*ast.Ident)
		if ok && allowed[pkg.Name] != nil && !allowed[pkg.Name].MatchString(selector.Sel.Name) {
			uses = append(uses, pkg.Name+"."+selector.Sel.Name)
		}
	}
	return uses
}

func TestArchitectureRuntimeIsPure(t *testing.T) {
	files, err := filepath.Glob(repository + "/runtime/*.go")
	if err != nil || len(files) == 0 {
		t.Fatalf("no files: %v", err)
	}
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, use := range impureUses(t, string(source)) {
			t.Errorf("runtime/%s uses %s, but package runtime holds only types, interfaces and pure functions; "+
				"move the code to its user or below runtime/sys, or add a pure name to pureNames",
				filepath.Base(file), use)
		}
	}
}

func TestArchitectureRuntimeIsPureCanFail(t *testing.T) {
	for source, want := range map[string]string{
		`import "os"; var f *os.File`:            "",
		`import "os"; var read = os.ReadFile`:    "os.ReadFile",
		`import "time"; var now = time.Now()`:    "time.Now",
		`import "syscall"; var f = syscall.Exec`: "syscall.Exec",
		`import system "os"`:                     "os",
		`import "golang.org/x/sys/unix"`:         "golang.org/x/sys/unix",
	} {
		if got := strings.Join(impureUses(t, "package runtime; "+source), " "); got != want {
			t.Errorf("%s: got %q, want %q", source, got, want)
		}
	}
}
