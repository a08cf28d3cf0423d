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
type dialogue struct {
	t     *testing.T
	typed *io.PipeWriter
	sizes chan api.Resize

	mu    sync.Mutex
	lines []string // without line endings
	code  int
	err   error
	ended chan struct{}
}

func (k *kit) talk(host, name string, tty bool, command ...string) *dialogue {
	k.t.Helper()
	conn, err := client.New(k.lab.Endpoint(host), nil)
	if err != nil {
		k.t.Fatal(err)
	}
	in, typed := io.Pipe()
	out, said := io.Pipe()
	d := &dialogue{t: k.t, typed: typed, sizes: make(chan api.Resize), ended: make(chan struct{})}
	ctx, cancel := context.WithCancel(context.Background())
	read := make(chan struct{})
	go func() {
		defer close(read)
		for s := bufio.NewScanner(out); s.Scan(); {
			d.mu.Lock()
			line := strings.TrimRight(s.Text(), "\r")
			d.lines = append(d.lines, line[strings.LastIndexByte(line, '\r')+1:]) // as a terminal shows it; bash writes control codes first
			d.mu.Unlock()
		}
	}()
	go func() {
		defer close(d.ended)
		d.code, d.err = conn.Exec(ctx, name, api.Exec{Args: command, TTY: tty, Rows: 24, Cols: 80}, client.Streams{
			Stdin: in, Stdout: said, Stderr: said, Resize: d.sizes,
		})
		said.Close()
		<-read
	}()
	k.t.Cleanup(func() { cancel(); <-d.ended })
	return d
}

func (d *dialogue) write(text string) {
	d.t.Helper()
	if _, err := io.WriteString(d.typed, text); err != nil {
		d.t.Fatal(err)
	}
}

// lastNumber returns the N of the last line "n N". The numbers must be 1, 2, 3 and so on.
func (d *dialogue) numbers() (last int) {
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

func (d *dialogue) said(line string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Contains(d.lines, line)
}

func (d *dialogue) lately() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.lines[max(0, len(d.lines)-5):])
}

func (d *dialogue) ends(with int) {
	d.t.Helper()
	select {
	case <-d.ended:
	case <-time.After(recovery):
		d.t.Fatal("the session does not exit")
	}
	if d.code != with || d.err != nil {
		d.t.Errorf("it ended with %d, %v", d.code, d.err)
	}
}

// waitForLines waits until each session has printed more lines.
func (k *kit) countOn(all ...*dialogue) {
	k.t.Helper()
	for _, d := range all {
		from := d.numbers()
		k.until("the session prints more lines", recovery, func() error {
			if now := d.numbers(); now < from+20 {
				return fmt.Errorf("the number went from %d to %d", from, now)
			}
			return nil
		})
	}
}

// interruptAndResize sends Ctrl-C and a new terminal size to a shell, and checks that the shell reports that size.
func (k *kit) interrupts(shell *dialogue) {
	k.t.Helper()
	shell.write("\x03") // ^C
	shell.sizes <- api.Resize{Rows: 33, Cols: 101}
	k.until("the terminal has its new size", recovery, func() error {
		shell.write("stty size\n")
		if !shell.said("33 101") {
			return fmt.Errorf("it says %q", shell.lately())
		}
		return nil
	})
}

// TestSessionsMigrate migrates a container with two sessions: a shell on a terminal that prints lines, and a command
// that copies its input. No data may be lost or repeated. Ctrl-C, resizing and exit codes must still work.
func TestSessionsMoveAlong(t *testing.T) {
	k := sharedLab(t)
	c := k.run("talks", "busybox")
	shell := k.talk("host1", "talks", true, "sh", "+m") // with job control it has /dev/tty open, which CRIU refuses
	shell.write("i=0; while :; do i=$((i+1)); echo n $i; usleep 5000; done\n")
	copier := k.talk(k.other(c.Host), "talks", false, "sh", "-c", "cat; exit 9")
	stop, fed := make(chan struct{}), make(chan int)
	go func() {
		for n := 1; ; n++ {
			select {
			case <-stop:
				fed <- n - 1
				return
			default:
				fmt.Fprintf(copier.typed, "n %d\n", n)
			}
		}
	}()
	k.countOn(shell, copier)
	for range 2 {
		k.migrate("talks")
		k.countOn(shell, copier)
	}
	k.interrupts(shell)
	shell.write("exit 7\n")
	shell.ends(7)
	close(stop)
	last := <-fed
	copier.typed.Close()
	copier.ends(9)
	if got := copier.numbers(); got != last {
		t.Errorf("of %d lines %d came back", last, got)
	}
	t.Logf("%d lines of the shell and %d there and back", shell.numbers(), last)
}

// consoleClient is a running `vzcluster console`.
type visitor struct {
	k   *kit
	cmd *exec.Cmd
	in  io.Writer
	out io.Reader
}

func (k *kit) console(name string) visitor {
	k.t.Helper()
	ctx, cancel := context.WithTimeout(k.t.Context(), 2*recovery)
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
	return visitor{k, cmd, in, out}
}

func (v visitor) types(text string) {
	v.k.t.Helper()
	if _, err := io.WriteString(v.in, text); err != nil {
		v.k.t.Fatal(err)
	}
}

// expect waits until the console has shown a text.
func (v visitor) reads(want string) {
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

func (v visitor) leaves() {
	v.k.t.Helper()
	v.types("\x1d")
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
	first.types("x=kept; echo a$((40+2))\n")
	k.vz("start", "console")
	first.reads("a42")
	k.migrate("console")
	first.types("echo still $x\n")
	first.reads("still kept")
	first.leaves()
	next := k.console("console")
	next.types("echo it is $x\n")
	next.reads("it is kept")
	next.leaves()
}

// TestSessionsOutliveTheForwardingAgent kills an agent that only forwards a session. The command keeps running, and the
// client reattaches when the agent is back.
func TestSessionsOutliveTheAskedAgent(t *testing.T) {
	k := sharedLab(t)
	c := k.run("asked", "busybox")
	asked := k.other(c.Host)
	copier := k.talk(asked, "asked", false, "sh", "-c", "cat; exit 9")
	for n := range 3 {
		fmt.Fprintf(copier.typed, "n %d\n", n+1)
		k.until("it answers", recovery, func() error {
			if copier.numbers() != n+1 {
				return fmt.Errorf("it says %q", copier.lately())
			}
			return nil
		})
		if n < 2 {
			if err := k.lab.Kill(t.Context(), asked, false); err != nil {
				t.Fatal(err)
			}
		}
	}
	k.seeEachOther(k.lab.Hosts())
	copier.typed.Close()
	copier.ends(9)
}
