package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestMain lets runStage use the test binary in place of the program.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "-patterns" {
		main()
	}
	os.Exit(m.Run())
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestEveryTestIsInOneTier(t *testing.T) {
	testenv.NeedPrograms(t, "go")
	tests, err := findTests(testenv.Path("."))
	must(t, err)
	must(t, checkTables(tests))
	if checkTables(tests[:1]) == nil {
		t.Error("the tables may name tests that do not exist")
	}

	for _, race := range []bool{false, true} {
		first, err := plan(tests, firstTier, race)
		must(t, err)
		rest, err := plan(tests, restTier, true)
		must(t, err)
		extras, err := plan(tests, extraTier, false)
		must(t, err)
		runs := map[testID]int{}
		for _, s := range slices.Concat(first, rest, extras) {
			for _, planned := range s.tests {
				runs[planned.testID]++
			}
		}
		for _, found := range tests {
			if runs[found.testID] != 1 {
				t.Errorf("%v runs %d times", found.testID, runs[found.testID])
			}
		}
	}
}

func TestStageReportsEveryOutcome(t *testing.T) {
	testenv.NeedPrograms(t, "go")
	const passes = "func TestA(t *testing.T) {}\n"
	t.Chdir(t.TempDir())
	must(t, os.WriteFile("go.mod", []byte("module "+strings.TrimSuffix(module, "/")), 0o600))

	for dir, c := range map[string]struct {
		source, want string
		fails        bool
	}{
		"selects": {passes + "func TestAB(t *testing.T) { t.Fail() }", "1 passed, 0 failed, 0 skipped", false},
		"skips":   {`func TestA(t *testing.T) { t.Log("x"); t.Skip("needs y") }`, "1 skipped: needs y", false},
		"fails":   {`func TestA(t *testing.T) { t.Error("wrong sum") }`, "wrong sum", true},
		"panics":  {`func TestA(t *testing.T) { go panic("lost lock"); select {} }`, "lost lock", true},
		"broken":  {`func TestA(t *testing.T) { missing() }`, "undefined: missing", true},
		"silent":  {passes + "func TestMain(*testing.M) {}", "0 passed", true},
	} {
		must(t, os.Mkdir(dir, 0o700))
		must(t, os.WriteFile(dir+"/a_test.go", []byte("package a\nimport \"testing\"\n"+c.source), 0o600))
		var out strings.Builder
		results := newReport(&out)

		err := runStage(stage{title: dir, packagesAtOnce: 2, tests: []test{{testID: testID{dir, "TestA"}}}}, results)
		results.summarize()
		if (err != nil) != c.fails || !strings.Contains(out.String(), c.want) {
			t.Errorf("%s: got %v, and want %q in:\n%s", dir, err, c.want, &out)
		}
	}
}

// The targets are given a user without root, and a go command that only prints its arguments.
func TestMakeChecksTheMachineFirst(t *testing.T) {
	testenv.NeedPrograms(t, "make")
	programs := t.TempDir()
	must(t, testenv.WriteProgram(filepath.Join(programs, "id"), []byte("#!/bin/sh\necho 1000")))
	must(t, testenv.WriteProgram(filepath.Join(programs, "go"), []byte("#!/bin/sh\necho compiling: $*")))

	for _, c := range []struct {
		arguments, want string
		runs            bool
	}{
		{"demo", "simulate --plan consolidate", false},
		{"test", "vztest -tier all", true},
		{"test CI=true", "must skip no test", false},
		{"test-all", "must skip no test", false},
		{"test-long", "These commands work here", false},
	} {
		cmd := exec.Command("make", strings.Fields(c.arguments)...)
		cmd.Dir = testenv.Path(".")
		cmd.Env = []string{"PATH=" + programs + ":" + os.Getenv("PATH")}
		output, err := cmd.CombinedOutput()
		out := string(output)

		if !strings.HasPrefix(out, "Containers cannot run here, because the user is not root.") {
			t.Errorf("make %s does not begin with the reason:\n%s", c.arguments, out)
		}
		if !strings.Contains(out, c.want) || strings.Contains(out, "setup:") {
			t.Errorf("make %s: want %q and no setup in:\n%s", c.arguments, c.want, out)
		}
		if (err == nil) != c.runs || strings.Contains(out, "compiling:") != c.runs {
			t.Errorf("make %s: %v\n%s", c.arguments, err, out)
		}
	}
}
