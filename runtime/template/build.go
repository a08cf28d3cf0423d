package template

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
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// DefaultCacheDir is where Build caches archives.
const DefaultCacheDir = "/var/cache/vzcluster/templates"

// basePackages lists what a system container needs beyond a minimal Debian, and what an administrator expects.
var basePackages = []string{
	"systemd-sysv", "dbus", "iproute2", "procps", "openssh-server",
	"ca-certificates", "curl", "iputils-ping", "less", "nano", "python3", "sudo", "vim-tiny",
}

// distribution describes a template that is built from packages.
type distribution struct {
	title, suite string
	sources      []string // sources.list lines; empty: mmdebstrap's defaults for Debian
	keys         []byte   // keys that sign the sources; nil: Debian's
	packages     []string // in addition to basePackages
}

// ubuntuKeys is Ubuntu's archive signing key since 2018, F6ECB3762474EDA9D21B7022871920D1991BC93C. Debian 12
// has no package of it.
//
//go:embed ubuntu-archive.gpg
var ubuntuKeys []byte

func distributions() map[string]distribution {
	ubuntu := func(version, suite string) distribution {
		d := distribution{title: "Ubuntu " + version, suite: suite, keys: ubuntuKeys}
		for _, at := range []string{
			"archive.ubuntu.com/ubuntu " + suite, "archive.ubuntu.com/ubuntu " + suite + "-updates",
			"security.ubuntu.com/ubuntu " + suite + "-security",
		} {
			d.sources = append(d.sources, "deb http://"+at+" main universe")
		}
		return d
	}
	all := map[string]distribution{
		"debian-12":    {title: "Debian bookworm", suite: "bookworm"},
		"debian-13":    {title: "Debian trixie", suite: "trixie"},
		"ubuntu-22.04": ubuntu("22.04", "jammy"), "ubuntu-24.04": ubuntu("24.04", "noble"),
	}
	for name, d := range maps.Clone(all) {
		d.packages = []string{"cloud-init"}
		all[name+"-cloud"] = d
	}
	return all
}

// Recipes returns the names that Build accepts.
func Recipes() []string {
	return append(slices.Sorted(maps.Keys(distributions())), "busybox")
}

// recipeVersion is part of the cache key. Change it when the same packages must produce a different archive.
const recipeVersion = "2"

// BuildOptions configures Build. The zero value is ready to use.
type BuildOptions struct {
	Include  []string  // additional packages
	Fresh    bool      // build even if the cache has it
	CacheDir string    // "": DefaultCacheDir
	Log      io.Writer // receives progress messages; may be nil
}

// Build builds the archive of a known template and returns its path. Debian and Ubuntu are downloaded with mmdebstrap;
// "busybox" is made from this machine's static busybox. Build reuses a cached archive and logs its age.
func Build(ctx context.Context, name string, o BuildOptions) (string, error) {
	o.CacheDir = cmp.Or(o.CacheDir, DefaultCacheDir)
	if o.Log == nil {
		o.Log = io.Discard
	}
	if err := CheckBuild(name, o.Include); err != nil {
		return "", err
	}
	if runtime.GOOS != "linux" {
		return "", errors.New(
			"building a template needs Linux; build it there, or import an archive with 'vzcluster template import'",
		)
	}
	for _, shared := range []string{filepath.Dir(DefaultCacheDir), DefaultCacheDir} {
		if o.CacheDir == DefaultCacheDir && os.Mkdir(shared, 0o755) == nil {
			_ = os.Chmod(shared, 0o755) // regardless of the umask; its owner can always change the mode
		}
	}
	if err := os.MkdirAll(o.CacheDir, 0o755); err != nil {
		return "", fmt.Errorf("failed to build %s: %w", name, err)
	}
	var path string
	var err error
	if name == "busybox" {
		path, err = busybox(ctx, o)
	} else {
		path, err = bootstrap(ctx, name, distributions()[name], o)
	}
	if err != nil {
		return "", fmt.Errorf("failed to build %s: %w", name, err)
	}
	return path, nil
}

// CheckBuild validates a recipe name and the names of additional packages without building anything.
func CheckBuild(name string, include []string) error {
	_, known := distributions()[name]
	switch {
	case known:
	case name != "busybox":
		return fmt.Errorf("unknown recipe %q: build one of %s, or import a file or an OCI image", name,
			strings.Join(Recipes(), ", "))
	case len(include) > 0:
		return errors.New("cannot include packages in the busybox template")
	}
	for _, p := range include {
		if !regexp.MustCompile(`^[a-z0-9][a-z0-9+.-]+$`).MatchString(p) {
			return fmt.Errorf("%q is not a valid package name", p)
		}
	}
	return nil
}

// bootstrap builds a distribution with its packages.
func bootstrap(ctx context.Context, name string, d distribution, o BuildOptions) (string, error) {
	packages := slices.Concat(basePackages, d.packages, o.Include)
	slices.Sort(packages)
	packages = slices.Compact(packages)
	path := cachePath(o.CacheDir, name, append(packages, d.suite, recipeVersion)...)
	unlock, err := lockBuild(ctx, path, o.Log)
	if err != nil {
		return "", err
	}
	defer unlock()
	if info, err := os.Stat(path); err == nil && !o.Fresh {
		fmt.Fprintf(o.Log, "%s: using %s, built %s ago (--fresh rebuilds it)\n", name, path,
			age(time.Since(info.ModTime())))
		return path, nil
	}
	if _, err := exec.LookPath("mmdebstrap"); err != nil {
		return "", errors.New("mmdebstrap is not installed: apt-get install mmdebstrap")
	}
	apt := readHostApt(ctx)
	if near := d; d.sources == nil && apt.sources(d.suite) != nil {
		near.sources = apt.sources(d.suite)
		fmt.Fprintf(o.Log, "%s: using the mirror %s\n", name, apt.mirror)
		if err = install(ctx, name, path, near, packages, apt.env, o.Log); err == nil || ctx.Err() != nil {
			return path, err
		}
		fmt.Fprintf(o.Log, "%s: %v; trying mmdebstrap's default mirror\n", name, err) // a mirror may lack the suite
	}
	return path, install(ctx, name, path, d, packages, apt.env, o.Log)
}

// install runs mmdebstrap with additional environment variables and saves the archive at path.
func install(ctx context.Context, name, path string, d distribution, packages, env []string, log io.Writer) error {
	args := mmdebstrap(d, packages)
	if d.keys != nil {
		keyring, err := os.CreateTemp("", "vzcluster-*.gpg")
		if err != nil {
			return err
		}
		defer os.Remove(keyring.Name())
		_, err = keyring.Write(d.keys)
		// apt reads it as an unprivileged user
		if err := errors.Join(err, keyring.Chmod(0o644), keyring.Close()); err != nil {
			return err
		}
		args = append([]string{"--keyring=" + keyring.Name()}, args...)
	}
	fmt.Fprintf(log, "%s: building %s with mmdebstrap from %s\n", name, d.suite, strings.Join(packages, ", "))
	return save(path, func(w io.Writer) error {
		var output bytes.Buffer
		cmd := exec.CommandContext(ctx, "mmdebstrap", args...)
		cmd.Stdout = w
		cmd.Stderr = &output
		// dpkg need not sync a temporary tree. The variable replaces its defaults, which are the other two options.
		cmd.Env = slices.Concat(os.Environ(), env, []string{"DPKG_FORCE=unsafe-io,downgrade,security-mac"})
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // it cleans up after itself
		cmd.WaitDelay = 10 * time.Second
		defer reportProgress(log, name, 20*time.Second)()
		if err := cmd.Run(); err != nil {
			if missing := unknownPackages(output.String()); len(missing) > 0 {
				return fmt.Errorf("%s has no package %s", d.title, strings.Join(missing, ", "))
			}
			if strings.Contains(output.String(), "need to be root") {
				return errors.New("mmdebstrap needs root")
			}
			return fmt.Errorf("mmdebstrap failed (%w): %s", err, failureCause(output.String()))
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
			fmt.Fprintln(log, "waiting for another process that is building the same template")
		}
		if err := wait.Sleep(ctx, 200*time.Millisecond); err != nil {
			return nil, errors.Join(err, f.Close())
		}
	}
}

// mmdebstrap returns the mmdebstrap arguments for a distribution.
func mmdebstrap(d distribution, packages []string) []string {
	args := []string{"--mode=root", "--variant=minbase", "--include=" + strings.Join(packages, ",")}
	for _, o := range dpkgFilters {
		args = append(args, "--dpkgopt="+o)
	}
	return append(append(args, d.suite, "-"), d.sources...)
}

// dpkgFilters makes dpkg skip documentation and translations, also later inside the container. Licences are kept. So
// are the directories for manual pages, because installing Java fails if it cannot create links there.
var dpkgFilters = []string{
	"path-exclude=/usr/share/man/*.gz", "path-exclude=/usr/share/info/*", "path-exclude=/usr/share/locale/*",
	"path-exclude=/usr/share/doc/*",
	"path-include=/usr/share/doc/*/copyright", "path-include=/usr/share/locale/locale.alias",
}

// reportProgress prints how long the build of a template has run, at every interval and when stop is called.
func reportProgress(w io.Writer, name string, every time.Duration) (stop func()) {
	done := make(chan struct{})
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		start := time.Now()
		tick := time.NewTicker(every)
		defer tick.Stop()
		for {
			select {
			case <-done:
				fmt.Fprintf(w, "%s: mmdebstrap ended after %.0f s\n", name, time.Since(start).Seconds())
				return
			case <-tick.C:
				fmt.Fprintf(w, "%s: building, %.0f s so far\n", name, time.Since(start).Seconds())
			}
		}
	}()
	return func() {
		close(done)
		<-exited
	}
}

// unknownPackages returns the packages that apt could not find, according to its output.
func unknownPackages(output string) []string {
	var names []string
	for _, found := range regexp.MustCompile(
		`(?m)^E: (?:Unable to locate package (\S+)|Package '([^']+)' has no installation candidate)`,
	).FindAllStringSubmatch(output, -1) {
		if name := found[1] + found[2]; !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// failureCause extracts the cause of a failure from the output of mmdebstrap. It prefers unmet dependencies and dpkg
// errors, because later errors only follow from them.
func failureCause(output string) string {
	if _, unmet, found := strings.Cut(output, "have unmet dependencies:\n"); found {
		unmet, _, _ = strings.Cut(unmet, "\nE: ")
		return "these packages cannot be installed together: " +
			strings.Join(strings.Fields(strings.ReplaceAll(unmet, "\n", ";")), " ")
	}
	var lines []string
	for _, found := range regexp.MustCompile(`(?m)^dpkg: error processing (?:package|archive) (\S+).*\n\s*(.+)$`).
		FindAllStringSubmatch(output, 3) {
		lines = append(lines, found[1]+": "+found[2])
	}
	if len(lines) > 0 {
		return strings.Join(lines, "; ")
	}
	for line := range strings.Lines(output) {
		if line = strings.TrimSpace(line); strings.HasPrefix(line, "E: ") {
			line = strings.TrimPrefix(line, "E: ")
			if len(line) > 200 { // a command line with all its packages
				line = line[:200] + "…"
			}
			lines = append(lines, line)
		}
	}
	if len(lines) == 0 {
		return "no error message"
	}
	return strings.Join(lines[max(0, len(lines)-3):], "; ")
}

// cachePath returns the path of the cached archive for a name and its build inputs.
func cachePath(dir, name string, ingredients ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(ingredients, "\n")))
	return filepath.Join(dir, name+"-"+hex.EncodeToString(sum[:6])+".tar.zst")
}

// save atomically writes a compressed archive.
func save(path string, write func(io.Writer) error) error {
	return atomicfile.Write(path, 0o644, func(w io.Writer) error {
		z, err := zstd.NewWriter(w)
		if err != nil {
			return err
		}
		return errors.Join(write(z), z.Close())
	})
}

// age formats a duration in the largest suitable unit.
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
