package session

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/engine/procwait"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

const (
	hangUpTimeout    = 2 * time.Second        // for a command to exit after SIGHUP
	pipeDrainTimeout = 2 * time.Second        // for output of its children after it has exited
	ttyDrainTimeout  = 200 * time.Millisecond // the same on a terminal
	sessionChunk     = 32 << 10
	maxDrain         = 2 << 20 // bytes, more than the pipes hold: later output is not the command's
	endOfTransmit    = 4       // Ctrl-D
)

// session is a command in a container, with copies of the terminal or pipes that its holder keeps.
type session struct {
	id      string
	command process
	holder  process
	tty     bool
	gate    *gate
	conn    *net.UnixConn // reports why the exec failed; nil for a reattached session
	in      *os.File      // nil after the end of input
	out     [2]*os.File   // stdout and stderr; a terminal has only the first
	files   []*os.File

	writing   atomic.Int32 // number of writes to the client in progress
	delivered atomic.Int64 // bytes delivered to the client
}

// openSession finds the holder of a command. The container supplies the command's pid, so the holder must be checked:
// the parent of init is outside, and we must not signal it or take its descriptors.
func (m *Manager) openSession(id, command int, o runtime.ExecOptions) (s *session, err error) {
	s = &session{id: o.Session, tty: o.TTY}
	if s.command, err = openProcess(command); err != nil {
		return nil, err
	}
	if s.holder, err = openProcess(parentOf(command)); err != nil {
		return nil, errors.Join(err, s.close())
	}
	pids, err := m.cgroups.PIDs(id) // after the opens, so that neither pid can have been reused
	if err != nil {
		return nil, errors.Join(err, s.close())
	}
	if !slices.Contains(pids, s.holder.pid) || parentOf(command) != s.holder.pid {
		return nil, errors.Join(runtime.ErrNoSession, s.close())
	}
	return s, nil
}

// newSession takes the terminal or pipes of a command from its holder.
func (m *Manager) newSession(id, command int, o runtime.ExecOptions) (_ *session, err error) {
	s, err := m.openSession(id, command, o)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			_ = s.close()
		}
	}()
	take := func(fd int, is func(unix.Stat_t) bool) *os.File {
		f, failed := s.holder.take(fd, is)
		if failed != nil {
			err = errors.Join(err, failed)
			return nil
		}
		s.files = append(s.files, f)
		return f
	}
	if s.tty {
		s.in = take(0, isMaster)
		s.out[0] = s.in
		if err == nil && o.Size.Rows > 0 && o.Size.Cols > 0 {
			s.resize(o.Size)
		}
		return s, err
	}
	if s.out = [2]*os.File{take(1, isPipe), take(2, isPipe)}; err != nil {
		return nil, err
	}
	s.in = take(0, isPipe)
	if errors.Is(err, unix.EBADF) {
		err = nil // it was closed
	}
	return s, err
}

// closeFiles closes the terminal or pipes, which interrupts their readers.
func (s *session) closeFiles() {
	for _, f := range s.files {
		go f.Close() // Close blocks during a read if the container has made the file blocking
	}
}

func (s *session) close() (err error) {
	s.closeFiles()
	for _, f := range []*os.File{s.command.fd, s.holder.fd} {
		_ = f.Close() // it may be closed, or was never opened
	}
	if s.conn != nil {
		err = s.conn.Close()
	}
	return err
}

// run copies input and output until the command exits.
func (s *session) run(ctx context.Context, o runtime.ExecOptions) (int, error) {
	out := s.copyOut(ctx, o)
	go s.copyIn(ctx, o)
	ended := make(chan struct{})
	go s.control(o, ended)
	err := procwait.Wait(ctx, s.command.pid)
	close(ended)
	if ctx.Err() != nil {
		if away := context.Cause(ctx); o.Keep || errors.Is(away, runtime.ErrDetached) {
			return 0, away
		}
		last := context.WithoutCancel(ctx)
		return 0, errors.Join(ctx.Err(), s.hangUp(last), s.finish(last))
	}
	if err != nil {
		return 0, err
	}
	timeout := pipeDrainTimeout
	if s.tty {
		timeout = ttyDrainTimeout
	}
	if err := s.gate.enter(ctx); err != nil {
		out.Wait()
		return 0, err
	}
	code := exitCode(s.command.pid)
	s.gate.exit()
	s.drain(out, timeout)
	if s.conn != nil && code == execFailed {
		code = s.explain(o)
	}
	return code, s.finish(ctx)
}

// drain waits until the command's output is delivered, however slow the client is or however long the container is
// frozen. If other processes keep the output open, it gives up after the timeout.
func (s *session) drain(out *sync.WaitGroup, timeout time.Duration) {
	done := make(chan struct{})
	go func() { out.Wait(); close(done) }()
	const steps = 10
	before := s.delivered.Load()
	for left := steps; left > 0; {
		select {
		case <-done:
			return
		case <-time.After(timeout / steps):
		}
		if s.gate.isClosed() {
			continue
		}
		if s.writing.Load() == 0 || s.delivered.Load()-before > maxDrain {
			left--
		}
	}
	s.closeFiles()
	select {
	case <-done:
	case <-time.After(timeout):
	}
}

// exitCode returns the exit code of a command, which its holder leaves unreaped. If the command is gone, it was killed
// with the container.
func exitCode(pid int) int {
	status, err := procwait.ZombieStatus(pid)
	switch {
	case err != nil:
		return 128 + int(unix.SIGKILL)
	case status.Signaled():
		return 128 + int(status.Signal())
	}
	return status.ExitStatus()
}

// execFailed is the exit code of a command that could not execute its program.
const execFailed = 127

// explain prints why the program could not be executed, if that was the case, and returns the exit code.
func (s *session) explain(o runtime.ExecOptions) int {
	why := make([]byte, 1)
	n := 0
	// Any reason was sent before the exit, so there is nothing to wait for.
	if raw, err := s.conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { n, _, _ = unix.Recvfrom(int(fd), why, unix.MSG_DONTWAIT) })
	}
	if n <= 0 {
		return execFailed // the program itself returned 127
	}
	code, msg := ExecFailure(o.Args[0], syscall.Errno(why[0]))
	to := o.Stderr
	end := "\n"
	if s.tty {
		to = o.Stdout
		end = "\r\n" // the client's terminal is raw
	}
	if to != nil {
		_, _ = io.WriteString(to, msg+end) // the client may be gone
	}
	return code
}

// finish terminates the holder.
func (s *session) finish(ctx context.Context) error {
	if err := s.gate.enter(ctx); err != nil {
		return err
	}
	defer s.gate.exit()
	last := s.holder.pid
	parent := parentOf(s.holder.pid)
	if proc.Name(parent) == helperName {
		last = parent
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), hangUpTimeout)
	defer cancel()
	if err := s.holder.signal(unix.SIGTERM); err != nil {
		return err
	}
	_, err := procwait.Status(ctx, last)
	return err
}

// hangUp sends SIGHUP to a command, and SIGKILL if it does not exit.
func (s *session) hangUp(ctx context.Context) error {
	for _, sig := range []unix.Signal{unix.SIGHUP, unix.SIGKILL} {
		if err := s.signal(ctx, sig); err != nil {
			return err
		}
		waiting, cancel := context.WithTimeout(ctx, hangUpTimeout)
		err := procwait.Wait(waiting, s.command.pid)
		cancel()
		if err == nil {
			break
		}
	}
	return nil
}

func (s *session) signal(ctx context.Context, sig unix.Signal) error {
	if err := s.gate.enter(ctx); err != nil {
		return err
	}
	defer s.gate.exit()
	return s.command.signal(sig)
}

// control forwards signals and terminal sizes until the command exits.
func (s *session) control(o runtime.ExecOptions, ended <-chan struct{}) {
	for {
		select {
		case sig, ok := <-o.Signal:
			if n, known := sig.(syscall.Signal); ok && known {
				_ = s.command.signal(n) // the kernel rejects invalid signals
			}
		case size, ok := <-o.Resize:
			if ok && s.tty {
				s.resize(size)
			}
		case <-ended:
			return
		}
	}
}

func (s *session) resize(size runtime.Size) {
	conn, err := s.out[0].SyscallConn()
	if err != nil {
		return
	}
	_ = conn.Control(func(fd uintptr) { // a failure is only cosmetic
		_ = unix.IoctlSetWinsize(int(fd), unix.TIOCSWINSZ, &unix.Winsize{Row: size.Rows, Col: size.Cols})
	})
}

// copyOut copies the output until no process in the container has it open.
func (s *session) copyOut(ctx context.Context, o runtime.ExecOptions) *sync.WaitGroup {
	to := [2]io.Writer{o.Stdout, o.Stderr}
	if sameWriter(o.Stdout, o.Stderr) {
		one := &lockedWriter{w: o.Stdout} // a shared writer must not get concurrent writes
		to = [2]io.Writer{one, one}
	}
	var all sync.WaitGroup
	for i, from := range s.out {
		if from == nil {
			continue
		}
		all.Go(func() {
			buf := make([]byte, sessionChunk)
			for {
				n, err := s.gated(ctx, from.Read, buf)
				if n > 0 && to[i] != nil {
					s.writing.Add(1)
					_, err := to[i].Write(buf[:n])
					s.writing.Add(-1)
					if err != nil {
						return // the client is gone
					}
				}
				s.delivered.Add(int64(n))
				if err != nil {
					return // a terminal reports EOF as EIO
				}
			}
		})
	}
	return &all
}

// copyIn copies the input to the command and then signals EOF.
func (s *session) copyIn(ctx context.Context, o runtime.ExecOptions) {
	taken := func(n int) {
		if o.Taken != nil {
			o.Taken(n)
		}
	}
	buf := make([]byte, sessionChunk)
	for o.Stdin != nil {
		n, err := o.Stdin.Read(buf)
		for rest := buf[:n]; len(rest) > 0; {
			done := len(rest)
			err := error(nil)
			if s.in != nil {
				done, err = s.gated(ctx, s.in.Write, rest)
			}
			switch {
			case errors.Is(err, runtime.ErrMoved), ctx.Err() != nil:
				if done > 0 { // 0 would mean EOF
					taken(done)
				}
				return
			case err != nil:
				done = len(rest) // a command need not read its input
			}
			taken(done)
			rest = rest[done:]
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return
		}
	}
	terminalWithoutInput := s.tty && o.Stdin == nil
	if s.in == nil || terminalWithoutInput {
		return
	}
	if ctx.Err() != nil { // detaching is not EOF
		return
	}
	if s.tty {
		if _, err := s.gated(ctx, s.in.Write, []byte{endOfTransmit}); errors.Is(err, runtime.ErrMoved) {
			return
		}
	} else {
		if s.gate.enter(ctx) != nil {
			return
		}
		_ = errors.Join(s.in.Close(), s.holder.signal(unix.SIGUSR1)) // the session may have ended
		s.gate.exit()
	}
	taken(0)
}

// gated reads or writes once the gate is open. A write may return a partial count with runtime.ErrMoved.
func (s *session) gated(ctx context.Context, do func([]byte) (int, error), b []byte) (done int, err error) {
	for {
		if err := s.gate.enter(ctx); err != nil {
			return done, err
		}
		n, err := do(b[done:])
		s.gate.exit()
		done += n
		complete := done > 0 && done == len(b)
		if complete || !errors.Is(err, os.ErrDeadlineExceeded) {
			return done, err
		}
	}
}

// sameWriter compares two writers; those that cannot be compared differ.
func sameWriter(a, b io.Writer) bool {
	return a != nil && reflect.TypeOf(a).Comparable() && a == b
}

type lockedWriter struct {
	mu sync.Mutex
	w  io.Writer
}

func (l *lockedWriter) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(p)
}
