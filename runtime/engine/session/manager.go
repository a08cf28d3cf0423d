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
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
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
	// BeforeCommand is called with the pids of init and of a new command, before that runs its program. May be nil.
	BeforeCommand func(id, init, command int)

	oci      OCI
	cgroups  Cgroups
	external func(id int) ([]runtime.Process, error)
	gates    gates

	stalls   stall.Tracker
	searches stall.Tracker // separate, so that a command can end the process that blocks a search
}

// NewManager returns a Manager. External must list the processes of a container whose parents are outside of it.
func NewManager(oci OCI, cgroups Cgroups, external func(id int) ([]runtime.Process, error)) *Manager {
	return &Manager{oci: oci, cgroups: cgroups, external: external}
}

// Pause stops all I/O of a container's sessions and reparents them to its init, so that a checkpoint includes them.
func (m *Manager) Pause(ctx context.Context, id int) error {
	if err := m.gates.of(id).close(ctx); err != nil {
		return err
	}
	return m.detach(id)
}

// Resume undoes Pause.
func (m *Manager) Resume(id int) { m.gates.of(id).open() }

// Release reports that a container no longer runs here. Its paused sessions return runtime.ErrMoved.
func (m *Manager) Release(id int) { m.gates.leave(id) }

// Exec runs a command in a container, or attaches to a running one, and returns its exit code. When ctx is done the
// command is hung up, unless the cause is runtime.ErrDetached. The command survives this process and migrates with the
// container. After runtime.ErrMoved, attach on the new host to continue where this call stopped.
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
		return 0, fmt.Errorf("failed to run a command in container %d: %w", id, err)
	}
	defer gate.yield(s.id, s.files...)
	defer s.close()
	return s.run(ctx, o)
}

// startTimeout bounds the wait for the helper's ready message. The container controls the helper, which may never send
// it.
const startTimeout = 30 * time.Second

// open attaches to a session or starts it.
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
		s, err = m.start(ctx, id, init, o)
	}
	if err == nil {
		s.gate = gate
		gate.guard(s.files)
	}
	return s, err
}

// start starts a command, which waits for a byte on its socket before it executes the program.
func (m *Manager) start(ctx context.Context, id, init int, o runtime.ExecOptions) (_ *session, err error) {
	helper, err := stall.Run(&m.stalls, id, stall.Timeout, func() (string, error) {
		return InstallHelper(fmt.Sprintf("/proc/%d/root", init))
	})
	if err != nil {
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
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	started := make(chan error, 1)
	inside := o
	inside.Args = append([]string{helper, o.Session, kind}, o.Args...)
	go func() {
		defer end.Close()
		pid, err := m.oci.Spawn(ctx, id, inside, end)
		if err == nil {
			// PID 1 cannot exit until our child is reaped.
			go func() { _, _ = procwait.Status(context.Background(), pid) }()
		}
		started <- err
	}()
	command, err := awaitReady(ctx, conn)
	// If only failed is set, runc was killed after it had done its work.
	failed := <-started
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return nil, fmt.Errorf("it did not start within %s, because the container or its host is too busy; try again",
			startTimeout)
	}
	if failed != nil && err != nil {
		return nil, failed
	}
	if err != nil {
		return nil, err
	}
	if m.BeforeCommand != nil {
		m.BeforeCommand(id, init, command)
	}
	s, err := m.newSession(id, command, o)
	if err != nil {
		return nil, err
	}
	s.conn = conn
	if _, err = conn.Write([]byte{1}); err != nil {
		return nil, fmt.Errorf("failed to start the command: %w", errors.Join(err, s.close()))
	}
	return s, nil
}

// attach finds a running session. Any process in the container can imitate a holder and would then receive the input,
// so the holder of a session without a user must run as the user of PID 1.
func (m *Manager) attach(id, init int, o runtime.ExecOptions) (*session, error) {
	found, err := m.findHolders(id)
	if err != nil {
		return nil, err
	}
	for _, h := range found {
		if h.session != o.Session {
			continue
		}
		if h.command == 0 || neverStarted(h.command) {
			continue
		}
		if o.User != "" || isDefaultUser(init, h.pid) {
			return m.newSession(id, h.command, o)
		}
	}
	return nil, runtime.ErrNoSession
}

// socketPair returns a socket that receives its peer's credentials, and the other end for a child process.
func socketPair() (*net.UnixConn, *os.File, error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("failed to create a socket for the command: %w", err)
	}
	own := os.NewFile(uintptr(fds[0]), "session")
	end := os.NewFile(uintptr(fds[1]), "session")
	defer own.Close()
	if err := unix.SetsockoptInt(fds[0], unix.SOL_SOCKET, unix.SO_PASSCRED, 1); err != nil {
		return nil, nil, fmt.Errorf("failed to create a socket for the command: %w", errors.Join(err, end.Close()))
	}
	conn, err := net.FileConn(own)
	if err != nil {
		return nil, nil, fmt.Errorf("failed to create a socket for the command: %w", errors.Join(err, end.Close()))
	}
	return conn.(*net.UnixConn), end, nil
}

// awaitReady waits for the command's ready message and returns its host pid.
func awaitReady(ctx context.Context, conn *net.UnixConn) (pid int, err error) {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	msg := make([]byte, 1)
	control := make([]byte, unix.CmsgSpace(unix.SizeofUcred))
	n, m, _, _, err := conn.ReadMsgUnix(msg, control)
	switch {
	case ctx.Err() != nil:
		return 0, fmt.Errorf("failed to wait for the command to start: %w", ctx.Err())
	case err != nil && !errors.Is(err, io.EOF):
		return 0, fmt.Errorf("failed to wait for the command: %w", err)
	case n == 0:
		return 0, errors.New("the command exited before it started")
	case msg[0] != 'r':
		return 0, fmt.Errorf("failed to create a terminal or pipe in the container: %w", syscall.Errno(msg[0]))
	}
	messages, err := unix.ParseSocketControlMessage(control[:m])
	if err != nil || len(messages) == 0 {
		return 0, fmt.Errorf("failed to read the pid of the command: %w", err)
	}
	from, err := unix.ParseUnixCredentials(&messages[0])
	if err != nil {
		return 0, fmt.Errorf("failed to read the pid of the command: %w", err)
	}
	return int(from.Pid), nil
}

// ExecFailure returns the shell's exit code and a message for a program that could not be executed.
func ExecFailure(program string, errno syscall.Errno) (code int, msg string) {
	switch errno {
	case unix.ENOENT, unix.ENOTDIR:
		return 127, "there is no program " + program + " in the container"
	case unix.ELIBACC:
		return 127, program + " cannot be run: its interpreter is not in the container"
	case unix.EACCES, unix.EISDIR, unix.EPERM:
		return 126, program + " cannot be run: it is not an executable file"
	case unix.ENOEXEC:
		return 126, program + " cannot be run: it is built for another architecture, or is not a program"
	}
	return 126, fmt.Sprintf("%s cannot be run: %v", program, errno)
}

// detach kills the helpers whose parent is outside of the container. Their sessions become children of PID 1, so that a
// checkpoint includes them.
func (m *Manager) detach(id int) error {
	found, err := m.external(id)
	if err != nil {
		return err
	}
	for _, p := range found {
		if p.Name != helperName {
			continue
		}
		if err := killAndReap(p.PID); err != nil {
			return fmt.Errorf("failed to detach process %s of container %d: %w", p.Label(), id, err)
		}
	}
	return nil
}

// killAndReap kills a process and reaps it if it is our child.
func killAndReap(pid int) error {
	ctx, cancel := context.WithTimeout(context.Background(), gateTimeout)
	defer cancel()
	if err := unix.Kill(pid, unix.SIGKILL); err != nil && err != unix.ESRCH {
		return err
	}
	_, err := procwait.Status(ctx, pid)
	return err
}

// WithoutHelpers removes from ps the helper processes that Pause will kill.
func WithoutHelpers(ps []runtime.Process) []runtime.Process {
	return slices.DeleteFunc(ps, func(p runtime.Process) bool { return p.Foreign && p.Name == helperName })
}
