// These tests use the .deb package on QEMU machines with a fresh Debian, as an administrator would. `make test-package`
// runs them.
package install

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/runtime/image"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// timeout limits each action of an emulated machine.
const timeout = 15 * time.Minute

// Scripts that the steps run on the machines.
const (
	aptGet  = "DEBIAN_FRONTEND=noninteractive apt-get -y --no-install-recommends "
	network = "ip -o link | cut -d : -f 2; ip -4 -o address; ip -4 route; cat /proc/sys/net/ipv4/ip_forward"
	initPID = "/usr/libexec/vzcluster/runc --root /run/vzcluster/runc list | awk '$3 == \"running\" { print $2 }'"
	// Only a container that has kept its memory has this file.
	memory = "vzcluster exec web -- cat /dev/shm/memory"
)

// scenario is the state that the steps share.
type scenario struct {
	lab           *vm.Lab
	first, second *vm.Machine // Debian 12 and Debian 13
	version       string
	template      string // the name of the default template's archive in /opt/lab
	join          string // the command that init printed
}

func TestPackage(t *testing.T) {
	deb := os.Getenv("VZCLUSTER_TEST_PACKAGE")
	if deb == "" {
		t.Skip("only `make test-package` runs this")
	}
	s := boot(t, deb)
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"install", s.install},
		{"init", s.createCluster},
		{"run", s.runContainer},
		{"join", s.joinCluster},
		{"migrate", s.migrate},
		{"upgrade", s.upgrade},
		{"watchdog", s.watchdog},
		{"reboot", s.reboot},
		{"purge with a container", s.purgeWithContainer},
		{"purge after leaving", s.purgeAfterLeaving},
	} {
		began := time.Now()
		if !t.Run(step.name, step.run) {
			s.logJournals(t)
			return
		}
		t.Logf("%s passed in %.0f s", step.name, time.Since(began).Seconds())
	}
}

// boot starts the machines. They reach no mirror, so this machine builds the default template for their cache.
func boot(t *testing.T, deb string) *scenario {
	testenv.NeedRoot(t)
	if err := vm.CheckHost(); err != nil {
		testenv.Missing(t, err)
	}
	template, err := image.Build(t.Context(), "debian-12", image.BuildOptions{})
	if err != nil {
		t.Fatal(err)
	}
	s := &scenario{version: local(t, `dpkg-deb -f "$1" Version`, deb), template: filepath.Base(template)}
	newer := filepath.Join(t.TempDir(), "newer.deb")
	local(t, `dpkg-deb -R "$1" "$2.d" && sed -i 's/^Version: .*/&+1/' "$2.d/DEBIAN/control" && dpkg-deb -Znone -b "$2.d" "$2"`, deb, newer)
	s.lab, err = vm.UpFresh(t.Context(), vm.FreshOptions{
		Suites: []string{"bookworm", "trixie"}, Dependencies: local(t, `dpkg-deb -f "$1" Depends`, deb), Memory: 1536 << 20,
		Files:    map[string]string{filepath.Base(deb): deb, "newer.deb": newer, s.template: template},
		Progress: func(step string) { t.Log(step) },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.lab.Down(); err != nil {
			t.Error(err)
		}
	})
	s.first, s.second = s.lab.Machines()[0], s.lab.Machines()[1]
	return s
}

func (s *scenario) install(t *testing.T) {
	s.onAll(t, `
		if command -v cc || command -v go; then exit 1; fi
		(`+network+`) >/tmp/network
		cd /opt/lab
		`+aptGet+`install ./vzcluster*.deb >&2
		systemctl is-active vzcluster
		systemctl is-active vzcluster-shutdown
		(`+network+`) | diff /tmp/network - >&2
		test "$(stat -c %G /run/vzcluster/agent.sock)" = vzcluster
		test "$(cat /proc/sys/kernel/keys/maxkeys)" = 20000
		vzcluster version | grep -F ' `+s.version+` '
		vzcluster doctor >&2`)
}

func (s *scenario) createCluster(t *testing.T) {
	connection := on(t, s.first, "echo $SSH_CONNECTION")
	out := on(t, s.first, "vzcluster init")
	expect(t, s.first, "echo $SSH_CONNECTION", connection)
	s.join = regexp.MustCompile(`vzcluster join \S+ --token \S+`).FindString(out)
	if s.join == "" || !strings.Contains(out, "https://"+s.first.Address+":7443/") {
		t.Fatalf("init printed no join command or no dashboard address:\n%s", out)
	}
}

func (s *scenario) runContainer(t *testing.T) {
	on(t, s.first, "mkdir -p "+image.DefaultCacheDir+" && ln -s /opt/lab/"+s.template+" "+image.DefaultCacheDir)
	on(t, s.first, "vzcluster run web")
	eventually(t, s.first, "vzcluster exec web -- systemctl is-active multi-user.target")
	on(t, s.first, "vzcluster exec web -- sh -c 'echo kept >/dev/shm/memory' && vzlist | grep -w running")
}

func (s *scenario) joinCluster(t *testing.T) {
	connection := on(t, s.second, "echo $SSH_CONNECTION")
	on(t, s.second, s.join)
	expect(t, s.second, "echo $SSH_CONNECTION", connection)
	eventually(t, s.second, memory)
}

func (s *scenario) migrate(t *testing.T) {
	t.Log(on(t, s.first, "vzcluster migrate web "+s.second.Name+" --mode live"))
	expect(t, s.first, initPID, "")
	expect(t, s.second, memory, "kept")
}

func (s *scenario) upgrade(t *testing.T) {
	pid := on(t, s.second, initPID+" | grep .")
	s.onAll(t, `
		invocation() { systemctl show -P InvocationID "$1"; }
		agent=$(invocation vzcluster) shutdown=$(invocation vzcluster-shutdown)
		`+aptGet+`install /opt/lab/newer.deb >&2
		systemctl is-active vzcluster
		test "$(invocation vzcluster)" != "$agent"
		test "$(invocation vzcluster-shutdown)" = "$shutdown"`)
	eventually(t, s.second, memory)
	expect(t, s.second, initPID, pid)
}

func (s *scenario) watchdog(t *testing.T) {
	pid := on(t, s.second, initPID)
	on(t, s.second, "kill -STOP $(systemctl show -P MainPID vzcluster)")
	eventually(t, s.second, "test $(systemctl show -P NRestarts vzcluster) = 1 && "+memory)
	expect(t, s.second, initPID, pid)
	expect(t, s.first, "systemctl show -P NRestarts vzcluster", "0") // it has run for longer than WatchdogSec by now
}

func (s *scenario) reboot(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	if err := s.second.Reboot(ctx, s.lab); err != nil {
		t.Fatal(err)
	}
	eventually(t, s.second, initPID+" | grep . && vzcluster exec web -- true")
	expect(t, s.second, memory, "kept")
}

// gone fails if a process or a file of the package is left.
const gone = `
	if grep -l vzcluster /proc/[0-9]*/comm || grep -w figures /proc/mounts; then exit 1; fi
	if find /usr /etc/systemd /etc/sysctl.d /var/cache -maxdepth 4 -name '*vzcluster*' | grep . >&2; then exit 1; fi`

func (s *scenario) purgeWithContainer(t *testing.T) {
	if out := on(t, s.second, aptGet+"purge vzcluster"); !strings.Contains(out, "kept /var/lib/vzcluster") {
		t.Errorf("the purge does not say what it kept:\n%s", out)
	}
	on(t, s.second, gone+"\ntest $(cat /proc/[0-9]*/uid_map | grep -vc 4294967295) = 0") // no process of a container
	on(t, s.second, aptGet+"install /opt/lab/newer.deb")
	eventually(t, s.second, initPID+" | grep . && vzcluster exec web -- true")
	expect(t, s.second, memory, "kept")
}

func (s *scenario) purgeAfterLeaving(t *testing.T) {
	on(t, s.first, "vzcluster destroy -y -f --now web && vzcluster host leave -y "+s.second.Name)
	eventually(t, s.second, "test ! -e /var/lib/vzcluster/identity && vzcluster version")
	s.onAll(t, aptGet+"purge vzcluster >&2\n"+gone)
	expect(t, s.second, "find /var/lib/vzcluster /etc/vzcluster 2>/dev/null || :", "")
	on(t, s.first, "test -d /var/lib/vzcluster/raft") // the cluster's only copy
}

// local runs a script on this machine and returns its output.
func local(t *testing.T, script string, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "sh", append([]string{"-c", script, "sh"}, args...)...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// try runs a script over the machine's one SSH connection. The script ends at the first command that fails.
func try(ctx context.Context, m *vm.Machine, script string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	out, err := m.Run(ctx, "set -ex\n"+script, nil)
	if err != nil {
		return "", fmt.Errorf("%w\n%s", err, out)
	}
	return strings.TrimSpace(out), nil
}

func on(t *testing.T, m *vm.Machine, script string) string {
	t.Helper()
	out, err := try(t.Context(), m, script)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func (s *scenario) onAll(t *testing.T, script string) {
	t.Helper()
	var g errgroup.Group
	errs := make([]error, len(s.lab.Machines()))
	for i, m := range s.lab.Machines() {
		g.Go(func() error { _, errs[i] = try(t.Context(), m, script); return errs[i] })
	}
	if g.Wait() != nil {
		t.Fatal(errors.Join(errs...))
	}
}

func expect(t *testing.T, m *vm.Machine, script, want string) {
	t.Helper()
	if got := on(t, m, script); got != want {
		t.Fatalf("on %s, %q prints %q, want %q", m.Name, script, got, want)
	}
}

// eventually repeats a script until it succeeds.
func eventually(t *testing.T, m *vm.Machine, script string) {
	t.Helper()
	for deadline := time.Now().Add(timeout); ; time.Sleep(3 * time.Second) {
		_, err := try(t.Context(), m, script)
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
}

func (s *scenario) logJournals(t *testing.T) {
	for _, m := range s.lab.Machines() {
		out, err := try(t.Context(), m, "journalctl -q -u 'vzcluster*' | grep -v -e part=raft -e part=gossip | tail -n 40")
		t.Logf("journal of %s (%v):\n%s", m.Name, err, out)
	}
}
