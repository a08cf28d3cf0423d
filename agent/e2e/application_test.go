package e2e

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// importImage imports an OCI image that has only BusyBox, under the names of applets in /opt/bin, and the given files.
func (k *kit) importImage(template string, config v1.Config, applets string, files map[string]string) {
	k.t.Helper()
	check := func(err error) {
		k.t.Helper()
		if err != nil {
			k.t.Fatal(err)
		}
	}
	program, err := exec.LookPath("busybox")
	check(err)
	busybox, err := os.ReadFile(program)
	check(err)
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	files["opt/busybox"] = string(busybox)
	for path, content := range files {
		check(w.WriteHeader(&tar.Header{Name: path, Mode: 0o755, Size: int64(len(content))}))
		_, err = io.WriteString(w, content)
		check(err)
	}
	for applet := range strings.FieldsSeq(applets) {
		check(
			w.WriteHeader(&tar.Header{Name: "opt/bin/" + applet, Typeflag: tar.TypeSymlink, Linkname: "/opt/busybox"}),
		)
	}
	check(w.Close())
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(archive.Bytes())), nil
	})
	check(err)
	img, err := mutate.AppendLayers(empty.Image, layer)
	check(err)
	img, err = mutate.Config(img, config)
	check(err)
	file := filepath.Join(k.t.TempDir(), "image.tar")
	check(tarball.WriteToFile(file, name.MustParseReference("test"), img))
	k.vz("template", "import", template, file)
	k.t.Cleanup(func() { // after the containers
		_ = exec.Command(shared.vzcluster, "-H", k.lab.Endpoint("host1"), "template", "rm", "-y", template).Run()
	})
}

// runApplication is like run, but the flags may end with a command.
func (k *kit) runApplication(name, template string, flags ...string) {
	k.t.Helper()
	k.destroyAfter(name)
	k.vz(append([]string{"run", name, "--template", template, "--ram", "128M", "--cpus", "0.5"}, flags...)...)
}

// waitForLog waits until the log of a container contains text, and returns the log.
func (k *kit) waitForLog(name, text string) (log string) {
	k.t.Helper()
	k.waitFor(fmt.Sprintf("%q in the log of %s", text, name), recoveryTimeout, func() error {
		if log = k.vz("logs", name); !strings.Contains(log, text) {
			return fmt.Errorf("it ends with %q", log[max(0, len(log)-2000):])
		}
		return nil
	})
	return log
}

// waitForExit waits until a container has the state, with a detail that contains text.
func (k *kit) waitForExit(name string, state cluster.ContainerState, text string) {
	k.t.Helper()
	k.waitFor("the exit of "+name, recoveryTimeout, func() error {
		if c := k.show(name); c.State != state || !strings.Contains(c.Detail, text) {
			return fmt.Errorf("it is %s: %s", c.State, c.Detail)
		}
		return nil
	})
}

const countingScript = `#!/opt/bin/sh
echo "$(id -u):$(id -G) $PWD $HOME [$*] $KEPT|$CHANGED|$FROM_FILE $(cat /run/app/file)"
echo to stderr >/dev/stderr
httpd -p 80 && echo listening
trap 'echo got QUIT; exit' QUIT
i=0
while sleep 0.05; do i=$((i+1)); echo "tick $i" >/dev/stdout; done
`

// TestApplication runs an image that has neither /root nor /bin/sh as a user, and follows its log during a migration.
func TestApplication(t *testing.T) {
	k := sharedLab(t)
	k.importImage("counter", v1.Config{
		Entrypoint: []string{"count", "first"}, Cmd: []string{"second"}, User: "app", WorkingDir: "/srv/new",
		StopSignal: "SIGQUIT",
		Env:        []string{"PATH=/opt/bin", "KEPT=a=b", "CHANGED=old"},
	}, "sh id cat sleep httpd", map[string]string{
		"opt/bin/count": countingScript, "run/app/file": "in-run", "etc/passwd": "app:x:70:71::/home/app:/bin/false\n",
		"etc/group": "mail:x:8:other,app\n",
	})
	envFile := filepath.Join(t.TempDir(), "env")
	if err := os.WriteFile(envFile, []byte("# comment\nCHANGED=file\nFROM_FILE=\"x, y\"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	k.runApplication("app", "counter", "--env-file", envFile, "-e", "CHANGED=new")
	want := "70:71 8 /srv/new /home/app [first second] a=b|new|\"x, y\" in-run\nto stderr\nlistening\ntick 1\n"
	if log := k.waitForLog("app", "tick 2\n"); !strings.HasPrefix(log, want) {
		t.Errorf("the log starts with %q, not %q", log, want)
	}

	followed := filepath.Join(t.TempDir(), "followed")
	out, err := os.Create(followed)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	follow := k.command(t.Context(), k.otherHost(k.show("app").Host), "logs", "-f", "app")
	follow.Stdout, follow.Stderr = out, out
	if err := follow.Start(); err != nil {
		t.Fatal(err)
	}
	k.waitFor("the followed log", recoveryTimeout, func() error { _, err := out.ReadAt([]byte{0}, 0); return err })
	k.migrate("app", "--mode", "live")
	k.waitForLog("app", fmt.Sprintf("tick %d\n", strings.Count(k.vz("logs", "app"), "tick")+2))
	const who = `echo $(id -u):$(id -G) $PWD $CHANGED $(cat /proc/sys/net/ipv4/ip_unprivileged_port_start)`
	if got := k.inside("app", who); got != "70:71 8 /srv/new new 0" {
		t.Errorf("exec runs as %q", got)
	}
	if got := k.vz("exec", "-u", "0", "-e", "CHANGED=own", "app", "sh", "-c", who); got != "0:0 /srv/new own 0\n" {
		t.Errorf("exec -u 0 runs as %q", got)
	}
	if r := k.try("enter", "app"); r.code != 127 || !strings.Contains(r.stderr, "there is no program /bin/sh") {
		t.Errorf("enter without /bin/sh: %v", r)
	}
	k.vz("stop", "app")
	log := k.waitForLog("app", "got QUIT\n")
	ticks := strings.Split(strings.TrimSuffix(log[strings.Index(log, "tick"):], "\ngot QUIT\n"), "\n")
	for i, line := range ticks {
		if line != "tick "+strconv.Itoa(i+1) {
			t.Fatalf("line %d of the ticks is %q", i+1, line)
		}
	}
	err = follow.Wait()
	if got, _ := os.ReadFile(followed); err != nil || string(got) != log {
		t.Errorf("logs -f ended with %v and %d of %d bytes", err, len(got), len(log))
	}

	k.vz("set", "app", "--user", "1234", "--unset-env", "CHANGED", "--", "other", "--word")
	k.vz("start", "app")
	k.waitForLog("app", "got QUIT\n1234:0 /srv/new / [first other --word] a=b|old|")
}

// TestApplicationExits uses an image without /etc/passwd.
func TestApplicationExits(t *testing.T) {
	k := sharedLab(t)
	k.importImage("bare", v1.Config{
		Entrypoint: []string{"/opt/bin/sh", "-c"}, Cmd: []string{"echo done"}, Env: []string{"PATH=/opt/bin"},
	},
		"sh seq sleep stat", map[string]string{"init": "#!/opt/bin/sh\necho PID $$; while sleep 1; do :; done"})
	k.runApplication("job", "bare")
	k.waitForExit("job", cluster.Stopped, "exited with status 0")
	k.waitForLog("job", "done\n")

	k.vz("set", "job", "--restart", "no", "--",
		"seq 700000; echo $(($(stat -c %b /dev/kmsg) / 4096)) times 2 MiB; exit 3")
	k.try("start", "job") // it may see the exit
	k.waitForExit("job", cluster.Failed, "exited with status 3")
	if log := k.waitForLog("job", "\n700000\n0 times 2 MiB\n"); len(log) > runtime.MaxBootLog {
		t.Errorf("the log has %d bytes", len(log))
	}

	k.vz("set", "job", "--restart", "on-failure", "--",
		"[ -e /crashed ] || { : >/crashed; kill -9 $$; }; echo again; sleep 1000")
	k.try("start", "job")
	k.waitForExit("job", cluster.Running, "restarted by its restart policy: its command exited with status 137")
	if got := k.inside("job", "echo $PWD $HOME"); got != "/ /" {
		t.Errorf("exec runs in %q", got)
	}
	k.vz("stop", "job")

	k.vz("set", "job", "--entrypoint", "missing", "--command", "")
	k.mustFail(1, []string{"there is no program missing", "--entrypoint"}, "start", "job")
	k.vz("set", "job", "--entrypoint", "/init", "--user", "nobody")
	k.mustFail(1, []string{`there is no user "nobody"`, "--user"}, "start", "job")
	k.vz("set", "job", "--user", "")
	k.vz("start", "job")
	k.waitForLog("job", "PID 1\n")
	k.vz("migrate", "job", "--mode", "live") // k.migrate expects no earlier restarts
	if got := k.inside("job", "read -r name </proc/1/comm; echo $name") + " " + k.vz("logs", "job", "--tail",
		"2"); got != "init again\nPID 1\n" {
		t.Errorf("after a migration, PID 1 and the log are %q", got)
	}
}

// TestMigrationEndsIfTheContainerDoesNotStart then follows the advice of the error.
func TestMigrationEndsIfTheContainerDoesNotStart(t *testing.T) {
	k := sharedLab(t)
	c := k.run("broken", "busybox")
	k.vz("set", "broken", "--", "/missing")
	k.inside("broken", "echo kept >/file")
	for _, to := range []string{k.otherHost(c.Host), c.Host} { // it runs, and then it has failed
		var r result
		// The host repeats the start, and a container that is starting is refused.
		for end := time.Now().Add(time.Minute); time.Now().Before(end); {
			r = k.try("migrate", "broken", to, "--offline")
			if !strings.Contains(r.stderr, "try again") {
				break
			}
		}
		explained := strings.Contains(r.stderr, "is now on "+to) && strings.Contains(r.stderr, "/missing")
		if r.code != 1 || !explained {
			t.Errorf("the migration to %s: %+v", to, r)
		}
	}
	k.vz("set", "broken", "--", "sleep", "1000")
	k.vz("restart", "broken")
	k.wantInside("broken", "cat /file", "kept")
}
