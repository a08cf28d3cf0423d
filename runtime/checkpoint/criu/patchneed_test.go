package criu

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// installedCRIU is the program that the tests of other packages run.
const installedCRIU = "/var/cache/vzcluster/bin/criu"

// TestEachPatchIsNeeded builds CRIU without each patch, and expects the test in the patch's header to fail. Each build
// still reports all extensions, so the check of their names cannot be the cause.
func TestEachPatchIsNeeded(t *testing.T) {
	testenv.NeedLong(t)
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, "make", "gcc", "unshare", installedCRIU)
	patches := readPatches(t)
	complete := unpackCRIU(t)
	files := traceHistory(t, complete, patches)
	mustRun(t, "sh", "patches/extend.sh", complete)
	if log := buildCRIU(t, complete); strings.Contains(log, "warning:") {
		t.Errorf("the build has warnings:\n%s", log)
	}

	tests := namedTests{dir: t.TempDir()}
	passes := map[string]bool{}
	for _, p := range patches {
		t.Run(p.name, func(t *testing.T) {
			skipUnlessTestable(t, p)
			if !passes[p.fields["Test"]] {
				if result, out := tests.run(t, p, complete); result != "PASS" {
					t.Fatalf("%s does not pass with all patches:\n%s", p.fields["Test"], out)
				}
				passes[p.fields["Test"]] = true
			}

			reduced := t.TempDir()
			mustRun(t, "cp", "-a", complete+"/.", reduced)
			takeOut(t, reduced, files, withDependents(p, patches))
			buildCRIU(t, reduced)
			result, out := tests.run(t, p, reduced)
			t.Log(out)
			if result != "FAIL" {
				t.Errorf("%s does not fail without the patch", p.fields["Test"])
			}
		})
	}
}

func skipUnlessTestable(t *testing.T, p *patch) {
	t.Helper()
	if p.list("Test")[0] == benchmarks {
		t.Skip("only a benchmark shows the effect of this patch")
	}
	if only := p.fields["Only"]; only != "" && !hostHas(t, only) {
		t.Skipf("only %s needs this patch", only)
	}
}

// hostHas reports whether the host fits the field Only of a patch.
func hostHas(t *testing.T, only string) bool {
	t.Helper()
	if release, isKernel := strings.CutPrefix(only, "Linux "); isKernel {
		return strings.HasPrefix(readText(t, "/proc/sys/kernel/osrelease"), release+".")
	}
	if only != "cgroup v2" {
		t.Fatalf(`"Only: %s" is neither "Linux X.Y" nor "cgroup v2"`, only)
	}
	_, err := os.Stat("/sys/fs/cgroup/cgroup.controllers")
	return err == nil
}

func withDependents(p *patch, all []*patch) []*patch {
	found := []*patch{p}
	for _, other := range all {
		isNeeded := func(f *patch) bool { return slices.Contains(other.list("Needs"), f.name) }
		if slices.ContainsFunc(found, isNeeded) {
			found = append(found, other)
		}
	}
	return found
}

// takeOut removes patches from an extended source. It rewrites only their files, so that the next build is short.
func takeOut(t *testing.T, source string, files history, omitted []*patch) {
	t.Helper()
	// extend.sh adds a line to each of these files.
	service := filepath.Join(source, "criu/cr-service.c")
	names, _, _ := strings.Cut(readText(t, service), "\n")
	makefile := filepath.Join(source, "criu/Makefile.crtools")
	objects := readText(t, makefile)

	for _, p := range omitted {
		for _, h := range p.hunks {
			var text strings.Builder
			path := filepath.Join(source, h.file)
			if path == service {
				text.WriteString(names + "\n")
			}
			for _, l := range files.without(h.file, omitted) {
				text.WriteString(l.text + "\n")
			}
			testenv.Must(t, os.WriteFile(path, []byte(text.String()), 0o644))
		}
		for _, name := range p.list("Files") {
			objects = strings.ReplaceAll(objects, " "+strings.TrimSuffix(name, ".c")+".o", "")
		}
	}

	// A newer makefile would make the build compile everything again.
	before, err := os.Stat(makefile)
	testenv.Must(t, err)
	testenv.Must(t, os.WriteFile(makefile, []byte(objects), 0o644))
	testenv.Must(t, os.Chtimes(makefile, before.ModTime(), before.ModTime()))
}

// buildCRIU builds with the options of programs.sh, and returns the output.
func buildCRIU(t *testing.T, source string) string {
	t.Helper()
	script := readText(t, testenv.Path("cmd/vzcluster/packaging/programs.sh"))
	value := func(name string) string {
		return regexp.MustCompile(name + `='(.*?)'`).FindStringSubmatch(script)[1]
	}
	args := []string{
		"-C", source, "-j", strconv.Itoa(runtime.NumCPU()), "criu",
		"USERCFLAGS=" + value("CRIU_CFLAGS"), "GMONLDOPT=" + value("GMONLDOPT"),
	}
	return mustRun(t, "make", append(args, strings.Fields(value("CRIU_OPTIONS"))...)...)
}

// namedTests runs the tests that patches name. It compiles each package once, into dir.
type namedTests struct{ dir string }

// run runs the test of a patch with the CRIU in source. The result is PASS, FAIL, SKIP, or "" after a timeout.
func (n namedTests) run(t *testing.T, p *patch, source string) (result, output string) {
	t.Helper()
	dir, name := testenv.Path(p.list("Test")[0]), p.list("Test")[1]
	program := filepath.Join(n.dir, strings.ReplaceAll(dir, "/", "-"))
	if _, err := os.Stat(program); err != nil {
		mustRun(t, "go", "test", "-c", "-o", program, dir)
	}

	const script = `mount --bind "$1" "$2" && exec "$3" -test.v -test.timeout 10m -test.run "$4"`
	pattern := "^" + strings.ReplaceAll(name, "/", "$/^") + "$"
	cmd := exec.CommandContext(t.Context(), "unshare", "--mount", "sh", "-c", script, "sh",
		filepath.Join(source, "criu/criu"), installedCRIU, program, pattern)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "VZCLUSTER_TEST_LONG=0")
	out, _ := cmd.CombinedOutput() // the output has the result
	if m := regexp.MustCompile(`--- (\w+): ` + regexp.QuoteMeta(name) + ` \(`).FindSubmatch(out); m != nil {
		result = string(m[1])
	}
	return result, string(out)
}
