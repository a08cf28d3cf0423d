package procview

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	goruntime "runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
	"github.com/vzcluster/vzcluster/runtime/testenv/mounttest"
)

const (
	serves = "serve" // what the test's own program does when it is called so
)

// noContainers is a host without containers, so every reader sees the host's values.
type noContainers struct{}

func (noContainers) Find(int) (int, error)                       { return 0, runtime.ErrNotFound }
func (noContainers) MemoryStats(int) runtime.ProcStats           { return runtime.ProcStats{} }
func (noContainers) CPUStats(int) runtime.ProcStats              { return runtime.ProcStats{} }
func (noContainers) DiskStats(int) runtime.ProcStats             { return runtime.ProcStats{} }
func (noContainers) MemoryLimits(int) (ram, swap runtime.Memory) { return ram, swap }
func (noContainers) Tasks(int) (runtime.Tasks, error)            { return runtime.Tasks{}, runtime.ErrNotFound }

// TestMain runs the tests in a mount namespace of their own.
func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == serves {
		if err := Serve(os.Args[2], noContainers{}); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		return
	}
	os.Exit(mounttest.Run(m.Run))
}

func newProcess(t *testing.T) *Process {
	t.Helper()
	testenv.NeedRoot(t)
	p := &Process{
		Command: []string{"/proc/self/exe", serves}, Dir: filepath.Join(t.TempDir(), "figures"),
		Log: slog.New(slog.DiscardHandler),
	}
	t.Cleanup(func() {
		if err := p.clear(); err != nil {
			t.Error(err)
		}
	})
	return p
}

// running returns the PID of the server process. A process that has just started may not have written it yet.
func (p *Process) running(t *testing.T) int {
	t.Helper()
	for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(time.Millisecond) {
		b, err := os.ReadFile(p.pidFile())
		if pid, none := strconv.Atoi(strings.TrimSpace(string(b))); none == nil {
			return pid
		}
		if time.Now().After(deadline) {
			t.Fatalf("somebody has written the number %q: %v", b, err)
		}
	}
}

func TestOneProcessServes(t *testing.T) {
	p := newProcess(t)
	if p.Serves() {
		t.Fatal("it serves before it was started")
	}
	adopted := 0
	p.Adopt = func(int) error { adopted++; return nil }
	for range 2 { // as a second agent does
		if err := p.Ensure(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if adopted != 1 {
		t.Errorf("it was started %d times", adopted)
	}
	for _, f := range Files() {
		if b, err := os.ReadFile(filepath.Join(p.Dir, f)); err != nil ||
			len(b) == 0 && !strings.HasSuffix(f, "diskstats") {
			t.Errorf("%s has %d bytes: %v", f, len(b), err)
		}
	}
}

// A container resumes with the process that replaces a dead one.
func TestDeadProcessIsReplaced(t *testing.T) {
	p := newProcess(t)
	if err := p.Ensure(t.Context()); err != nil {
		t.Fatal(err)
	}
	script := fmt.Sprintf("mount --bind %s/proc/meminfo /proc/meminfo; echo ready; while read line; "+
		"do cat /proc/meminfo 2>/dev/null | head -n 1 | grep . || echo failed; done", p.Dir)
	goruntime.LockOSThread() // the signal comes when the thread ends that has started it, and Run ends threads
	defer goruntime.UnlockOSThread()
	inside := exec.Command("sh", "-c", script)
	inside.SysProcAttr = &syscall.SysProcAttr{Unshareflags: unix.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	in, err := inside.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := inside.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := inside.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { in.Close(); _ = inside.Wait() })
	ask := func(what string) string {
		t.Helper()
		buf := make([]byte, 4096)
		n, err := out.Read(buf)
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		return string(buf[:n])
	}
	ask("it begins")
	bystander := os.Getpid() // has nothing of it
	p.Processes = func() ([]int, error) { return []int{inside.Process.Pid, bystander, 1 << 22}, nil }

	old := p.running(t)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- p.Run(ctx) }()
	if err := unix.Kill(old, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	deadline := time.Now().Add(30 * time.Second)
	for got := ""; !strings.HasPrefix(got, "MemTotal:"); {
		if time.Now().After(deadline) {
			t.Fatalf("inside it reads %q", got)
		}
		if _, err := in.Write([]byte("x\n")); err != nil {
			t.Fatal(err)
		}
		if got = ask("after the kill"); p.running(t) == old {
			got = "" // not yet killed
		}
	}
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	if !p.Serves() {
		t.Error("it ended with Run")
	}
}

func TestWithoutAProgram(t *testing.T) {
	p := newProcess(t)
	p.Command = []string{filepath.Join(t.TempDir(), "nothing")}
	if err := p.Ensure(t.Context()); err == nil {
		t.Fatal("what is not there serves")
	}
}
