package criu

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// These tests enforce the rules in docs/internals/criu-fork.md.

// benchmarks is the package in the field Test of a patch whose effect only a benchmark shows.
const benchmarks = "./cmd/vzbench"

func TestHeadersOfPatches(t *testing.T) {
	// The linker's option --wrap=exit adds vz-exit.c, so no patch does.
	owned := []string{"vz-exit.c"}
	var earlier []string
	previous := 0
	for _, p := range readPatches(t) {
		if p.number == previous {
			t.Errorf("%s: another patch has its number", p.name)
		}
		hasReason := strings.Count(p.header, "\n\n") >= 2
		if p.fields["Subject"] == "" || !hasReason || p.fields["SPDX-License-Identifier"] != "GPL-2.0-only" {
			t.Errorf("%s: the header needs a subject, a reason and the licence", p.name)
		}
		if test := p.list("Test"); len(test) != 2 || !testExists(t, test[0], test[1]) {
			t.Errorf(`%s: "Test: %s" is not the package and the name of a test`, p.name, p.fields["Test"])
		}
		for _, name := range p.list("Needs") {
			if !slices.Contains(earlier, name) {
				t.Errorf("%s needs %s, which is not an earlier patch", p.name, name)
			}
		}
		owned = append(owned, p.list("Files")...)
		earlier = append(earlier, p.name)
		previous = p.number
	}

	var present []string
	for _, path := range ownFiles(t) {
		present = append(present, filepath.Base(path))
	}
	slices.Sort(owned)
	if !slices.Equal(owned, present) {
		t.Errorf("the fields Files name\n%v\nbut the directory has\n%v", owned, present)
	}
}

func ownFiles(t *testing.T) []string {
	t.Helper()
	paths, err := filepath.Glob("patches/vz-*")
	testenv.Must(t, err)
	return paths
}

// testExists reports whether a package has a benchmark, a test, or a test and the name of its subtest.
func testExists(t *testing.T, dir, name string) bool {
	t.Helper()
	paths, err := filepath.Glob(testenv.Path(dir + "/*.go"))
	testenv.Must(t, err)
	var code strings.Builder
	for _, path := range paths {
		code.WriteString(readText(t, path))
	}
	if dir == benchmarks {
		return strings.Contains(code.String(), `name: "`+name+`"`)
	}
	test, subtest, hasSubtest := strings.Cut(name, "/")
	if hasSubtest && !strings.Contains(code.String(), `"`+subtest+`"`) {
		return false
	}
	return strings.Contains(code.String(), "func "+test+"(t *testing.T)")
}

func TestPatchesAreIndependent(t *testing.T) {
	source := unpackCRIU(t)
	patches := readPatches(t)
	ownName := regexp.MustCompile(`(?i)\bvz[-_]\w+`)
	for _, p := range patches {
		if p.number >= firstExtension {
			continue
		}
		if name := ownName.FindString(readText(t, p.path)); name != "" {
			t.Errorf("%s has the number of a plain fix, but uses %s", p.name, name)
		}
		alone := exec.Command("patch", "--dry-run", "--force", "--fuzz=0", "--strip=1", "-d", source, "-i", p.path)
		if out, err := alone.CombinedOutput(); err != nil {
			t.Errorf("%s has the number of a plain fix, but does not apply alone: %v\n%s", p.name, err, out)
		}
	}

	for file, lines := range traceHistory(t, source, patches) {
		for _, l := range lines {
			if l.addedBy != nil && l.removedBy != nil {
				t.Errorf("%s changes a line of %s in %s: %s", l.removedBy.name, l.addedBy.name, file, l.text)
			}
		}
	}
}

func TestStyleOfPatches(t *testing.T) {
	files := traceHistory(t, unpackCRIU(t), readPatches(t))
	for file := range files {
		if ext := filepath.Ext(file); ext != ".c" && ext != ".h" {
			continue
		}
		var checker styleChecker
		for _, l := range files.without(file, nil) {
			if l.addedBy == nil && strings.HasPrefix(l.text, "\t") {
				continue // it neither starts nor ends a function
			}
			if fault := checker.next(l.text); fault != "" && l.addedBy != nil {
				t.Errorf("%s adds a line to %s that %s: %s", l.addedBy.name, file, fault, l.text)
			}
		}
	}

	for _, path := range ownFiles(t) {
		text := readText(t, path)
		if filepath.Ext(path) == ".h" && strings.Contains(text, ")\n{") {
			t.Errorf("%s defines a function; move it to a .c file or into the patch", path)
		}
		var checker styleChecker
		for line := range strings.SplitSeq(text, "\n") {
			if fault := checker.next(line); fault != "" {
				t.Errorf("%s has a line that %s: %s", path, fault, line)
			}
		}
	}
}

var (
	notCode    = regexp.MustCompile(`"(\\.|[^"\\])*"|'(\\.|[^'\\])'|/\*.*|^\s*\*( .*|/)?$`)
	unindented = regexp.MustCompile(`^(#.*|\w+:|}.*)$`)
	loopHead   = regexp.MustCompile(`\bfor \(.*;.*;`)
	packed     = regexp.MustCompile(`;\s*[^\s\\]|\) (return|goto|break|continue)\b|\belse (return|goto)\b`)
	disabled   = regexp.MustCompile(`\((0|false) &&|\((1|true) \|\||\bif \(0\)|^#if 0|\(void\)\w+;`)
)

// styleChecker reads the lines of a C file in order.
type styleChecker struct{ inBlock bool }

// next returns what is wrong with a line, or "".
func (s *styleChecker) next(line string) string {
	code := strings.TrimRight(notCode.ReplaceAllString(line, ""), " \t")
	indented := code == "" || code[0] == '\t'
	needsTab := s.inBlock && !unindented.MatchString(code)
	if !indented && strings.HasSuffix(code, "{") {
		s.inBlock = true
	} else if strings.HasPrefix(code, "}") {
		s.inBlock = false
	}

	tabs := len(line) - len(strings.TrimLeft(line, "\t"))
	switch {
	case needsTab && !indented:
		return "is not indented with tabs"
	case packed.MatchString(loopHead.ReplaceAllString(code, "")):
		return "has several statements"
	case disabled.MatchString(code):
		return "disables code instead of removing it"
	case len(line)+7*tabs > 120:
		return "is wider than 120 columns"
	}
	return ""
}

func TestStyleCheckerFindsFaults(t *testing.T) {
	for _, line := range []string{
		"ret = 0;", "    ret = 0;", "\tif (ret) return -1;", "\ta(); b();", "\tif (0 && a())", "\t(void)unused;",
		strings.Repeat("\t", 15) + "a();",
	} {
		checker := styleChecker{inBlock: true}
		if checker.next(line) == "" {
			t.Errorf("%q is accepted", line)
		}
	}
}
