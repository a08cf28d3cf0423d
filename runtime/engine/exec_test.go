package engine_test

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	goruntime "runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

// Running an unusable program fails with one sentence, with and without a terminal.
func TestExecOfUnusableProgram(t *testing.T) {
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	for program, want := range map[string]struct {
		code int
		says string
	}{
		"nope":       {127, "there is no program nope in the container\n"},
		"/bin/nope":  {127, "there is no program /bin/nope in the container\n"},
		"/etc/hosts": {126, "/etc/hosts cannot be run: it is not an executable file\n"},
		"/etc":       {126, "/etc cannot be run: it is not an executable file\n"},
	} {
		var out bytes.Buffer
		code, err := h.Execer.Exec(t.Context(), 101,
			runtime.ExecOptions{Args: []string{program}, Stdout: &out, Stderr: &out})
		if code != want.code || err != nil || out.String() != want.says {
			t.Errorf("%s: exit code %d, %v, %q", program, code, err, out.String())
		}
	}
	if got := h.run("echo err >&2; (exit 255) || echo $? >&2"); got != "err\n255" {
		t.Errorf("a command of its own says %q", got)
	}
	var out bytes.Buffer
	code, err := h.Execer.Exec(t.Context(), 101, runtime.ExecOptions{Args: []string{"nope"}, TTY: true, Stdout: &out})
	if code != 127 || err != nil || strings.TrimSpace(out.String()) != "there is no program nope in the container" {
		t.Errorf("on a terminal: exit code %d, %v, %q", code, err, out.String())
	}
}

// A command is complete when it exits, even if it leaves a process that could still write, as old services do.
func TestExecLeavesAService(t *testing.T) {
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	for _, tty := range []bool{false, true} {
		var said bytes.Buffer
		code, err := h.Execer.Exec(t.Context(), 101,
			runtime.ExecOptions{
				Args: []string{"sh", "-c", "trap '' HUP; sleep 1000 & echo begun; exit 3"}, TTY: tty, Stdout: &said,
			})
		if err != nil || code != 3 || strings.TrimSpace(said.String()) != "begun" {
			t.Errorf("exit code %d, %v, %q; tty: %v", code, err, said.String(), tty)
		}
	}
}

// A session holds a command and its streams inside the container. It waits while no client is attached, and a returning
// client gets all output.
func TestSessions(t *testing.T) {
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	for _, tty := range []bool{false, true} {
		o := runtime.ExecOptions{
			Args: []string{
				"sh", "-c",
				`stty size 2>/dev/null; while read n; do echo "got $n"; [ "$n" = last ] && exit 5; done; exit 6`,
			},
			TTY: tty, Size: runtime.Size{Rows: 33, Cols: 99}, Session: "one" + strconv.FormatBool(tty),
		}
		in, typed := io.Pipe()
		out, said := io.Pipe()
		o.Stdin, o.Stdout = in, said
		ended := make(chan error, 1)
		go func() {
			code, err := h.Execer.Exec(t.Context(), 101, o)
			ended <- errors.Join(err, fmt.Errorf("code %d", code))
		}()
		lines := bufio.NewScanner(out)
		next := func(want string) {
			t.Helper()
			for lines.Scan() {
				if strings.TrimSpace(lines.Text()) == want {
					return
				}
			}
			t.Fatalf("%q was not said, tty: %v", want, tty)
		}
		if tty {
			next("33 99")
		}
		fmt.Fprintln(typed, "first")
		next("got first")
		must(t, h.Checkpointer.Freeze(t.Context(), 101))
		if found, err := h.Migration.ExecProcesses(101); err != nil || len(found) > 0 {
			t.Fatalf("a checkpoint would lose %+v, %v", found, err)
		}
		go fmt.Fprintln(typed, "last")
		must(t, h.Checkpointer.Thaw(t.Context(), s))
		next("got last")
		go func() { _, _ = io.Copy(io.Discard, out) }()
		if err := <-ended; err.Error() != "code 5" {
			t.Errorf("it ended with %v, tty: %v", err, tty)
		}
	}
	h.eventually("all that held sessions has ended but what runs this",
		func() bool { return h.run("ps | grep -c '/[.]vz-session'") == "2" })
}

// TestProgramMatchesItsSource rebuilds the C program with the compiler that originally built it.
func TestProgramMatchesItsSource(t *testing.T) {
	compiler := map[string]string{"amd64": "x86_64-linux-gnu-gcc", "arm64": "aarch64-linux-gnu-gcc"}[goruntime.GOARCH]
	if v, err := exec.Command(compiler, "-dumpfullversion").Output(); err != nil ||
		strings.TrimSpace(string(v)) != "12.2.0" {
		t.Skipf("there is no %s 12.2.0", compiler)
	}
	for _, source := range []string{"session/helper", "supervisor/init", "../checkpoint/criu/exitkill"} {
		name, dir := filepath.Base(source)+"-"+goruntime.GOARCH, t.TempDir()
		if out, err := exec.Command("make", "-C", source, "OUT="+dir, dir+"/"+name).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		built, err := os.ReadFile(dir + "/" + name)
		must(t, err)
		suspension, err := os.ReadFile(source + "/" + name)
		must(t, err)
		if !bytes.Equal(built, suspension) {
			t.Errorf("%s/%s is not what its source becomes; run make in that directory", source, name)
		}
	}
}
