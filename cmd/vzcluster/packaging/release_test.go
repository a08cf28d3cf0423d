package packaging

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// agent/e2e/install builds whole releases, and installs them.

func TestReleaseRefusesBeforeItBuilds(t *testing.T) {
	testenv.NeedPrograms(t, "git")
	dir := t.TempDir()
	sh(t, dir, `mkdir -p cmd/vzcluster/packaging && cp "$PACKAGING/release.sh" cmd/vzcluster/packaging
		echo '## 1.0.0' >CHANGELOG.md
		git init -q && git add . && git -c user.name=test -c user.email=test@example.org commit -qm first`)
	for _, c := range []struct{ change, version, want string }{
		{"echo >>CHANGELOG.md", "1.0.0", "uncommitted changes"},
		{"touch new.go", "1.0.0", "uncommitted changes"},
		{":", "1.1.0", "no section for the version 1.1.0"},
		{":", "1.0.0", "set KEY"},
	} {
		got := sh(t, dir, "git reset -q --hard; git clean -qf; "+c.change+`
			if KEY= sh cmd/vzcluster/packaging/release.sh `+c.version+` dist; then exit 1; fi; test ! -e dist`)
		if !strings.Contains(got, c.want) {
			t.Errorf("after %q, the release of %s printed %q, want %q", c.change, c.version, got, c.want)
		}
	}
}

// repositoryShell defines two commands. `release DIR VERSION [TEXT]` makes a repository with one new package, and
// `update DIR` makes apt read a repository, and prints its versions.
const repositoryShell = `
	export GNUPGHOME="$PWD/gnupg" KEY=ours SOURCE_DATE_EPOCH=1700000000
	release() {
		mkdir -p "$1" tree/DEBIAN && chmod 755 tree/DEBIAN
		printf '%s\n' 'Package: vzcluster' "Version: $2" 'Architecture: all' 'Maintainer: test' \
			"Description: ${3:-test}" >tree/DEBIAN/control
		dpkg-deb -Znone --build tree "$1/vzcluster_$2_all.deb" >/dev/null
		URL=file:$PWD/$1 sh "$PACKAGING/repository.sh" "$1"
	}
	update() {
		rm -rf root && mkdir -p root/etc/apt/sources.list.d root/var/lib/apt/lists/partial root/var/cache/apt
		cp "$1/vzcluster.sources" root/etc/apt/sources.list.d
		echo "Dir \"$PWD/root\"; APT::Sandbox::User \"$(id -un)\";" >apt.conf
		APT_CONFIG=apt.conf apt-get -qq --error-on=any update &&
			APT_CONFIG=apt.conf apt-cache madison vzcluster | cut -d '|' -f 2 | xargs
	}
`

func TestRepository(t *testing.T) {
	testenv.NeedPrograms(t, "apt-ftparchive", "gpg", "gpg-agent", "gpgv")
	dir := t.TempDir()
	// The agent of GnuPG ends when the test removes its directory.
	sh(t, dir, repositoryShell+`mkdir -m 700 gnupg
		for name in ours other; do gpg -q --batch --passphrase '' --quick-generate-key $name ed25519 sign never; done
		release first 1.0; PREVIOUS=first release second 1.1; PREVIOUS=second release third 1.2`)
	if got := sh(t, dir, repositoryShell+"update third"); !strings.HasSuffix(got, "1.2 1.1 1.0") {
		t.Errorf("apt finds %q, want all three versions", got)
	}
	for _, c := range []struct{ name, prepare, command, want string }{
		{"unknown key", ":", "KEY=nobody release new 1.3", "exactly one secret key"},
		{"previous of another key", ":", "KEY=other PREVIOUS=first release new 1.3", "is not a release that the key"},
		{"previous is incomplete", "rm copy/*_1.0_*", "PREVIOUS=copy release new 1.3", "missing or damaged"},
		{"previous is changed", "echo >>copy/vzcluster_1.0_all.deb", "PREVIOUS=copy release new 1.3", "or damaged"},
		{"previous is newer", "SOURCE_DATE_EPOCH=1600000000", "PREVIOUS=copy release new 1.3", "newer than this"},
		{"version is taken", ":", "PREVIOUS=copy release new 1.2 changed", "released before with other contents"},
		{
			"index of another key", "KEY=other release new 1.3; cp third/vzcluster.sources new",
			"sed -i s/third$/new/ new/vzcluster.sources; update new", "is not signed",
		},
	} {
		got := sh(t, dir, repositoryShell+"rm -rf new copy; cp -r third copy; "+c.prepare+"\nif "+c.command+
			"; then exit 1; fi")
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
