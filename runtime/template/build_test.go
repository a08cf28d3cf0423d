package template

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestBootstrapCommand checks the arguments of mmdebstrap. Security updates must be included from the start.
func TestBootstrapCommand(t *testing.T) {
	line := func(name string) string {
		return strings.Join(mmdebstrap(distributions()[name], []string{"openssh-server", "systemd-sysv"}), " ")
	}
	for name, tail := range map[string]string{
		"debian-13":    "locale.alias trixie -",
		"ubuntu-24.04": "deb http://security.ubuntu.com/ubuntu noble-security main universe",
	} {
		got := line(name)
		if !strings.HasSuffix(got, tail) ||
			!strings.HasPrefix(got, "--mode=root --variant=minbase --include=openssh-server,systemd-sysv ") {
			t.Errorf("%s is built with %s", name, got)
		}
	}
	for _, name := range Recipes() {
		if err := CheckBuild(name, nil); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := CheckBuild("ubuntu-6.06", nil); err == nil || !strings.Contains(err.Error(), "ubuntu-24.04") ||
		slices.Contains(Recipes(), "ubuntu-6.06") {
		t.Errorf("a recipe that does not exist: %v", err)
	}
}

// TestDpkgFilters unpacks a package with dpkg. Its manual page is skipped, but the directory exists, because installing
// Java needs it.
func TestDpkgFilters(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, "dpkg-deb")
	dir, root := t.TempDir(), t.TempDir()
	for name, content := range map[string]string{
		"DEBIAN/control": "Package: x\nVersion: 1\nArchitecture: all\nMaintainer: " +
			"x <x@example.org>\nDescription: x\n",
		"usr/share/man/man1/x.1.gz": "", "usr/share/doc/x/README": "", "usr/share/doc/x/copyright": "",
	} {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755),
			os.WriteFile(path, []byte(content), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	install := []string{"--root=" + root}
	for _, o := range dpkgFilters {
		install = append(install, "--"+o)
	}
	for _, cmd := range []*exec.Cmd{
		exec.Command("dpkg-deb", "--build", dir), exec.Command("dpkg", append(install, "--unpack", dir+".deb")...),
	} {
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %v: %s", cmd, err, out)
		}
	}
	for name, want := range map[string]bool{
		"man/man1": true, "man/man1/x.1.gz": false, "doc/x/copyright": true, "doc/x/README": false,
	} {
		if _, err := os.Stat(filepath.Join(root, "usr/share", name)); (err == nil) != want {
			t.Errorf("%s: want it there: %v, got %v", name, want, err)
		}
	}
}

func TestConcurrentBuildsAreSerialized(t *testing.T) {
	path := filepath.Join(t.TempDir(), "archive")
	unlock, err := lockBuild(t.Context(), path, io.Discard)
	must(t, err)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := lockBuild(canceled, path, io.Discard); !errors.Is(err, context.Canceled) {
		t.Errorf("while another build runs: %v", err)
	}
	unlock()
	unlock, err = lockBuild(t.Context(), path, io.Discard)
	must(t, err)
	unlock()
}
