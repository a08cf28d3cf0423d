package install

import (
	"debug/buildinfo"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// release is a release of the checkout's last commit, signed with a throw-away key. Uncommitted changes are not in it.
type release struct {
	dir     string // has the clone "first", and the release in "served/first"
	url     string // serves the directory "served"
	version string
}

func TestRelease(t *testing.T) {
	testenv.NeedLong(t)
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, "git", "gpg", "gpg-agent", "mmdebstrap")
	r := release{dir: t.TempDir()}
	// Like GitHub, the server redirects each download.
	mux := http.NewServeMux()
	mux.Handle("/files/", http.StripPrefix("/files", http.FileServer(http.Dir(r.dir+"/served"))))
	mux.HandleFunc("/", func(w http.ResponseWriter, req *http.Request) {
		http.Redirect(w, req, "/files"+req.URL.Path, http.StatusFound)
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	r.url = server.URL

	t.Setenv("GNUPGHOME", r.dir+"/gnupg") // the agent of GnuPG ends when the test removes this directory
	t.Setenv("KEY", "throw-away")
	t.Setenv("URL", r.url+"/first")
	t.Setenv("MAKEFLAGS", "")
	r.sh(t, `mkdir -m 700 gnupg served
		gpg -q --batch --passphrase '' --quick-generate-key $KEY ed25519 sign never
		git clone -q "$1" first
		make -C first release
		mv first/dist/release served/first`, testenv.Path("."))
	r.version = r.sh(t, "dpkg-deb -f served/first/*.deb Version")

	t.Run("checksums", func(t *testing.T) {
		r.sh(t, `cd served/first
			gpg --dearmor <vzcluster.asc >../key.gpg
			gpgv --keyring ../key.gpg SHA256SUMS.asc SHA256SUMS
			sha256sum --check SHA256SUMS
			test "$(wc -l <SHA256SUMS)" = 12`)
	})
	t.Run("clients", r.clients)
	t.Run("provider", r.provider)
	t.Run("apt", r.apt)
	t.Run("reproducible", r.reproducible)
}

// sh runs a script in the release's directory. The script ends at the first command that fails.
func (r release) sh(t *testing.T, script string, args ...string) string {
	t.Helper()
	return local(t, "set -e; cd \"$1\"; shift\n"+script, append([]string{r.dir}, args...)...)
}

func (r release) clients(t *testing.T) {
	for _, platform := range []string{"linux_amd64", "linux_arm64", "darwin_amd64", "darwin_arm64"} {
		r.sh(t, `mkdir $1 && tar -x -C $1 -f served/first/vzcluster-client_*_$1.tar.gz
			test -s $1/licenses/vzcluster/LICENSE`, platform)
		info, err := buildinfo.ReadFile(filepath.Join(r.dir, platform, "vzcluster"))
		if err != nil {
			t.Fatal(err)
		}
		system, arch, _ := strings.Cut(platform, "_")
		for key, value := range map[string]string{"GOOS": system, "GOARCH": arch} {
			if !slices.Contains(info.Settings, debug.BuildSetting{Key: key, Value: value}) {
				t.Errorf("the client for %s was built with %v", platform, info.Settings)
			}
		}
	}
	if got := r.sh(t, "linux_$(dpkg --print-architecture)/vzcluster version"); strings.Fields(got)[1] != r.version {
		t.Errorf("the client prints %q, want the version %s", got, r.version)
	}
}

// provider installs the provider as docs/terraform.md says. OpenTofu then finds all four platforms.
func (r release) provider(t *testing.T) {
	r.sh(t, `export HOME=$PWD/home
		plugins=$HOME/.terraform.d/plugins
		mkdir -p $plugins/vzcluster.local/vzcluster/vzcluster
		cp served/first/terraform-provider-*.zip $plugins/vzcluster.local/vzcluster/vzcluster
		cd
		cat >main.tf <<-EOF
			terraform {
			  required_providers {
			    vzcluster = { source = "vzcluster.local/vzcluster/vzcluster", version = "$2" }
			  }
			}
		EOF
		"$1" init
		"$1" providers schema -json | grep -q vzcluster_container
		"$1" providers lock -fs-mirror=$plugins \
			-platform=linux_amd64 -platform=linux_arm64 -platform=darwin_amd64 -platform=darwin_arm64`,
		testenv.NeedTool(t, "tofu"), strings.ReplaceAll(r.version, "~", "-"))
}

// aptSteps runs in a fresh Debian, which has the .sources file of each repository in /tmp. $1 is the version.
const aptSteps = `
	use() { cp /tmp/$1.sources /etc/apt/sources.list.d/vzcluster.sources && apt-get --error-on=any update; }
	installed() { test "$(dpkg-query -W -f '${db:Status-Status} ${Version}' vzcluster)" = "installed $1"; }

	if use unsigned >/tmp/log 2>&1; then exit 1; fi
	grep 'is not signed' /tmp/log

	use first
	` + aptGet + `install vzcluster
	installed "$1"
	vzcluster version | grep -F " $1 "
	for program in criu runc; do /usr/libexec/vzcluster/$program --version; done

	use second
	` + aptGet + `install vzcluster
	installed "$1+1"
	` + aptGet + `--allow-downgrades install "vzcluster=$1"
	installed "$1"`

// apt installs the release, upgrades to a later one, and goes back. Debian 12 and 13 check signatures with different
// programs.
func (r release) apt(t *testing.T) {
	if err := os.WriteFile(r.dir+"/steps", []byte(aptSteps), 0o644); err != nil {
		t.Fatal(err)
	}
	r.sh(t, `mkdir served/second served/unsigned
		dpkg-deb -R served/first/*.deb tree
		sed -i 's/^Version: .*/&+1/' tree/DEBIAN/control
		dpkg-deb -Znone --build tree served/second
		URL=$1/second PREVIOUS=served/first sh first/cmd/vzcluster/packaging/repository.sh served/second
		cp served/first/Packages served/first/Release served/unsigned
		sed 's,/first$,/unsigned,' served/first/vzcluster.sources >served/unsigned/vzcluster.sources`, r.url)
	for _, suite := range []string{"bookworm", "trixie"} {
		t.Run(suite, func(t *testing.T) {
			r.sh(t, `mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | head -n 1)
				export VERSION=$2
				mmdebstrap --mode=root --variant=apt --format=null --aptopt='Acquire::Check-Valid-Until "false"' \
					--dpkgopt=force-unsafe-io --customize-hook='set -e
						for name in first second unsigned; do
							cp served/$name/vzcluster.sources "$1/tmp/$name.sources"
						done
						cp steps "$1/tmp"
						env -u APT_CONFIG -u TMPDIR chroot "$1" sh -ex /tmp/steps "$VERSION"' \
					$1 - "${mirror:-http://deb.debian.org/debian}"`, suite, r.version)
		})
	}
}

// reproducible builds the commit again, as another person would after it was tagged.
func (r release) reproducible(t *testing.T) {
	r.sh(t, `umask 077
		mkdir -p other/tmp
		git clone -q first other/second
		case $1 in *[~+]*) ;; *) git -C other/second tag -f "v$1" ;; esac
		TZ=Asia/Tokyo TMPDIR=$PWD/other/tmp XZ_OPT=-e CFLAGS=-O0 make -C other/second release
		diff -r -x InRelease -x SHA256SUMS.asc served/first other/second/dist/release`, r.version)
}
