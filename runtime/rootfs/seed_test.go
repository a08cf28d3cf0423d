package rootfs

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// sh runs a script in a directory and returns its output.
func sh(t *testing.T, dir, script string) string {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// seeding is a container with volumes.
type seeding struct {
	t        *testing.T
	roots    *Roots
	template string
	spec     runtime.Spec
	root     string
}

// newSeeding runs a script in the template.
func newSeeding(t *testing.T, script string, mounts ...runtime.DirMount) *seeding {
	s := &seeding{t: t, spec: spec(101)}
	s.roots, s.template = fixture(t)
	s.spec.Mounts = mounts
	sh(t, s.template, script)
	return s
}

func volume(name, path string) runtime.DirMount {
	return runtime.DirMount{Source: name + ".1", Path: path, Size: 32 << 20}
}

func (s *seeding) boot(ctx context.Context) error {
	must(s.t, s.roots.Unmount(101))
	must(s.t, NewLayers(s.roots, nil).Resize(s.spec))
	root, err := s.roots.MountForBoot(s.t.Context(), s.spec, s.template)
	must(s.t, err)
	s.root = root
	return s.roots.volumes.Seed(ctx, s.spec, s.root)
}

func (s *seeding) want(volume int, script, want string) {
	s.t.Helper()
	if got := sh(s.t, runtime.MountPoint(s.root, s.spec.Mounts[volume]), script); got != want {
		s.t.Errorf("%s in volume %d: got\n%s\nwant\n%s", script, volume, got, want)
	}
}

func TestSeedCopiesEverythingOnce(t *testing.T) {
	testenv.NeedPrograms(t, "setfacl", "getfacl")
	s := newSeeding(t, `mkdir -p real/db/sub; ln -s /real link; cd real/db
		echo text >file; ln file sub/hard; ln -s /etc/passwd soft; mkfifo pipe; truncate -s 1G sparse; echo end >>sparse
		chown -hR 101:103 .; chmod 2750 .; chmod 4711 file
		setfacl -m u:33:rw sparse; setfacl -d -m g:44:rx .; touch -d 2020-02-02 sub`, volume("db", "/link/db"))
	xattrs := map[string]string{
		"user.note": "hello", "security.capability": "\x01\x00\x00\x02\x00\x20" + strings.Repeat("\x00", 14),
	}
	for name, value := range xattrs {
		must(t, unix.Setxattr(filepath.Join(s.template, "real/db/file"), name, []byte(value), 0))
	}
	const describe = `find . -printf '%p %M %U:%G %n %T@ %l\n' | sort; find . | sort | grep -v soft | xargs getfacl -n
		cat sub/hard; tail -c 4 sparse`
	mount(t, s.roots, s.spec, s.template) // a mount without a start, as for a migration, does not count
	must(t, s.boot(t.Context()))
	s.want(0, describe, sh(t, filepath.Join(s.root, "real/db"), describe))
	for name, want := range xattrs {
		got := make([]byte, 64)
		_, err := unix.Getxattr(filepath.Join(runtime.MountPoint(s.root, s.spec.Mounts[0]), "file"), name, got)
		if err != nil || string(got[4:len(want)]) != want[4:] { // a capability starts with its version
			t.Errorf("%s is %q, %v", name, got, err)
		}
	}
	s.want(0, "stat -c %u .; getfacl -n sparse | grep -c user:1000033:rw; rm -r ./*", "1000101\n1")
	must(t, s.boot(t.Context()))
	s.want(0, "ls -A", "")
}

func TestSeedStaysInTheRoot(t *testing.T) {
	outside := t.TempDir()
	must(t, os.WriteFile(filepath.Join(outside, "secret"), nil, 0o644))
	s := newSeeding(t, "ln -s "+outside+" absolute; ln -s ../../../../../../../../../.."+outside+" relative",
		volume("a", "/absolute"), volume("b", "/relative"))
	must(t, s.boot(t.Context()))
	for i := range 2 {
		s.want(i, "ls -A; stat -c '%u %a' .", "1000000 755")
	}
}

func TestSeedKeepsData(t *testing.T) {
	s := newSeeding(t, "mkdir srv; touch srv/template", volume("a", "/srv"))
	sh(t, runtime.MountPoint(mount(t, s.roots, s.spec, s.template), s.spec.Mounts[0]), "touch own")
	must(t, s.boot(t.Context()))
	s.want(0, "ls -A", "own")
}

func TestSeedIsRepeatedAfterFailures(t *testing.T) {
	s := newSeeding(t, "mkdir srv; head -c 40M /dev/zero >srv/big", volume("small", "/srv"))
	if err := s.boot(t.Context()); err == nil ||
		!strings.Contains(runtime.Explain(err, "h"), "volume small is too small for the files in /srv") {
		t.Fatalf("got %v", err)
	}
	s.spec.Mounts[0].Size = 64 << 20
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if err := s.boot(canceled); !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v", err)
	}
	image, err := s.roots.volumes.storage.Open(s.roots.volumes.image(s.spec.Mounts[0].Source))
	must(t, err)
	if _, err := os.Lstat(below(image, seedingMark)); err == nil {
		t.Error("a failed copy has left its mark, which allows deleting later files")
	}
	// A crash leaves the mark and a part of the files.
	must(t, errors.Join(os.WriteFile(below(image, seedingMark), nil, 0o600), image.Close()))
	s.want(0, "ls -A; echo part >big; touch other", "")
	must(t, s.boot(t.Context()))
	s.want(0, "ls -A; stat -c %s big", "big\n41943040")
}

func TestSeedReadOnlyAndNested(t *testing.T) {
	s := newSeeding(t, "mkdir -p srv/in empty; touch srv/outer srv/in/inner; chown 7 srv/in",
		volume("in", "/srv/in"), volume("out", "/srv"), volume("new", "/srv/new"), volume("read", "/empty"))
	s.spec.Mounts[1].ReadOnly, s.spec.Mounts[3].ReadOnly = true, true
	must(t, s.boot(t.Context()))
	s.want(0, "ls; stat -c %u .", "inner\n1000007")
	s.want(1, "ls; touch x 2>/dev/null || echo read-only", "in\nnew\nouter\nread-only")

	// The first writer follows a reader.
	s.spec.Mounts = []runtime.DirMount{volume("out", "/srv"), volume("read", "/bin")}
	must(t, s.boot(t.Context()))
	s.want(1, "ls", "sh")
	s.want(0, "touch new/written", "")
	s.spec.Mounts = append(s.spec.Mounts, volume("later", "/srv/new"))
	must(t, s.boot(t.Context()))
	s.want(2, "ls", "written")
}

// The agent has died after the copy. The container has run on, with or without the volume.
func TestInterruptedMountHidesNoWrite(t *testing.T) {
	inVolume := func(script string) func(*seeding) { return func(s *seeding) { s.want(0, script, "") } }
	keep := func(s *seeding) { must(s.t, s.roots.volumes.KeepCopies(s.spec.Mounts)) }
	bootReader := func(s *seeding) {
		s.spec.Mounts[0].Path = "/other"
		s.spec.Mounts[0].ReadOnly = true
		must(s.t, s.boot(s.t.Context()))
		s.spec.Mounts[0] = volume("data", "/data")
	}
	for name, c := range map[string]struct {
		meanwhile func(*seeding)
		want      string
	}{
		"only read":     {inVolume("grep -qr old ."), "new"},
		"overwritten":   {inVolume("printf own 1<>sub/file"), "own"},
		"emptied":       {inVolume("rm -r sub"), ""},
		"other reader":  {bootReader, "new"},
		"power failure": {func(s *seeding) { s.roots.volumes.bootID = "next" }, "old"},
		"final":         {keep, "old"},
		"at other path": {func(s *seeding) { s.spec.Mounts[0].Path = "/other" }, "old"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSeeding(t, "mkdir -p data/sub; echo old >data/sub/file", volume("data", "/data"))
			var err error
			s.root, err = s.roots.MountForBoot(t.Context(), s.spec, s.template)
			must(t, err)
			for _, text := range []string{"first", "old"} {
				sh(t, s.root, "echo "+text+" >data/sub/file")
				must(t, s.roots.volumes.SeedTogether(t.Context(), s.spec, s.root, []string{"/data"}))
				s.want(0, "cat sub/file", text)
			}
			awaitNextFileTime()
			c.meanwhile(s)
			sh(t, s.root, "echo new >data/sub/file")
			must(t, s.boot(t.Context()))
			s.want(0, "find . -type f -exec cat {} +", c.want)
		})
	}
}

// awaitNextFileTime stands for the restart of the agent. Before Linux 6.13, file times advance only with the tick.
func awaitNextFileTime() {
	now := time.Now().UnixNano()
	for coarse := new(unix.Timespec); coarse.Nano() <= now; {
		_ = unix.ClockGettime(unix.CLOCK_REALTIME_COARSE, coarse)
	}
}
