package vm

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// kit is one test's view of the lab.
type kit struct {
	t   *testing.T
	lab *vm.Lab
}

// needMachines ends the test unless this host can run QEMU machines.
func needMachines(t *testing.T) {
	t.Helper()
	testenv.NeedRoot(t)
	if err := vm.CheckHost(); err != nil {
		testenv.Missing(t, err)
	}
}

// runAlone begins a long test that boots its own machines. It waits until the tests of the shared lab have finished,
// and then removes that lab, because idle emulated machines use CPU time too.
func runAlone(t *testing.T) {
	t.Helper()
	testenv.NeedLong(t)
	needMachines(t)
	t.Parallel() // TestMain allows one at a time
	testenv.Must(t, shared.down())
}

func sharedLab(t *testing.T) *kit {
	t.Helper()
	needMachines(t)
	shared.once.Do(shared.up)
	if errors.Is(shared.err, vm.ErrUnsupported) {
		testenv.Missing(t, shared.err)
	}
	if shared.err != nil {
		t.Fatalf("the lab: %v", shared.err)
	}
	k := &kit{t, shared.lab}
	t.Cleanup(k.logAgentsOnFailure)
	return k
}

// randomizeAddresses gives new processes random addresses until the test ends, as on a real host. A restore must then
// move the vDSO and the stack.
func (k *kit) randomizeAddresses() {
	const setting = "/proc/sys/kernel/randomize_va_space"
	for _, m := range k.lab.Machines() {
		k.on(m.Name, "echo 2 >"+setting)
		k.t.Cleanup(func() {
			if _, err := m.Run(context.Background(), "echo 0 >"+setting, nil); err != nil {
				k.t.Error(err)
			}
		})
	}
}

// logAgentsOnFailure prints the end of the logs of each agent and kernel if the test has failed.
func (k *kit) logAgentsOnFailure() {
	if !k.t.Failed() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, m := range k.lab.Machines() {
		out, err := m.Run(ctx, `journalctl -q -o cat -u vzcluster | grep -v -e part=raft -e part=gossip | tail -n 40
			dmesg | tail -n 20`, nil)
		k.t.Logf("log of %s (%v):\n%s", m.Name, err, out)
	}
}

// command prepares a vzcluster command that talks to a host's agent.
func (k *kit) command(ctx context.Context, host int, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, shared.vzcluster, args...)
	cmd.Env = append(os.Environ(), "VZCLUSTER_HOST=unix://"+k.lab.Machines()[host-1].Socket())
	return cmd
}

// try runs a vzcluster command against host1's agent.
func (k *kit) try(stdin io.Reader, args ...string) (stdout string, err error) {
	ctx, cancel := context.WithTimeout(k.t.Context(), timeout)
	defer cancel()
	cmd := k.command(ctx, 1, args...)
	var out, errs bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, &out, &errs
	if err := cmd.Run(); err != nil {
		return out.String(), fmt.Errorf("vzcluster %s: %w: %s%s", strings.Join(args, " "), err, out.String(),
			errs.String())
	}
	return out.String(), nil
}

// vz runs a command that must succeed.
func (k *kit) vz(args ...string) string {
	k.t.Helper()
	out, err := k.try(nil, args...)
	if err != nil {
		k.t.Fatal(err)
	}
	return out
}

// vzAfterTest runs a command when the test has finished.
func (k *kit) vzAfterTest(args ...string) {
	k.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		if out, err := k.command(ctx, 1, args...).CombinedOutput(); err != nil {
			k.t.Errorf("vzcluster %s: %v: %s", strings.Join(args, " "), err, out)
		}
	})
}

func vzJSON[T any](k *kit, args ...string) (v T) {
	k.t.Helper()
	out := k.vz(append(args, "-o", "json")...)
	if err := json.Unmarshal([]byte(out), &v); err != nil {
		k.t.Fatalf("vzcluster %s: %v in %s", strings.Join(args, " "), err, out)
	}
	return v
}

// run creates and starts a container, and destroys it after the test.
func (k *kit) run(name, template string, flags ...string) api.Container {
	k.t.Helper()
	if _, err := k.try(nil, "template", "show", template); err != nil {
		args := []string{"template", "build", template}
		if packages := debianPackages[template]; packages != "" {
			args = append(args, "--suite", debian, "--include", packages)
		}
		k.vz(args...)
	}
	k.vzAfterTest("destroy", "-y", "-f", "--now", name)
	args := []string{"run", name, "--template", template, "--ram", "128M", "--cpus", "0", "--timeout", "4m"}
	return vzJSON[api.Container](k, append(args, flags...)...)
}

// debian is the template with systemd and real services.
const debian = "debian-12"

// debianPackages has the packages of each Debian template. The other end-to-end tests use the same ones, so the builds
// are cached. A lab imports each template once, because an emulated machine needs minutes for that.
var debianPackages = map[string]string{
	debian:       "redis-server,nginx",
	"docker":     "busybox-static,docker-compose,docker.io",
	"podman":     "aardvark-dns,busybox-static,crun,iptables,netavark,nginx,podman,redis-tools,slirp4netns,uidmap",
	"postgresql": "cron,nginx,postgresql,python3,redis-server",
}

func (k *kit) inside(name, script string) string {
	k.t.Helper()
	return strings.TrimSpace(k.vz("exec", name, "--", "sh", "-c", script))
}

// on runs a script on a host.
func (k *kit) on(host, script string) string {
	k.t.Helper()
	ctx, cancel := context.WithTimeout(k.t.Context(), timeout)
	defer cancel()
	for _, m := range k.lab.Machines() {
		if m.Name == host {
			out, err := m.Run(ctx, script, nil)
			if err != nil {
				k.t.Fatal(err)
			}
			return strings.TrimSpace(out)
		}
	}
	k.t.Fatalf("there is no host %s", host)
	return ""
}

// waitForCluster waits until all hosts are alive and there is a leader.
func (k *kit) waitForCluster() {
	k.t.Helper()
	k.waitFor("all hosts are there", func() error {
		out, err := k.try(nil, "status", "-o", "json")
		if err != nil {
			return err
		}
		var st api.Status
		if err := json.Unmarshal([]byte(out), &st); err != nil {
			return err
		}
		for _, h := range st.Hosts {
			if !h.Alive || st.Leader == "" {
				return fmt.Errorf("%s is alive: %t; the leader is %q", h.Name, h.Alive, st.Leader)
			}
		}
		return nil
	})
}

// waitFor polls until met returns nil.
func (k *kit) waitFor(what string, met func() error) {
	k.t.Helper()
	deadline := time.After(timeout)
	for {
		err := met()
		if err == nil {
			return
		}
		select {
		case <-deadline:
			k.t.Fatalf("%s: not within %s: %v", what, timeout, err)
		case <-k.t.Context().Done():
			k.t.Fatalf("%s: %v", what, err)
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// migrate migrates a container live and checks what every migration must preserve.
func (k *kit) migrate(name string) cluster.MoveResult {
	k.t.Helper()
	return k.migrateWithMode(cluster.ModeLive, name)
}

// migrateWithMode is like migrate, for any mode that preserves the memory.
func (k *kit) migrateWithMode(mode, name string) cluster.MoveResult {
	k.t.Helper()
	before := vzJSON[api.Container](k, "show", name)
	r := k.migrateWithRetry(name, mode)
	after := vzJSON[api.Container](k, "show", name)
	if after.Host != r.To || after.Host == before.Host || after.State != cluster.Running || after.Restarted != 0 ||
		r.Restarted || r.Mode != mode {
		k.t.Fatalf("%s was on %s, is %s on %s and was restarted %d times; reported was %+v",
			name, before.Host, after.State, after.Host, after.Restarted, r)
	}
	k.waitFor("the source has cleaned up", func() error { // the checkpoint is deleted after the operation has finished
		if left := k.leftovers(before.Host, before.ID); left != "" {
			return fmt.Errorf("%s still has %s", before.Host, left)
		}
		return nil
	})
	k.t.Logf("%s: %s -> %s %s, downtime %.0f ms, total %.0f ms", name, r.From, r.To, mode, r.DowntimeMS, r.TotalMS)
	return r
}

// leftovers lists what a host still has of a container that has left.
func (k *kit) leftovers(host string, id int) string {
	k.t.Helper()
	return k.on(host,
		fmt.Sprintf("ls -d /sys/fs/cgroup/vz/%d /var/lib/vzcluster/containers/%[1]d /var/lib/vzcluster/migrations/* "+
			"2>/dev/null || true", id))
}

// migrateWithRetry retries a migration that could not start: on a busy machine an emulated host may answer so slowly
// that others consider it down. A migration that has started must not fail.
func (k *kit) migrateWithRetry(name, mode string) (r cluster.MoveResult) {
	k.t.Helper()
	const failed = 1 // exit code
	k.waitFor("the migration of "+name, func() error {
		out, err := k.try(nil, "migrate", name, "--mode", mode, "-o", "json")
		if err == nil {
			return json.Unmarshal([]byte(out), &r)
		}
		k.t.Log(err)
		if exit := (*exec.ExitError)(nil); !errors.As(err, &exit) || exit.ExitCode() == failed {
			k.t.FailNow()
		}
		return err
	})
	return r
}

// installProgram copies a program into a container and starts it, now and at every start of the container.
func (k *kit) installProgram(name, program, args string) {
	k.t.Helper()
	f, err := os.Open(program)
	if err != nil {
		k.t.Fatal(err)
	}
	defer f.Close()
	there := "/bin/" + filepath.Base(program)
	script := fmt.Sprintf("cat > %s && chmod 755 %[1]s && echo 'setsid %[1]s %s </dev/null >/dev/null 2>&1 &' | tee "+
		"-a /etc/rc | sh", there, args)
	if _, err := k.try(f, "exec", name, "--", "sh", "-c", script); err != nil {
		k.t.Fatal(err)
	}
}

func address(c api.Container) string {
	a, _, _ := strings.Cut(c.Addresses[0], "/")
	return a
}
