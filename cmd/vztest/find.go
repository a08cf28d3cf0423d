package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const module = "github.com/vzcluster/vzcluster/"

// testID names a test or a subtest. An empty name stands for the package.
type testID struct{ dir, name string }

// covers reports whether id names the test or its package.
func (id testID) covers(t test) bool { return id == t.testID || id == testID{dir: t.dir} }

// test is a function that go test runs.
type test struct {
	testID
	agents     bool // its external test package runs whole agents
	concurrent bool // its package has goroutines or locks
	root       bool // some test of its package needs root
}

// goPackage is a part of the output of go list.
type goPackage struct {
	ImportPath, Dir                                  string
	GoFiles, TestGoFiles, XTestGoFiles, XTestImports []string
}

var (
	testFunction = regexp.MustCompile(`^(Test|Fuzz)($|\P{Ll})`)
	concurrency  = regexp.MustCompile(`\tgo \S+\(|\.Go\(|sync\.(RW)?Mutex`)
)

// findTests returns the tests of the module in dir. It reads their source, because go test -list would link them.
func findTests(dir string) ([]test, error) {
	list := exec.Command("go", "list", "-json=ImportPath,Dir,GoFiles,TestGoFiles,XTestGoFiles,XTestImports", "./...")
	list.Dir = dir
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("failed to list the packages: %w", err)
	}

	var all []test
	for packages := json.NewDecoder(bytes.NewReader(out)); packages.More(); {
		var p goPackage
		if err := packages.Decode(&p); err != nil {
			return nil, fmt.Errorf("failed to read the list of packages: %w", err)
		}
		tests, err := p.tests()
		if err != nil {
			return nil, err
		}
		all = append(all, tests...)
	}
	return all, nil
}

func (p goPackage) tests() ([]test, error) {
	dir := strings.TrimPrefix(p.ImportPath, module)
	importsAgents := slices.Contains(p.XTestImports, module+"agent/agenttest")
	concurrent := importsAgents
	root := false

	var tests []test
	for _, file := range slices.Concat(p.GoFiles, p.TestGoFiles, p.XTestGoFiles) {
		path := filepath.Join(p.Dir, file)
		source, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		concurrent = concurrent || concurrency.Match(source)
		if slices.Contains(p.GoFiles, file) {
			continue
		}

		root = root || bytes.Contains(source, []byte("testenv.NeedRoot("))
		names, err := testNames(path, source)
		if err != nil {
			return nil, err
		}
		agents := importsAgents && slices.Contains(p.XTestGoFiles, file)
		for _, name := range names {
			tests = append(tests, test{testID: testID{dir, name}, agents: agents})
		}
	}

	for i := range tests {
		tests[i].concurrent = concurrent
		tests[i].root = root
	}
	return tests, nil
}

func testNames(path string, source []byte) ([]string, error) {
	file, err := parser.ParseFile(token.NewFileSet(), path, source, parser.ParseComments)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, declaration := range file.Decls {
		f, isFunction := declaration.(*ast.FuncDecl)
		if !isFunction || f.Recv != nil {
			continue
		}
		if testFunction.MatchString(f.Name.Name) && f.Name.Name != "TestMain" {
			names = append(names, f.Name.Name)
		}
	}
	for _, example := range doc.Examples(file) {
		if example.Output != "" || example.EmptyOutput {
			names = append(names, "Example"+example.Name)
		}
	}
	return names, nil
}
