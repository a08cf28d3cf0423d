package e2e

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// recoveryTimeout is the time within which the cluster must recover from any fault by itself.
const recoveryTimeout = 30 * time.Second

// kit is one test's view of a lab.
type kit struct {
	t     *testing.T
	lab   *lab.Lab
	entry string // the host that receives commands; empty: host1
}

// sharedLab returns the lab that most tests share, when it is the test's turn. No other test uses it meanwhile.
func sharedLab(t *testing.T) *kit {
	t.Helper()
	return forBusyBox.await(t)
}

// debianLab is sharedLab for tests with Debian containers. Each lab that imports such a template spends half a minute.
func debianLab(t *testing.T) *kit {
	t.Helper()
	return forDebian.await(t)
}

func (reused *reusedLab) await(t *testing.T) *kit {
	t.Helper()
	schedule(t, &reused.queue)
	requireLab(t)
	reused.once.Do(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
		defer cancel()
		reused.lab, reused.err = shared.up(ctx, "", 3)
	})
	if reused.err != nil {
		t.Fatalf("the shared lab: %v", reused.err)
	}
	k := &kit{t: t, lab: reused.lab}
	k.logAgentsOnFailure()
	return k
}

// ownLab creates a lab for one test, which may break it.
func ownLab(t *testing.T, name string, hosts int, options ...func(*lab.Options)) *kit {
	t.Helper()
	requireLab(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	o := shared.options(name+"-", hosts)
	for _, change := range options {
		change(&o)
	}
	l, err := lab.Up(ctx, o)
	if err != nil {
		t.Fatal(err)
	}
	downAfter(t, l)
	k := &kit{t: t, lab: l}
	k.logAgentsOnFailure()
	return k
}

func downAfter(t *testing.T, l *lab.Lab) {
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := l.Down(ctx); err != nil {
			t.Errorf("take the lab down: %v", err)
		}
	})
}

// requireLab stops the test if this machine cannot run labs. Otherwise it returns when the test may create a lab.
func requireLab(t *testing.T) {
	t.Helper()
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, criuBinary)
	schedule(t, ownLabQueue)
}

// logAgentsOnFailure prints the end of what each agent logged during the test, if the test fails.
func (k *kit) logAgentsOnFailure() {
	started := map[string]int64{}
	for _, h := range k.lab.Hosts() {
		if st, err := os.Stat(k.lab.Log(h)); err == nil {
			started[h] = st.Size()
		}
	}
	k.t.Cleanup(func() {
		if !k.t.Failed() {
			return
		}
		for _, h := range k.lab.Hosts() {
			b, err := os.ReadFile(k.lab.Log(h))
			if err == nil && int64(len(b)) >= started[h] {
				b = b[started[h]:]
			}
			lines := slices.DeleteFunc(strings.Split(strings.TrimSpace(string(b)), "\n"), func(line string) bool {
				return strings.Contains(line, "part=raft") || strings.Contains(line, "part=gossip") // too verbose
			})
			k.t.Logf("log of %s:\n  %s", h, strings.Join(lines[max(0, len(lines)-40):], "\n  "))
		}
	})
}

// result is the exit code and output of a command.
type result struct {
	code           int
	stdout, stderr string
}

func (r result) String() string {
	return fmt.Sprintf("exit code %d\nstdout: %s\nstderr: %s", r.code, r.stdout, r.stderr)
}

// command prepares a vzcluster command that talks to a host's agent.
func (k *kit) command(ctx context.Context, host string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, shared.vzcluster, args...)
	cmd.Env = append(os.Environ(), "VZCLUSTER_HOST="+k.lab.Endpoint(host))
	return cmd
}

// at runs a vzcluster command against a host's agent. stdin may be nil.
func (k *kit) at(host string, stdin io.Reader, args ...string) result {
	k.t.Helper()
	ctx, cancel := context.WithTimeout(k.t.Context(), 6*time.Minute)
	defer cancel()
	cmd := k.command(ctx, host, args...)
	cmd.Stdin = stdin
	r := k.result(cmd)
	if ctx.Err() != nil {
		k.t.Fatalf("vzcluster %s: %v (%s)", strings.Join(args, " "), ctx.Err(), r.stderr)
	}
	return r
}

// result runs a prepared command until it exits.
func (k *kit) result(cmd *exec.Cmd) result {
	k.t.Helper()
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	err := cmd.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		k.t.Fatalf("%s: %v (%s)", strings.Join(cmd.Args, " "), err, errs.String())
	}
	return result{cmd.ProcessState.ExitCode(), out.String(), errs.String()}
}

// try runs a vzcluster command against the entry host. The command may fail.
func (k *kit) try(args ...string) result {
	k.t.Helper()
	return k.at(k.entryHost(), nil, args...)
}

// entryHost returns the host that receives commands.
func (k *kit) entryHost() string { return cmp.Or(k.entry, "host1") }

// vz runs a command that must succeed and returns its standard output.
func (k *kit) vz(args ...string) string {
	k.t.Helper()
	r := k.try(args...)
	if r.code != 0 {
		k.t.Fatalf("vzcluster %s: %v", strings.Join(args, " "), r)
	}
	return r.stdout
}

// vzJSON runs a command that must succeed and decodes its JSON output.
func vzJSON[T any](k *kit, args ...string) (v T) {
	k.t.Helper()
	out := k.vz(append(args, "-o", "json")...)
	if err := json.Unmarshal([]byte(out), &v); err != nil {
		k.t.Fatalf("vzcluster %s: %v in %s", strings.Join(args, " "), err, out)
	}
	return v
}

// mustFail runs a command that must fail with the exit code and with an error message that contains all words.
func (k *kit) mustFail(code int, words []string, args ...string) {
	k.t.Helper()
	k.checkFailure(k.try(args...), code, words, strings.Join(args, " "))
}

func (k *kit) checkFailure(r result, code int, words []string, what string) {
	k.t.Helper()
	if r.code != code {
		k.t.Errorf("%s: want exit code %d, got %v", what, code, r)
	}
	if r.stdout != "" {
		k.t.Errorf("%s: want nothing on stdout, got %q", what, r.stdout)
	}
	lines := strings.Split(strings.TrimSpace(r.stderr), "\n")
	output := lines[len(lines)-1]
	if !strings.HasPrefix(output, "vzcluster: ") {
		k.t.Errorf("%s: the last line is not a vzcluster error: %q", what, r.stderr)
	}
	for _, w := range words {
		if !strings.Contains(output, w) {
			k.t.Errorf("%s: want %q in %q", what, w, output)
		}
	}
}

// run creates and starts a container, and destroys it after the test. In a container with systemd, systemctl works when
// run returns; waitForSystemd waits for the rest of the boot.
func (k *kit) run(name, template string, flags ...string) api.Container {
	k.t.Helper()
	k.ensureTemplate(template)
	k.destroyAfter(name)
	c := vzJSON[api.Container](k,
		append([]string{"run", name, "--template", template, "--ram", "128M", "--cpus", "0.1"}, flags...)...)
	if template != "busybox" && vzJSON[api.Template](k, "template", "show", template).Systemd {
		k.waitFor("an answer from systemd of "+name, 2*recoveryTimeout, func() error {
			if r := k.try("exec", name, "--", "systemctl", "show", "--property", "Version"); r.code != 0 {
				return errors.New(r.String())
			}
			return nil
		})
	}
	return c
}

func (k *kit) destroyAfter(name string) {
	k.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 90*time.Second)
		defer cancel()
		cmd := k.command(ctx, "host1", "destroy", "-y", "-f", "--now", name)
		if out, err := cmd.CombinedOutput(); err != nil && !strings.Contains(string(out), "not found") {
			k.t.Errorf("destroy %s: %v: %s", name, err, out)
		}
	})
}

// Templates with systemd and real services.
const (
	debian   = "debian-12"
	debian13 = "debian-13"
)

// ensureTemplate builds a template unless the cluster has it.
func (k *kit) ensureTemplate(name string) {
	k.t.Helper()
	if r := k.try("template", "show", name); r.code == 0 {
		return
	}
	args := []string{"template", "build", name}
	if r, ok := recipes[name]; ok {
		args = append(args, "--suite", r.suite, "--include", r.packages)
	}
	k.vz(args...)
}

func (k *kit) show(name string) api.Container {
	k.t.Helper()
	return vzJSON[api.Container](k, "show", name)
}

func (k *kit) status() api.Status {
	k.t.Helper()
	return vzJSON[api.Status](k, "status")
}

func (k *kit) host(name string) api.Host {
	k.t.Helper()
	for _, h := range vzJSON[[]api.Host](k, "host", "ls") {
		if h.Name == name {
			return h
		}
	}
	k.t.Fatalf("there is no host %s", name)
	return api.Host{}
}

// otherHost returns a host that is not among not.
func (k *kit) otherHost(not ...string) string {
	for _, h := range k.lab.Hosts() {
		if !strings.Contains(" "+strings.Join(not, " ")+" ", " "+h+" ") {
			return h
		}
	}
	k.t.Fatalf("all hosts are among %v", not)
	return ""
}

// inside runs a shell command in a container and returns its output.
func (k *kit) inside(name, script string) string {
	k.t.Helper()
	return strings.TrimSpace(k.vz("exec", name, "--", "sh", "-c", script))
}

// on runs a shell command on a machine of the lab and returns its output and exit code.
func (k *kit) on(machine, script string) (string, int) {
	k.t.Helper()
	var out bytes.Buffer
	ctx, cancel := context.WithTimeout(k.t.Context(), time.Minute)
	defer cancel()
	code, err := k.lab.Exec(ctx, machine, []string{"sh", "-c", script}, nil, &out, &out)
	if err != nil {
		k.t.Fatalf("%s: %s: %v", machine, script, err)
	}
	return strings.TrimSpace(out.String()), code
}

// waitFor polls until met returns nil. It polls less often as the wait grows, because most checks start a process and
// other tests need the CPU.
func (k *kit) waitFor(what string, within time.Duration, met func() error) {
	k.t.Helper()
	start, deadline := time.Now(), time.After(within)
	for {
		err := met()
		if err == nil {
			return
		}
		select {
		case <-deadline:
			k.t.Fatalf("%s: not within %s: %v", what, within, err)
		case <-k.t.Context().Done():
			k.t.Fatalf("%s: %v", what, err)
		case <-time.After(min(50*time.Millisecond+time.Since(start)/20, 250*time.Millisecond)):
		}
	}
}

// leader waits until there is a leader and returns it.
func (k *kit) leader() (name string) {
	k.t.Helper()
	k.waitFor("a leader", recoveryTimeout, func() error {
		for _, h := range k.lab.Hosts() {
			r := k.at(h, nil, "status", "-o", "json")
			var st api.Status
			if r.code == 0 && json.Unmarshal([]byte(r.stdout), &st) == nil && st.Leader != "" && st.Quorum {
				name = st.Leader
				return nil
			}
		}
		return errors.New("no agent knows one")
	})
	return name
}

// migrate migrates a container and checks what every migration must preserve.
func (k *kit) migrate(name string, args ...string) cluster.MoveResult {
	k.t.Helper()
	before := k.show(name)
	r := vzJSON[cluster.MoveResult](k, append([]string{"migrate", name}, args...)...)
	after := k.show(name)
	if after.Host != r.To || after.Host == before.Host || after.Generation != before.Generation+1 ||
		after.State != before.State {
		k.t.Fatalf("%s was %s on %s with generation %d, is %s on %s with %d, and %+v was reported",
			name, before.State, before.Host, before.Generation, after.State, after.Host, after.Generation, r)
	}
	if after.MAC != before.MAC || fmt.Sprint(after.Addresses) != fmt.Sprint(before.Addresses) ||
		after.UIDBase != before.UIDBase {
		k.t.Errorf("a migration has changed addresses of %s: %+v, %+v", name, before, after)
	}
	if after.Restarted != 0 || r.Restarted {
		k.t.Errorf("%s was restarted by its migration", name)
	}
	k.waitForCleanup(before.Host, before.ID)
	return r
}

func address(c api.Container) string {
	a, _, _ := strings.Cut(c.Addresses[0], "/")
	return a
}
