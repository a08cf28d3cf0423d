// Package session runs commands in containers so that they survive a restart of the agent and a live migration. A
// small helper program (helper/helper.c) runs inside the container and holds the terminal or pipes of each command.
// The agent takes copies of these descriptors from it and forwards the data.
//
// The one rule for callers: call Pause before freezing a container for a checkpoint, and Resume or Release afterwards.
package session

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/engine/procwait"
)

// OCI finds containers and starts processes in them.
type OCI interface {
	Status(id int) (runtime.Status, error)
	Spawn(ctx context.Context, id int, o runtime.ExecOptions, stdin *os.File) (pid int, err error)
}

// Cgroups lists the processes of containers and reports their CPU time in microseconds.
type Cgroups interface {
	PIDs(id int) ([]int, error)
	CPUTime(id int) (int64, error)
}

// Manager runs the exec sessions of one host. It is safe for concurrent use.
type Manager struct {
	oci      OCI
	cgroups  Cgroups
	external func(id int) ([]runtime.Process, error)
	gates    gates
}

// NewManager returns a Manager. External must list the processes of a container whose parents are outside of it.
func NewManager(oci OCI, cgroups Cgroups, external func(id int) ([]runtime.Process, error)) *Manager {
	return &Manager{oci: oci, cgroups: cgroups, external: external}
}

// Pause stops all I/O of a container's sessions and reparents them to its init, so that a checkpoint includes them.
func (m *Manager) Pause(ctx context.Context, id int) error {
	return errors.Join(m.gates.of(id).close(ctx), m.detach(id))
}

// Resume undoes Pause.
func (m *Manager) Resume(id int) { m.gates.of(id).open() }

// Release reports that a container no longer runs here. Its paused sessions return runtime.ErrMoved.
func (m *Manager) Release(id int) { m.gates.leave(id) }

// Exec runs a command inside and returns its exit code, or goes on with one that runs already. A command does not outlive
// its session: when ctx ends it is hung up, as on a terminal that is lost, unless the cause is runtime.ErrAway. It does outlive this process, and it moves with
// the container: runtime.ErrMoved says that it goes on elsewhere, from where this call has left it.
func (m *Manager) Exec(ctx context.Context, id int, o runtime.ExecOptions) (int, error) {
	st, err := m.oci.Status(id)
	if err != nil {
		return 0, err
	}
	if !st.Running {
		return 0, fmt.Errorf("container %d: %w", id, runtime.ErrNotRunning)
	}
	if o.Session == "" {
		o.Session = rand.Text()
	}
	gate := m.gates.of(id)
	if err := gate.enter(ctx); errors.Is(err, runtime.ErrMoved) && !o.Attach {
		return 0, runtime.ErrLeft
	} else if err != nil {
		return 0, err
	}
	s, err := m.open(ctx, gate, id, st.PID, o)
	gate.exit()
	if err != nil {
		return 0, fmt.Errorf("run a command in container %d: %w", id, err)
	}
	defer gate.yield(s.id, s.files...)
	defer s.close()
	return s.run(ctx, o)
}

// beginTime is how long a command may take to begin. What is to say so is the container's, and may never do it.
const beginTime = 30 * time.Second

// open finds or begins a session.
func (m *Manager) open(ctx context.Context, gate *gate, id, init int, o runtime.ExecOptions) (s *session, err error) {
	if !gate.claim(o.Session) {
		return nil, runtime.ErrInUse
	}
	defer func() {
		if err != nil {
			gate.yield(o.Session)
		}
	}()
	err = runtime.ErrNoSession
	if o.Attach || o.Keep {
		s, err = m.attach(id, init, o)
	}
	if errors.Is(err, runtime.ErrNoSession) && !o.Attach {
		s, err = m.begin(ctx, id, init, o)
	}
	if err == nil {
		s.gate = gate
		gate.guard(s.files)
	}
	return s, err
}

// begin starts a command, which waits for a word on its socket before it becomes the program.
func (m *Manager) begin(ctx context.Context, id, init int, o runtime.ExecOptions) (_ *session, err error) {
	if err := InstallHelper(fmt.Sprintf("/proc/%d/root", init)); err != nil {
		return nil, err
	}
	conn, end, err := socketPair()
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			conn.Close()
		}
	}()
	kind := "pipes"
	if o.TTY {
		kind = "tty"
	}
	ctx, cancel := context.WithTimeout(ctx, beginTime)
	defer cancel()
	started := make(chan error, 1)
	inside := o
	inside.Args = append([]string{"/" + programPath(), o.Session, kind}, o.Args...)
	go func() {
		defer end.Close()
		pid, err := m.oci.Spawn(ctx, id, inside, end)
		if err == nil {
			go func() { _, _ = procwait.Status(context.Background(), pid) }() // no PID 1 can end before our own dead child is taken note of
		}
		started <- err
	}()
	command, err := hello(ctx, conn)
	if failed := <-started; failed != nil && err != nil { // without the second, runc was killed when it had done its work
		return nil, failed
	}
	if err != nil {
		return nil, err
	}
	s, err := m.newSession(id, command, o)
	if err != nil {
		return nil, err
	}
	s.conn = conn
	if _, err = conn.Write([]byte{1}); err != nil {
		return nil, fmt.Errorf("let the command go: %w", errors.Join(err, s.close()))
	}
	return s, nil
}

// attach finds a session that is under way. Everybody inside can look like what holds one, and would be told what is typed
// there, but only root runs as root.
func (m *Manager) attach(id, init int, o runtime.ExecOptions) (*session, error) {
	pids, err := m.cgroups.PIDs(id)
	if err != nil {
		return nil, err
	}
	for _, h := range holders(pids) {
		if h.session == o.Session && h.command != 0 && !neverBegan(h.command) && (o.User != "" || isRoot(init, h.pid)) {
			return m.newSession(id, h.command, o)
		}
	}
	return nil, runtime.ErrNoSession
}

// socketPair returns a socket that learns who speaks to it, and the other end for a child.
func socketPair() (*net.UnixConn, *os.File, error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("make a socket for the command: %w", err)
	}
	own, end := os.NewFile(uintptr(fds[0]), "session"), os.NewFile(uintptr(fds[1]), "session")
	defer own.Close()
	if err := unix.SetsockoptInt(fds[0], unix.SOL_SOCKET, unix.SO_PASSCRED, 1); err != nil {
		return nil, nil, fmt.Errorf("make a socket for the command: %w", errors.Join(err, end.Close()))
	}
	conn, err := net.FileConn(own)
	if err != nil {
		return nil, nil, fmt.Errorf("make a socket for the command: %w", errors.Join(err, end.Close()))
	}
	return conn.(*net.UnixConn), end, nil
}

// hello waits for the command's word that it is there, and returns its pid as this host numbers it.
func hello(ctx context.Context, conn *net.UnixConn) (pid int, err error) {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	said, control := make([]byte, 1), make([]byte, unix.CmsgSpace(unix.SizeofUcred))
	n, m, _, _, err := conn.ReadMsgUnix(said, control)
	switch {
	case ctx.Err() != nil:
		return 0, fmt.Errorf("wait for the command to begin: %w", ctx.Err())
	case err != nil && !errors.Is(err, io.EOF):
		return 0, fmt.Errorf("wait for the command: %w", err)
	case n == 0:
		return 0, errors.New("it ended before it began")
	case said[0] != 'r':
		return 0, fmt.Errorf("no terminal or pipe can be had inside: %w", syscall.Errno(said[0]))
	}
	messages, err := unix.ParseSocketControlMessage(control[:m])
	if err != nil || len(messages) == 0 {
		return 0, fmt.Errorf("nobody knows which process the command is: %w", err)
	}
	from, err := unix.ParseUnixCredentials(&messages[0])
	if err != nil {
		return 0, fmt.Errorf("nobody knows which process the command is: %w", err)
	}
	return int(from.Pid), nil
}

// whyNot says why a program could not be begun, with the exit code that shells use for it.
func whyNot(program string, errno syscall.Errno) (code int, said string) {
	switch errno {
	case unix.ENOENT, unix.ENOTDIR:
		return 127, "there is no program " + program + " in the container"
	case unix.ELIBACC:
		return 127, program + " cannot be run: what is to interpret it is not in the container"
	case unix.EACCES, unix.EISDIR, unix.EPERM:
		return 126, program + " cannot be run: it is no program, or may not be executed"
	case unix.ENOEXEC:
		return 126, program + " cannot be run: it is for another machine, or no program"
	}
	return 126, fmt.Sprintf("%s cannot be run: %v", program, errno)
}

// detach makes the sessions of a container processes of its own that a checkpoint takes along: those whose parents are
// outside are children of PID 1 when their parents have ended.
func (m *Manager) detach(id int) error {
	found, err := m.external(id)
	if err != nil {
		return err
	}
	for _, p := range found {
		if p.Name != sessionName {
			continue
		}
		if err := endNow(p.PID); err != nil {
			return fmt.Errorf("leave the session %d of container %d to itself: %w", p.PID, id, err)
		}
	}
	return nil
}

// endNow kills a process and takes note of its end, if that is for us to do.
func endNow(pid int) error {
	ctx, cancel := context.WithTimeout(context.Background(), gateTime)
	defer cancel()
	if err := unix.Kill(pid, unix.SIGKILL); err != nil && err != unix.ESRCH {
		return err
	}
	_, err := procwait.Status(ctx, pid)
	return err
}

// WithoutHelpers leaves out those processes from outside that detach will deal with.
func WithoutHelpers(ps []runtime.Process) []runtime.Process {
	return slices.DeleteFunc(ps, func(p runtime.Process) bool { return p.Foreign && p.Name == sessionName })
}
