package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
)

// execSession is an interactive command in a container. The test talks to it as the command line does.
type execSession struct {
	t     *testing.T
	stdin *io.PipeWriter
	sizes chan api.Resize

	mu    sync.Mutex
	lines []string // without line endings
	code  int
	err   error
	ended chan struct{}
}

func (k *kit) startSession(host, name string, tty bool, command ...string) *execSession {
	k.t.Helper()
	conn, err := client.New(k.lab.Endpoint(host), nil)
	if err != nil {
		k.t.Fatal(err)
	}
	in, typed := io.Pipe()
	out, output := io.Pipe()
	d := &execSession{t: k.t, stdin: typed, sizes: make(chan api.Resize), ended: make(chan struct{})}
	ctx, cancel := context.WithCancel(context.Background())
	read := make(chan struct{})
	go func() {
		defer close(read)
		for s := bufio.NewScanner(out); s.Scan(); {
			d.mu.Lock()
			line := strings.TrimRight(s.Text(), "\r")
			// As a terminal shows it; bash writes control codes first.
			d.lines = append(d.lines, line[strings.LastIndexByte(line, '\r')+1:])
			d.mu.Unlock()
		}
	}()
	go func() {
		defer close(d.ended)
		d.code, d.err = conn.Exec(ctx, name, api.Exec{Args: command, TTY: tty, Rows: 24, Cols: 80}, client.Streams{
			Stdin: in, Stdout: output, Stderr: output, Resize: d.sizes,
		})
		output.Close()
		<-read
	}()
	k.t.Cleanup(func() { cancel(); <-d.ended })
	return d
}

func (d *execSession) write(text string) {
	d.t.Helper()
	if _, err := io.WriteString(d.stdin, text); err != nil {
		d.t.Fatal(err)
	}
}

// lastNumber returns the N of the last line "n N". The numbers must be 1, 2, 3 and so on.
func (d *execSession) lastNumber() (last int) {
	d.t.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, line := range d.lines {
		var n int
		if _, err := fmt.Sscanf(line, "n %d", &n); err != nil {
			continue
		}
		if n != last+1 {
			d.t.Fatalf("after line %d came %q", last, line)
		}
		last = n
	}
	return last
}

func (d *execSession) printed(line string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Contains(d.lines, line)
}

func (d *execSession) lastLines() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.lines[max(0, len(d.lines)-5):])
}

func (d *execSession) waitForExit(with int) {
	d.t.Helper()
	select {
	case <-d.ended:
	case <-time.After(recoveryTimeout):
		d.t.Fatal("the session does not exit")
	}
	if d.code != with || d.err != nil {
		d.t.Errorf("the command exited with %d, %v", d.code, d.err)
	}
}

// waitForLines waits until each session has printed more lines.
func (k *kit) waitForLines(all ...*execSession) {
	k.t.Helper()
	for _, d := range all {
		from := d.lastNumber()
		k.waitFor("the session prints more lines", recoveryTimeout, func() error {
			if now := d.lastNumber(); now < from+20 {
				return fmt.Errorf("the number went from %d to %d", from, now)
			}
			return nil
		})
	}
}

// interruptAndResize sends Ctrl-C and a new terminal size to a shell, and checks that the shell reports that size.
func (k *kit) interruptAndResize(shell *execSession) {
	k.t.Helper()
	shell.write("\x03") // ^C
	shell.sizes <- api.Resize{Rows: 33, Cols: 101}
	k.waitFor("the terminal has its new size", recoveryTimeout, func() error {
		shell.write("stty size\n")
		if !shell.printed("33 101") {
			return fmt.Errorf("the output is %q", shell.lastLines())
		}
		return nil
	})
}

// TestSessionsMigrate migrates a container with two sessions: a shell on a terminal that prints lines, and a command
// that copies its input. No data may be lost or repeated. Ctrl-C, resizing and exit codes must still work.
func TestSessionsMigrate(t *testing.T) {
	k := sharedLab(t)
	c := k.run("talks", "busybox")
	shell := k.startSession("host1", "talks", true, "sh")
	// A nested shell needs the controlling terminal for its job control, and has /dev/tty open.
	shell.write("sh; exit\n")
	// The loop is one job. In the shell itself, it would miss a Ctrl-C that arrives while usleep exits.
	shell.write("sh -c 'i=0; while :; do i=$((i+1)); echo n $i; usleep 5000; done'\n")
	copier := k.startSession(k.otherHost(c.Host), "talks", false, "sh", "-c", "cat; exit 9")
	stop, fed := make(chan struct{}), make(chan int)
	go func() {
		for n := 1; ; n++ {
			select {
			case <-stop:
				fed <- n - 1
				return
			default:
				fmt.Fprintf(copier.stdin, "n %d\n", n)
			}
		}
	}()
	k.waitForLines(shell, copier)
	const isolation = "grep -E '^(Cap|Seccomp|NoNewPrivs)' /proc/self/status; pivot_root /none /none 2>&1; true"
	before := k.inside("talks", isolation)
	for range 2 {
		k.migrate("talks")
		k.waitForLines(shell, copier)
		for range 2 { // the first command on a host compiles the seccomp filter, and the second inherits it
			if after := k.inside("talks", isolation); after != before {
				t.Errorf("after a migration a command has\n%s\ninstead of\n%s", after, before)
			}
		}
	}
	k.interruptAndResize(shell)
	shell.write("sleep 0; echo $(: </dev/tty && echo has terminal); exit 7\n")
	shell.waitForExit(7)
	if !shell.printed("has terminal") {
		t.Errorf("the nested shell ended with %q", shell.lastLines())
	}
	close(stop)
	last := <-fed
	copier.stdin.Close()
	copier.waitForExit(9)
	if got := copier.lastNumber(); got != last {
		t.Errorf("of %d lines %d came back", last, got)
	}
	t.Logf("%d lines of the shell and %d there and back", shell.lastNumber(), last)
}

// consoleClient is a running `vzcluster console`.
type consoleClient struct {
	k   *kit
	cmd *exec.Cmd
	in  io.Writer
	out io.Reader
}

func (k *kit) console(name string) consoleClient {
	k.t.Helper()
	ctx, cancel := context.WithTimeout(k.t.Context(), 2*recoveryTimeout)
	k.t.Cleanup(cancel)
	cmd := k.command(ctx, "host1", "console", name)
	in, err := cmd.StdinPipe()
	if err != nil {
		k.t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		k.t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		k.t.Fatal(err)
	}
	return consoleClient{k, cmd, in, out}
}

func (v consoleClient) send(text string) {
	v.k.t.Helper()
	if _, err := io.WriteString(v.in, text); err != nil {
		v.k.t.Fatal(err)
	}
}

// expect waits until the console has shown a text.
func (v consoleClient) expect(want string) {
	v.k.t.Helper()
	var all strings.Builder
	for buf := make([]byte, 4096); !strings.Contains(all.String(), want); {
		n, err := v.out.Read(buf)
		all.Write(buf[:n])
		if err != nil {
			v.k.t.Fatalf("the console says %q, then %v", all.String(), err)
		}
	}
}

func (v consoleClient) detach() {
	v.k.t.Helper()
	v.send("\x1d")
	_, _ = io.Copy(io.Discard, v.out)
	if err := v.cmd.Wait(); err != nil {
		v.k.t.Errorf("detach from the console: %v", err)
	}
}

// TestConsole checks that a console waits for the container's start, stays open during a migration, and keeps its shell
// for the next client.
func TestConsole(t *testing.T) {
	k := sharedLab(t)
	k.vz("create", "console", "--template", "busybox")
	k.destroyAfter("console")
	first := k.console("console")
	first.send("x=kept; echo a$((40+2))\n")
	k.vz("start", "console")
	first.expect("a42")
	k.migrate("console")
	first.send("echo still $x\n")
	first.expect("still kept")
	first.detach()
	next := k.console("console")
	next.send("echo it is $x\n")
	next.expect("it is kept")
	next.detach()
}

// TestSessionsOutliveTheForwardingAgent kills an agent that only forwards a session. The command keeps running, and the
// client reattaches when the agent is back.
func TestSessionsOutliveTheForwardingAgent(t *testing.T) {
	k := sharedLab(t)
	c := k.run("asked", "busybox")
	asked := k.otherHost(c.Host)
	copier := k.startSession(asked, "asked", false, "sh", "-c", "cat; exit 9")
	for n := range 3 {
		fmt.Fprintf(copier.stdin, "n %d\n", n+1)
		k.waitFor("it answers", recoveryTimeout, func() error {
			if copier.lastNumber() != n+1 {
				return fmt.Errorf("the output is %q", copier.lastLines())
			}
			return nil
		})
		if n < 2 {
			if err := k.lab.Kill(t.Context(), asked, false); err != nil {
				t.Fatal(err)
			}
		}
	}
	k.waitForMembers(k.lab.Hosts())
	copier.stdin.Close()
	copier.waitForExit(9)
}
