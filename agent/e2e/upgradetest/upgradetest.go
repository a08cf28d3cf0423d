// Package upgradetest builds two releases for the tests of an upgrade: this source, and this source with
// testdata/next.patch. The patch adds the setting --protected and the command 'host note' at the next feature level.
//
// The one rule for callers: build into a directory that the hosts can read.
package upgradetest

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// Release holds the paths of the files of one version.
type Release struct {
	Version              string
	Binary, Deb, Archive string
}

// Build writes both releases to dir. It compiles nearly all packages a second time.
func Build(t *testing.T, dir string) (current, next Release) {
	t.Helper()
	return build(t, dir, "1.0.0"), build(t, dir, "1.1.0", "-overlay", overlay(t))
}

func overlay(t *testing.T) string {
	return testenv.Overlay(t, testenv.Path("."), testenv.Path("agent/e2e/upgradetest/testdata/next.patch"))
}

func build(t *testing.T, dir, version string, flags ...string) Release {
	t.Helper()
	dir = filepath.Join(dir, version)
	r := Release{Version: version, Binary: filepath.Join(dir, "vzcluster")}
	const variable = "github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command.version"
	flags = append(flags, "-ldflags", "-s -w -X "+variable+"="+version, "-o", r.Binary, "./cmd/vzcluster")
	for _, args := range [][]string{
		append([]string{"go", "build"}, flags...), {"sh", "cmd/vzcluster/packaging/package.sh", r.Binary, version, dir},
	} {
		cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
		cmd.Dir = testenv.Path(".")
		cmd.Env = append(cmd.Environ(), "CGO_ENABLED=0", "XZ_LEVEL=0")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("failed to build version %s: %v: %s", version, err, out)
		}
	}
	for pattern, path := range map[string]*string{"*.deb": &r.Deb, "*.tar.xz": &r.Archive} {
		found, _ := filepath.Glob(filepath.Join(dir, pattern))
		if len(found) != 1 {
			t.Fatalf("%s has %d files that match %s", dir, len(found), pattern)
		}
		*path = found[0]
	}
	return r
}
