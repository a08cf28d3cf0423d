package image

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	_ "embed" // the keys of Ubuntu
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/vzcluster/vzcluster/runtime/atomicfile"
)

// DefaultCacheDir is where Build keeps what it built.
const DefaultCacheDir = "/var/cache/vzcluster/templates"

// base is what a system container needs beyond a minimal Debian.
var base = []string{"systemd-sysv", "dbus", "iproute2", "procps", "openssh-server"}

// distribution is what can be built from packages.
type distribution struct {
	title, suite string
	sources      []string // as in sources.list; none: those that mmdebstrap knows for Debian
	keys         []byte   // that have signed them; nil: Debian's
}

// ubuntuKeys is the key with which Ubuntu has signed its archive since 2018, F6ECB3762474EDA9D21B7022871920D1991BC93C. Debian 12
// has no package of it.
//
//go:embed ubuntu-archive.gpg
var ubuntuKeys []byte

func distributions() map[string]distribution {
	ubuntu := func(version, suite string) distribution {
		d := distribution{title: "Ubuntu " + version, suite: suite, keys: ubuntuKeys}
		for _, at := range []string{"archive.ubuntu.com/ubuntu " + suite, "archive.ubuntu.com/ubuntu " + suite + "-updates", "security.ubuntu.com/ubuntu " + suite + "-security"} {
			d.sources = append(d.sources, "deb http://"+at+" main universe")
		}
		return d
	}
	return map[string]distribution{
		"debian-12": {title: "Debian bookworm", suite: "bookworm"}, "debian-13": {title: "Debian trixie", suite: "trixie"},
		"ubuntu-22.04": ubuntu("22.04", "jammy"), "ubuntu-24.04": ubuntu("24.04", "noble"),
	}
}

// Recipes are the names that Build knows.
func Recipes() []string {
	return append(slices.Sorted(maps.Keys(distributions())), "busybox")
}

// recipe changes when the same packages are to give another archive; it is part of the cache's key.
const recipe = "2"

// BuildOptions steer Build. The zero value is right for most.
type BuildOptions struct {
	Include  []string  // more packages
	Fresh    bool      // build even if the cache has it
	CacheDir string    // "": DefaultCacheDir
	Log      io.Writer // gets lines for people; nil: nobody does
}

// Build makes the archive of a known template on this machine and returns its path: Debian and Ubuntu with
// mmdebstrap from the network, "busybox" from this machine's static busybox. A result that is cached is used again,
// and the log says how old it is.
func Build(ctx context.Context, name string, o BuildOptions) (string, error) {
	o.CacheDir = cmp.Or(o.CacheDir, DefaultCacheDir)
	if o.Log == nil {
		o.Log = io.Discard
	}
	if err := CheckBuild(name, o.Include); err != nil {
		return "", err
	}
	if err := os.MkdirAll(o.CacheDir, 0o755); err != nil {
		return "", fmt.Errorf("build %s: %w", name, err)
	}
	var path string
	var err error
	if name == "busybox" {
		path, err = busybox(ctx, o)
	} else {
		path, err = bootstrap(ctx, name, distributions()[name], o)
	}
	if err != nil {
		return "", fmt.Errorf("build %s: %w", name, err)
	}
	return path, nil
}

// CheckBuild says what is wrong with a recipe's name and the packages to include, as far as that is known beforehand.
func CheckBuild(name string, include []string) error {
	_, known := distributions()[name]
	switch {
	case known:
	case name != "busybox":
		return fmt.Errorf("there is no recipe named %q: %s can be built, anything else can be imported from a file or an OCI image", name, strings.Join(Recipes(), ", "))
	case len(include) > 0:
		return errors.New("busybox has no packages, so nothing can be included")
	}
	for _, p := range include {
		if !regexp.MustCompile(`^[a-z0-9][a-z0-9+.-]+$`).MatchString(p) {
			return fmt.Errorf("%q is no package name", p)
		}
	}
	return nil
}

// bootstrap builds a distribution with its packages.
func bootstrap(ctx context.Context, name string, d distribution, o BuildOptions) (string, error) {
	packages := append(slices.Clone(base), o.Include...)
	slices.Sort(packages)
	packages = slices.Compact(packages)
	path := cached(o.CacheDir, name, append(packages, d.suite, recipe)...)
	unlock, err := lockBuild(ctx, path, o.Log)
	if err != nil {
		return "", err
	}
	defer unlock()
	if info, err := os.Stat(path); err == nil && !o.Fresh {
		fmt.Fprintf(o.Log, "%s: using %s, built %s ago (--fresh builds it anew)\n", name, path, age(time.Since(info.ModTime())))
		return path, nil
	}
	if _, err := exec.LookPath("mmdebstrap"); err != nil {
		return "", errors.New("mmdebstrap is not installed: apt-get install mmdebstrap")
	}
	args := mmdebstrap(d, packages)
	if d.keys != nil {
		keyring, err := os.CreateTemp("", "vzcluster-*.gpg")
		if err != nil {
			return "", err
		}
		defer os.Remove(keyring.Name())
		_, err = keyring.Write(d.keys)
		if err := errors.Join(err, keyring.Chmod(0o644), keyring.Close()); err != nil { // apt reads it as nobody
			return "", err
		}
		args = append([]string{"--keyring=" + keyring.Name()}, args...)
	}
	fmt.Fprintf(o.Log, "%s: building %s with mmdebstrap from %s\n", name, d.suite, strings.Join(packages, ", "))
	return path, save(path, func(w io.Writer) error {
		var said bytes.Buffer
		cmd := exec.CommandContext(ctx, "mmdebstrap", args...)
		cmd.Stdout, cmd.Stderr = w, &said
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // it cleans up after itself
		cmd.WaitDelay = 10 * time.Second
		defer patience(o.Log, 10*time.Second)()
		if err := cmd.Run(); err != nil {
			if missing := unknownPackages(said.String()); len(missing) > 0 {
				return fmt.Errorf("%s has no package %s", d.title, strings.Join(missing, ", "))
			}
			return fmt.Errorf("mmdebstrap failed (%w): %s", err, complaint(said.String()))
		}
		return nil
	})
}

// lockBuild waits until no other process builds the archive at path, so that concurrent builds share one result.
func lockBuild(ctx context.Context, path string, log io.Writer) (unlock func(), err error) {
	f, err := os.OpenFile(path+".lock", os.O_CREATE|os.O_RDWR, 0o600)
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) {
		return func() {}, nil // this user can only read the cache
	}
	if err != nil {
		return nil, err
	}
	for waited := false; ; waited = true {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil {
			return func() { f.Close() }, nil
		}
		if !errors.Is(err, syscall.EWOULDBLOCK) {
			return nil, errors.Join(fmt.Errorf("lock %s: %w", f.Name(), err), f.Close())
		}
		if !waited {
			fmt.Fprintln(log, "waiting for another process that builds the same template")
		}
		select {
		case <-ctx.Done():
			return nil, errors.Join(ctx.Err(), f.Close())
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// mmdebstrap is its command line for a distribution.
func mmdebstrap(d distribution, packages []string) []string {
	args := []string{"--mode=root", "--variant=minbase", "--include=" + strings.Join(packages, ",")}
	for _, o := range leftOut {
		args = append(args, "--dpkgopt="+o)
	}
	return append(append(args, d.suite, "-"), d.sources...)
}

// leftOut has dpkg, also that of the container later on, leave out what nobody reads there; licences stay. So do the folders of
// manuals: Java's installation fails if it cannot put links there.
var leftOut = []string{
	"path-exclude=/usr/share/man/*.gz", "path-exclude=/usr/share/info/*", "path-exclude=/usr/share/locale/*", "path-exclude=/usr/share/doc/*",
	"path-include=/usr/share/doc/*/copyright", "path-include=/usr/share/locale/locale.alias",
}

// patience says again and again that the work goes on, until the returned function is called.
func patience(w io.Writer, every time.Duration) (stop func()) {
	done, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		start, tick := time.Now(), time.NewTicker(every)
		defer tick.Stop()
		for {
			select {
			case <-done:
				return
			case <-tick.C:
				fmt.Fprintf(w, "still building, %.0f s\n", time.Since(start).Seconds())
			}
		}
	}()
	return func() {
		close(done)
		<-ended
	}
}

// unknownPackages are those that apt said it could not find.
func unknownPackages(said string) []string {
	var names []string
	for _, found := range regexp.MustCompile(`(?m)^E: (?:Unable to locate package (\S+)|Package '([^']+)' has no installation candidate)`).FindAllStringSubmatch(said, -1) {
		if name := found[1] + found[2]; !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// complaint picks what matters out of mmdebstrap's and apt's output: what dpkg says of a package, or apt of packages that do not go
// together, is the cause of all that follows.
func complaint(said string) string {
	if _, unmet, found := strings.Cut(said, "have unmet dependencies:\n"); found {
		unmet, _, _ = strings.Cut(unmet, "\nE: ")
		return "these packages cannot be installed together: " + strings.Join(strings.Fields(strings.ReplaceAll(unmet, "\n", ";")), " ")
	}
	var lines []string
	for _, found := range regexp.MustCompile(`(?m)^dpkg: error processing (?:package|archive) (\S+).*\n\s*(.+)$`).FindAllStringSubmatch(said, 3) {
		lines = append(lines, found[1]+": "+found[2])
	}
	if len(lines) > 0 {
		return strings.Join(lines, "; ")
	}
	for line := range strings.Lines(said) {
		if line = strings.TrimSpace(line); strings.HasPrefix(line, "E: ") {
			line = strings.TrimPrefix(line, "E: ")
			if len(line) > 200 { // a command with all its packages
				line = line[:200] + "…"
			}
			lines = append(lines, line)
		}
	}
	if len(lines) == 0 {
		return "it gave no reason"
	}
	return strings.Join(lines[max(0, len(lines)-3):], "; ")
}

// cached is the path of an archive that was built from some ingredients.
func cached(dir, name string, ingredients ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(ingredients, "\n")))
	return filepath.Join(dir, name+"-"+hex.EncodeToString(sum[:6])+".tar.zst")
}

// save writes a compressed archive under its name, all of it or nothing.
func save(path string, write func(io.Writer) error) error {
	return atomicfile.Write(path, 0o644, func(w io.Writer) error {
		z, err := zstd.NewWriter(w)
		if err != nil {
			return err
		}
		return errors.Join(write(z), z.Close())
	})
}

// age rounds a duration to what people say.
func age(d time.Duration) string {
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%d seconds", int(d.Seconds()))
	case d < 2*time.Hour:
		return fmt.Sprintf("%d minutes", int(d.Minutes()))
	case d < 48*time.Hour:
		return fmt.Sprintf("%d hours", int(d.Hours()))
	}
	return fmt.Sprintf("%d days", int(d.Hours()/24))
}
