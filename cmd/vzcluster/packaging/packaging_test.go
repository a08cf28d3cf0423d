// Package packaging holds the scripts that build the packages, and their tests.
package packaging

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// sh runs a script in dir and returns its output. The script ends at the first command that fails.
func sh(t *testing.T, dir, script string) string {
	t.Helper()
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "PACKAGING="+here, "GIT_CONFIG_GLOBAL=/dev/null",
		"GIT_CEILING_DIRECTORIES="+filepath.Dir(dir))
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

func TestVersionsSortUpward(t *testing.T) {
	for _, program := range []string{"git", "dpkg"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip(err)
		}
	}
	const commit = "git -c user.name=test -c user.email=test@example.org commit -qa --allow-empty -m step"
	dir, previous := t.TempDir(), "0"
	if got := sh(t, dir, `echo '## 0.1.0' >CHANGELOG.md; sh "$PACKAGING/version.sh"`); got != "0.1.0" {
		t.Errorf("without git the version is %s, want 0.1.0", got)
	}
	// An empty release means that a release has the same version as other builds.
	for _, step := range []struct{ script, prefix, release string }{
		{"git init -q; touch file; git add .; " + commit, "0.1.0~1.g", "0.1.0"},
		{"echo change >file", "0.1.0~1.g", "0.1.0+dirty"},
		{"for i in 2 3 4 5 6 7 8 9; do " + commit + "; done", "0.1.0~9.g", "0.1.0"},
		{commit, "0.1.0~10.g", "0.1.0"},
		{"git tag v0.1.0-rc1", "0.1.0~rc1", ""},
		{commit, "0.1.0~rc1+1.g", "0.1.0"},
		{"git tag v0.1.0", "0.1.0", ""},
		{commit + "; git tag other", "0.1.0+1.g", ""},
		{`sed -i '1i ## Unreleased' CHANGELOG.md; ` + commit, "0.1.0+2.g", ""},
		{"sed -i s/Unreleased/0.2.0/ CHANGELOG.md; " + commit, "0.1.0+3.g", "0.2.0"},
	} {
		version := sh(t, dir, step.script+`; sh "$PACKAGING/version.sh"`)
		if !strings.HasPrefix(version, step.prefix) ||
			exec.Command("dpkg", "--compare-versions", version, "gt", previous).Run() != nil {
			t.Errorf("after %q the version is %s, want %s... and above %s", step.script, version, step.prefix, previous)
		}
		if got, want := sh(t, dir, `sh "$PACKAGING/version.sh" --release`), cmp.Or(step.release, version); got != want {
			t.Errorf("after %q the version of a release is %s, want %s", step.script, got, want)
		}
		previous = version
	}
}

func TestOtherSourceOfCRIUIsRefused(t *testing.T) {
	testenv.NeedRoot(t)
	out := sh(t, t.TempDir(), `echo other | gzip >criu.tar.gz
		if VZCLUSTER_CACHE=$PWD/cache CRIU_ARCHIVE=criu.tar.gz sh "$PACKAGING/programs.sh"; then exit 1; fi
		test ! -e cache/bin/criu`)
	if !strings.Contains(out, "its checksum differs") {
		t.Errorf("the script printed %q", out)
	}
}

// The patches follow lines that have moved, and refuse a source in which their context has changed.
func TestPatchesOfCRIUNeedTheirContext(t *testing.T) {
	testenv.NeedRoot(t)
	dir := t.TempDir()
	const unpack = `rm -rf criu-*; tar -x -f "${VZCLUSTER_CACHE:-/var/cache/vzcluster}/criu-source.tar.xz"; cd criu-*; `
	got := sh(t, dir, unpack+`sed -i '1i /* a new line */' criu/*.c
		sh "$PACKAGING/../../../runtime/checkpoint/criu/patches/extend.sh" .
		head -n 1 criu/cr-service.c`)
	const want = `^#define CRIU_VERSION_NAME "vzcluster async cork counters [a-z ]+ watches workers"$`
	if !regexp.MustCompile(want).MatchString(got) {
		t.Errorf("CRIU would report %s, want %s", got, want)
	}
	got = sh(t, dir, unpack+`sed -i 's/rst_file_params/renamed/' criu/eventfd.c
		if sh "$PACKAGING/../../../runtime/checkpoint/criu/patches/extend.sh" .; then exit 1; fi`)
	if !strings.Contains(got, "counters-eventfd.patch does not apply") {
		t.Errorf("the script printed %q", got)
	}
}

// The package is unpacked, never installed. agent/e2e/install installs it on virtual machines.
func TestContents(t *testing.T) {
	testenv.NeedRoot(t)
	dir := t.TempDir()
	sh(t, dir, `CGO_ENABLED=0 go -C "$PACKAGING" build -ldflags '-s -w' -o "$PWD/vzcluster" ..
		XZ_LEVEL=0 sh "$PACKAGING/package.sh" vzcluster 1.2.3+4.gabc dist
		(cd dist && sha256sum --check SHA256SUMS && test "$(wc -l <SHA256SUMS)" = 2)
		dpkg-deb -R dist/vzcluster_1.2.3+4.gabc_*.deb deb
		mkdir local && tar -x -C local -f dist/vzcluster_1.2.3+4.gabc_linux_*.tar.xz`)
	for _, pattern := range []string{
		"bin/vzcluster", "bin/vzctl", "bin/vzlist", "bin/vzmigrate", "libexec/vzcluster/criu", "libexec/vzcluster/runc",
		"lib/systemd/system/vzcluster.service", "lib/systemd/system/vzcluster-shutdown.service",
		"lib/sysctl.d/10-vzcluster.conf", "lib/modules-load.d/vzcluster.conf", "lib/sysusers.d/vzcluster.conf",
		"share/bash-completion/completions/vzcluster", "share/zsh/*/_vzcluster",
		"share/fish/vendor_completions.d/vzcluster.fish",
		"share/man/man1/vzcluster.1.gz", "share/man/man1/vzcluster-migrate.1.gz", "share/vzcluster/alerts.yaml",
		"share/doc/vzcluster/copyright", "share/doc/vzcluster/source/criu-source.tar.xz",
		"share/doc/vzcluster/licenses/criu/COPYING",
		"share/doc/vzcluster/source/criu/extend.sh", "share/doc/vzcluster/source/criu/01-*.patch",
		"share/doc/vzcluster/licenses/github.com/opencontainers/runc@*/NOTICE",
		"libexec/vzcluster/restic", "share/doc/vzcluster/licenses/github.com/restic/restic@*/LICENSE",
		"share/doc/vzcluster/licenses/github.com/minio/minio-go/v7@*/LICENSE",
		"share/doc/vzcluster/licenses/github.com/hashicorp/raft@*/LICENSE",
	} {
		sh(t, dir, "test -s deb/usr/"+pattern+"; test -s local/"+pattern)
	}
	for script, want := range map[string]string{
		"deb/usr/libexec/vzcluster/criu --version":                                "Version: 4.2.1",
		"deb/usr/libexec/vzcluster/runc --version":                                "libseccomp:",
		"readelf -W --dyn-syms deb/usr/libexec/vzcluster/criu | grep __wrap_exit": "FUNC",
		"dpkg-deb -f dist/*.deb Depends":                                          "libprotobuf-c1 (>=",

		"test -x deb/DEBIAN/preinst && grep -cE -e '--level [0-9]+ ' deb/DEBIAN/preinst": "1",

		"grep -h ^Exec local/lib/systemd/system/*": "ExecStart=/usr/local/bin/vzcluster agent",

		"readelf -d deb/usr/libexec/vzcluster/criu | grep -cE 'gnutls|nftables|PATH' || :": "0",
	} {
		if got := sh(t, dir, script); !strings.Contains(got, want) {
			t.Errorf("%s prints %q, want %q", script, got, want)
		}
	}
}
