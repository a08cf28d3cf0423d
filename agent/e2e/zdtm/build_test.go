package zdtm

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/template"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

const (
	cacheDir      = "/var/cache/vzcluster"
	sourceArchive = cacheDir + "/criu-source.tar.xz"

	// The programs were written for other compilers, whose warnings differ.
	compilerFlags = "USERCFLAGS=-g0 -O1 -w"
)

// groups are the directories of test/zdtm that have programs.
var groups = []string{"static", "transition"}

// tools are the programs of this machine that the tests or guest.sh run, and that BusyBox cannot stand in for.
var tools = []string{"dash", "timeout", "diff", "ip", "nft", "iptables", "ip6tables", "iptables-legacy"}

// suite is a directory with the source of test/zdtm.
type suite string

// unpackSuite returns the suite of the installed CRIU. It stays in the cache, so each program is compiled once.
func unpackSuite(t *testing.T) suite {
	archive, err := os.ReadFile(sourceArchive)
	if err != nil {
		testenv.Missing(t, "needs "+sourceArchive+"; run `make setup`")
	}
	sum := sha256.Sum256(append(archive, compilerFlags...))
	dir := fmt.Sprintf("%s/zdtm/%x", cacheDir, sum[:6])
	const unpack = `[ ! -d "$0" ] || exit 0
		rm -rf "$0.new"; mkdir -p "$0.new"
		tar -x -f "$1" -C "$0.new" --strip-components=1
		mv "$0.new" "$0"`
	output(t, "sh", "-ec", unpack, dir, sourceArchive)
	return suite(dir + "/test/zdtm")
}

func output(t *testing.T, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	var errs strings.Builder
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v: %s", name, err, &errs)
	}
	return string(out)
}

func (s suite) path(name string) string { return filepath.Join(string(s), name) }

// runMake hides the optional libraries of this machine, which would add programs to the suite.
func (s suite) runMake(t *testing.T, dir string, args ...string) string {
	t.Helper()
	common := []string{"-s", fmt.Sprint("-j", runtime.NumCPU()), "-C", s.path(dir), compilerFlags, "PKG_CONFIG=false"}
	return output(t, "make", append(common, args...)...)
}

// checkTable fails unless the table has exactly the programs of the suite.
func (s suite) checkTable(t *testing.T, table []program) {
	unlisted := map[string]bool{}
	for _, group := range groups {
		for name := range strings.FieldsSeq(s.runMake(t, group, "--eval=names:; @echo $(TST)", "names")) {
			unlisted[group+"/"+name] = true
		}
	}
	for _, p := range table {
		if !unlisted[p.name] {
			t.Errorf("%s lists %s twice, or CRIU has no such program", tablePath, p.name)
		}
		delete(unlisted, p.name)
	}
	for name := range unlisted {
		t.Errorf("%s lacks %s", tablePath, name)
	}
}

// build compiles programs, and returns their command lines as the suite's Makefiles have them.
func (s suite) build(t *testing.T, programs []program) map[string]string {
	s.runMake(t, "lib")
	commands := map[string]string{}
	for _, group := range groups {
		var binaries, pidFiles []string
		for _, p := range programs {
			if base, ok := strings.CutPrefix(p.name, group+"/"); ok {
				binaries = append(binaries, base)
				pidFiles = append(pidFiles, base+".pid")
			}
		}
		if binaries == nil {
			continue
		}
		s.runMake(t, group, binaries...)
		for line := range strings.Lines(s.runMake(t, group, append(pidFiles, "--dry-run")...)) {
			if strings.Contains(line, "--pidfile=") {
				commands[path.Join(group, strings.Fields(line)[0])] = strings.TrimSpace(line)
			}
		}
	}
	return commands
}

// needsRoot reports whether the suite runs a program as root.
func (s suite) needsRoot(name string) bool {
	description, _ := os.ReadFile(s.path(name + ".desc")) // most programs have none
	return strings.Contains(string(description), "suid")
}

// rootDirectory returns the files of a template: BusyBox, the tools, and the programs with their start scripts.
func (s suite) rootDirectory(t *testing.T, programs []program) string {
	commands := s.build(t, programs)
	busybox, err := template.Build(t.Context(), "busybox", template.BuildOptions{})
	testenv.Must(t, err)
	root := t.TempDir()
	output(t, "tar", "-x", "-f", busybox, "-C", root)

	var binaries []string
	for _, p := range programs {
		// Each program gets a directory of its own, because some leave files with fixed names.
		dir := filepath.Join(root, "zdtm", p.name)
		script := "exec " + commands[p.name] + "\n"
		if !s.needsRoot(p.name) {
			script = "export ZDTM_UID=18943 ZDTM_GID=58467 ZDTM_GROUPS='27495 48244'\n" + script
		}
		testenv.Must(t, os.MkdirAll(dir, 0o755), os.Chmod(dir, 0o777))
		testenv.Must(t, os.WriteFile(dir+"/start", []byte(script), 0o644))
		testenv.Must(t, copyProgram(s.path(p.name), filepath.Join(dir, path.Base(p.name))))
		binaries = append(binaries, s.path(p.name))
	}
	output(t, "sh", slices.Concat([]string{"testdata/tools.sh", root, strings.Join(tools, " ")}, binaries)...)
	testenv.Must(t, copyProgram("testdata/guest.sh", root+"/zdtm/guest.sh"))
	return root
}

func copyProgram(from, to string) error {
	content, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return os.WriteFile(to, content, 0o755)
}
