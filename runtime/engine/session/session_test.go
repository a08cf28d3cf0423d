package session

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestMain(m *testing.M) {
	testenv.Reset()
	m.Run()
}

// slow is a client that delays every write.
type slow struct {
	bytes.Buffer
	takes time.Duration
}

func (s *slow) Write(b []byte) (int, error) {
	time.Sleep(s.takes)
	return s.Buffer.Write(b)
}

// All output that a command wrote before it exited is forwarded, however long that takes. Streams that other processes
// keep open are not waited for.
func TestSlowClientGetsAllOutput(t *testing.T) {
	const timeout = 20 * time.Millisecond
	for _, open := range []bool{false, true} {
		from, to, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		defer to.Close()
		msg := bytes.Repeat([]byte("x"), 2*sessionChunk)
		if _, err := to.Write(msg); err != nil {
			t.Fatal(err)
		}
		if !open {
			to.Close()
		}
		var gates gates
		s, user := &session{gate: gates.of(101), out: [2]*os.File{from}, files: []*os.File{from}},
			&slow{takes: 5 * timeout}
		if err := s.gate.close(t.Context()); err != nil { // as for a snapshot
			t.Fatal(err)
		}
		time.AfterFunc(5*timeout, s.gate.open)
		s.drain(s.copyOut(t.Context(), runtime.ExecOptions{Stdout: user}), timeout)
		if user.Len() != len(msg) {
			t.Errorf("kept open: %v: of %d bytes %d came", open, len(msg), user.Len())
		}
	}
}

// The program at the console gets no EOF when a client detaches.
func TestDetachSendsNoEOF(t *testing.T) {
	from, to, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	var gates gates
	s := &session{gate: gates.of(101), tty: true, in: to}
	ctx, leave := context.WithCancel(t.Context())
	leave()
	s.copyIn(ctx, runtime.ExecOptions{Stdin: strings.NewReader("")})
	to.Close()
	if got, err := io.ReadAll(from); len(got) > 0 || err != nil {
		t.Errorf("it is told %q, %v", got, err)
	}
}

// inside lists the processes of a container.
type inside struct {
	runtime.Cgroups
	pids []int
}

func (i inside) PIDs(int) ([]int, error) { return i.pids, nil }

// sleeper starts a child process in its own user namespace, like a container's.
func sleeper(t *testing.T, uid uint32) int {
	t.Helper()
	testenv.NeedRoot(t)
	cmd, ids := exec.Command("sleep", "60"), []syscall.SysProcIDMap{{HostID: 1 << 20, Size: 1 << 16}}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWUSER, UidMappings: ids, GidMappings: ids,
		Credential: &syscall.Credential{Uid: uid, Gid: uid, NoSetGroups: true},
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	return cmd.Process.Pid
}

// If a container could name its init as the command, the agent would signal init's parent.
func TestNoHolderOutside(t *testing.T) {
	command := sleeper(t, 0)
	m := &Manager{cgroups: inside{pids: []int{command}}}
	if _, err := m.openSession(101, command, runtime.ExecOptions{}); !errors.Is(err, runtime.ErrNoSession) {
		t.Errorf("its holder is outside: %v", err)
	}
	m.cgroups = inside{pids: []int{os.Getpid(), command}}
	s, err := m.openSession(101, command, runtime.ExecOptions{})
	if err != nil {
		t.Fatal(err)
	}
	_ = s.close()
}

// Processes of other users are not mistaken for the holder of root's session.
func TestOnlyRootIsRoot(t *testing.T) {
	init := sleeper(t, 0)
	if isDefaultUser(init, sleeper(t, 33)) || !isDefaultUser(init, sleeper(t, 0)) || isDefaultUser(init, os.Getpid()) {
		t.Error("it is not told apart from others")
	}
}

// A command that never reports its start does not block a client that disconnects.
func TestSilentCommand(t *testing.T) {
	conn, end, err := socketPair()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	defer end.Close()
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(10*time.Millisecond, cancel)
	if _, err := awaitReady(ctx, conn); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// Two concurrent clients do not both start the console.
func TestOneUserAtATime(t *testing.T) {
	var gates gates
	g := gates.of(101)
	if !g.claim(runtime.Console) || g.claim(runtime.Console) || !g.claim("other") {
		t.Error("a session has two users, or keeps others from theirs")
	}
	if g.yield(runtime.Console); !g.claim(runtime.Console) {
		t.Error("nobody can come back to it")
	}
}

// idling is a container whose CPU time the test controls.
type idling struct {
	inside
	cpu, looks *int64
}

func (i idling) CPUTime(int) (int64, error) { return *i.cpu, nil }

func (i idling) PIDs(id int) ([]int, error) { *i.looks++; return i.inside.PIDs(id) }

// A container without sessions is not scanned until it uses CPU time again. One with sessions is scanned every time,
// because their clients may have disconnected.
func TestSessionsAreScannedAfterCPUUse(t *testing.T) {
	held := exec.Command("sleep", "60")
	held.Args = []string{"/dev/." + helperName + "-test", "60"}
	if err := held.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = held.Process.Kill(); _ = held.Wait() })
	for b := []byte(nil); len(b) == 0; { // it has begun before the kernel knows what it is called
		b, _ = os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", held.Process.Pid))
	}
	cpu, looks := int64(1), int64(0)
	groups := idling{cpu: &cpu, looks: &looks}
	m := &Manager{cgroups: groups}
	for _, step := range []struct {
		what        string
		cpu, looked int64
		pids        []int
	}{
		{"at first", 1, 1, nil},
		{"while it does nothing", 1, 1, nil},
		{"when a session has begun", 2, 2, []int{held.Process.Pid}},
		{"while that does nothing", 2, 3, []int{held.Process.Pid}},
		{"when it has ended", 3, 4, nil},
		{"after it", 3, 4, nil},
	} {
		cpu, groups.pids = step.cpu, step.pids
		m.cgroups = groups
		if err := m.EndAbandoned(t.Context(), 101); err != nil || looks != step.looked {
			t.Errorf("%s: %d looks, %v", step.what, looks, err)
		}
	}
}

// Commands that exit only after all of them got SIGHUP are not killed one by one.
func TestSessionsAreEndedTogether(t *testing.T) {
	dir, names := t.TempDir(), []string{"one", "two", "three"}
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	write("command", `trap 'touch $$.told; set -- *.told; until [ $# = 3 ]; do sleep 0.01; set -- *.told; done; exit 7' HUP
touch $$.begun; while :; do sleep 0.01; done`)
	var pids []int
	for _, name := range names {
		write(name, "trap '' TERM; sh command & wait $!; echo $? >$0.code")
		holder := exec.Command("/bin/sh")
		holder.Args, holder.Dir = []string{"/dev/." + helperName + "-test", name}, dir
		if err := holder.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = holder.Process.Kill(); _ = holder.Wait() })
		pids = append(pids, holder.Process.Pid)
	}
	for begun := 0; begun < len(names); time.Sleep(time.Millisecond) {
		files, _ := filepath.Glob(filepath.Join(dir, "*.begun"))
		begun = len(files)
	}
	m := &Manager{cgroups: inside{pids: pids}}
	if err := m.endSessions(t.Context(), 101, holders(pids)); err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if code, err := os.ReadFile(filepath.Join(dir, name+".code")); err != nil || string(code) != "7\n" {
			t.Errorf("%s ended with %q: %v", name, code, err)
		}
	}
}
