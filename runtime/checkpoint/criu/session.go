package criu

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/checkpoint-restore/go-criu/v8/rpc"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/files"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/socketpair"
)

// session is one CRIU process and the connection to it.
type session struct {
	criu   *Criu
	cmd    *exec.Cmd
	conn   *net.UnixConn
	pages  *pageSocket
	exited chan struct{} // closed when the process has exited

	reaping sync.RWMutex // guards reaped
	reaped  bool
	staged  int // runs of staged memory that were offered to the restore

	entered bool            // it runs in the container's namespaces
	pending *pendingRequest // the request in progress, or nil
	waiting atomic.Bool     // we are waiting for its next message
	init    atomic.Int32    // PID of the restored init, once CRIU has reported it
	stalled atomic.Bool     // the watchdog has killed it

	failed   bool       // CRIU reported a failure that we did not cause
	files    files.Dump // of a dump
	external []string   // keys of external files, sent with the reply to the next notification
	passed   []int      // descriptors that came with the current notification
}

// niceValue is the priority of CRIU.
const niceValue = -15

// pagesFD is the descriptor number of the page socket in CRIU.
const pagesFD = 4

// job says what a CRIU process is started for.
type job struct {
	restore bool
	in      int // process whose namespaces it enters for a dump; 0: none
}

// start starts CRIU. It takes no context, because killing CRIU during a dump may damage the container's processes.
func (c *Criu) start(j job) (*session, error) {
	// Options in the files of another CRIU installation, such as auto-dedup, would change what the images mean.
	cmd := exec.Command(c.Binary, "swrk", "3", "--no-default-config")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	// Bind symbols at startup, before the downtime; otherwise each fork of CRIU would bind them again. In a CRIU that
	// is built with gnutls, each fork would also tear that down.
	cmd.Env = append(os.Environ(), "CRIU_CONFIG_FILE=/dev/null", "LD_BIND_NOW=1", "GNUTLS_NO_IMPLICIT_INIT=1")
	library, err := openExitKill()
	if err != nil {
		return nil, err
	}
	defer library.Close()
	cmd.ExtraFiles = []*os.File{library}
	cmd.Env = append(cmd.Env, exitKillEnv)
	if j.restore {
		cmd.Env = append(cmd.Env, restoringEnv, stageEnv)
	}
	conn, theirs, err := socketpair.New(unix.SOCK_SEQPACKET)
	if err != nil {
		return nil, fmt.Errorf("failed to start criu: %w", err)
	}
	defer theirs.Close()
	// The list of deleted files is one message, and may exceed the default buffer.
	if raw, err := conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, 16<<20)
		})
	}
	pages, err := newPageSocket()
	if err != nil {
		conn.Close()
		return nil, err
	}
	defer pages.theirs.Close() // so that we see EOF when CRIU exits
	cmd.ExtraFiles = append([]*os.File{theirs, pages.theirs}, cmd.ExtraFiles...)
	begin := cmd.Start
	if j.in != 0 {
		begin = func() error { return enter(j.in, cmd.Start) }
	}
	if j.restore {
		begin = func() error { return withOwnKeyring(cmd.Start) }
	}
	if err := begin(); err != nil {
		conn.Close()
		pages.ours.Close()
		return nil, fmt.Errorf("failed to start criu: %w", err)
	}
	// The container is frozen while CRIU works. Restored processes get their own priority back.
	_ = unix.Setpriority(unix.PRIO_PROCESS, cmd.Process.Pid, niceValue) // a failure only slows CRIU
	// Without CAP_SYS_RESOURCE, CRIU does not raise its own soft limit, which must exceed every descriptor it restores.
	if files, err := proc.FileLimit(cmd.Process.Pid); err == nil {
		_ = unix.Prlimit(cmd.Process.Pid, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: files.Max, Max: files.Max}, nil)
	}
	s := &session{
		criu: c, cmd: cmd, entered: j.in != 0, conn: conn, pages: pages, exited: make(chan struct{}),
	}
	go s.watch()
	return s, nil
}

// watch waits for CRIU to exit. If CRIU was killed, watch kills its helpers, which would keep the socket open forever.
func (s *session) watch() {
	defer close(s.exited)
	pid := s.cmd.Process.Pid
	var info unix.Siginfo
	var err error
	for {
		// Do not reap it yet, so that its process group ID cannot be reused.
		if err = unix.Waitid(unix.P_PID, pid, &info, unix.WEXITED|unix.WNOWAIT, nil); !errors.Is(err, unix.EINTR) {
			break
		}
	}
	if err == nil && info.Code != cldExited {
		_ = unix.Kill(-pid, unix.SIGKILL)
	}
	s.reaping.Lock()
	s.reaped = true
	s.reaping.Unlock()
	_ = s.cmd.Wait() // the response carries the error
	// A restored process may still hold CRIU's end. Unlike a deadline, this leaves a response readable however
	// late we are.
	_ = s.conn.CloseRead() // fails only if it is closed
}

// cldExited is CLD_EXITED, the si_code of a normal exit.
const cldExited = 1

// notifyFunc handles a notification from CRIU. An error makes CRIU roll back.
type notifyFunc func(script string, pid int) error

// pendingRequest is a request whose first notification has not been answered yet.
type pendingRequest struct {
	dir   *os.File // the images directory
	first *rpc.CriuResp
}

// request sends a request and returns the first response.
func (s *session) request(t rpc.CriuReqType, opts *rpc.CriuOpts) (*rpc.CriuResp, error) {
	if err := s.send(&rpc.CriuReq{Type: &t, Opts: opts}); err != nil {
		return nil, err
	}
	defer s.startWatchdog()()
	return s.next()
}

// do sends a request and answers notifications until the result arrives.
func (s *session) do(t rpc.CriuReqType, opts *rpc.CriuOpts, notify notifyFunc) (*rpc.CriuResp, error) {
	resp, err := s.request(t, opts)
	if err != nil {
		return nil, err
	}
	return s.follow(t, resp, notify)
}

// next waits for a message. The watchdog is armed meanwhile.
func (s *session) next() (*rpc.CriuResp, error) {
	s.waiting.Store(true)
	s.awaitMessage()
	s.waiting.Store(false) // before the message is taken, so that the watchdog always sees one of the two
	resp, err := s.receive()
	if err != nil && s.stalled.Load() {
		err = fmt.Errorf("criu got nothing done and was killed: %w", err) // runtime.Explain matches this text
	}
	return resp, err
}

// awaitMessage returns when receive would not block. Receive reports the errors.
func (s *session) awaitMessage() {
	raw, err := s.conn.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Read(func(fd uintptr) bool {
		ready := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		for {
			if n, err := unix.Poll(ready, 0); !errors.Is(err, unix.EINTR) {
				return n != 0
			}
		}
	})
}

// follow answers notifications, starting with resp, until the result arrives.
func (s *session) follow(t rpc.CriuReqType, resp *rpc.CriuResp, notify notifyFunc) (*rpc.CriuResp, error) {
	defer s.startWatchdog()()
	var refused error
	for {
		if resp.GetType() != rpc.CriuReqType_NOTIFY {
			if !resp.GetSuccess() {
				s.failed = refused == nil
				return resp, errors.Join(refused, responseError(resp))
			}
			return resp, nil
		}
		n := resp.GetNotify()
		step := "criu." + strings.ToLower(t.String()) + "." + n.GetScript()
		// A failpoint must not skip notify: CRIU ignores some refusals, and the copy must be frozen even then.
		injected := s.criu.failpoint(step)
		handled := notify(n.GetScript(), int(n.GetPid()))
		s.closePassed()
		if err := errors.Join(injected, handled); err != nil {
			refused = err
		}
		answer := &rpc.CriuReq{Type: new(rpc.CriuReqType_NOTIFY), NotifySuccess: new(refused == nil)}
		if len(s.external) > 0 {
			answer.Opts = &rpc.CriuOpts{ImagesDirFd: new(int32(-1)), External: s.external}
			s.external = nil
		}
		err := s.send(answer)
		if err == nil {
			resp, err = s.next()
		}
		if err != nil {
			return nil, errors.Join(refused, err)
		}
	}
}

func responseError(resp *rpc.CriuResp) error {
	return fmt.Errorf("request failed with errno %d", resp.GetCrErrno())
}

func (s *session) send(req *rpc.CriuReq) error {
	b, err := req.MarshalVT()
	if err != nil {
		return fmt.Errorf("failed to send a request to criu: %w", err)
	}
	if _, err := s.conn.Write(b); err != nil {
		return fmt.Errorf("failed to send a request to criu: %w", err)
	}
	return nil
}

func (s *session) receive() (*rpc.CriuResp, error) {
	buf := make([]byte, 64<<10)
	oob := make([]byte, 4<<10)
	n, oobn, _, _, err := s.conn.ReadMsgUnix(buf, oob)
	if err != nil {
		return nil, fmt.Errorf("failed to read the response of criu: %w", err)
	}
	if n == 0 {
		return nil, errors.New("criu exited without a response")
	}
	s.passed = parseRights(oob[:oobn])
	resp := new(rpc.CriuResp)
	if err := resp.UnmarshalVT(buf[:n]); err != nil {
		return nil, fmt.Errorf("failed to decode the response of criu: %w", err)
	}
	return resp, nil
}

// parseRights returns the descriptors that arrived with a message.
func parseRights(oob []byte) (all []int) {
	msgs, err := unix.ParseSocketControlMessage(oob)
	if err != nil {
		return nil
	}
	for i := range msgs {
		if fds, err := unix.ParseUnixRights(&msgs[i]); err == nil {
			all = append(all, fds...)
		}
	}
	return all
}

func (s *session) closePassed() {
	for _, fd := range s.passed {
		unix.Close(fd)
	}
	s.passed = nil
}

// close closes the connection and waits for CRIU to exit. A running page server stops by itself.
func (s *session) close() {
	s.conn.Close()
	if s.pages.served == nil {
		s.pages.ours.Close() // a dump that fails waits for an answer of the page server
	}
	<-s.exited
	s.files.Release()
	if s.pending != nil {
		s.pending.dir.Close()
	}
}

// end closes a session after its request. On success it closes in the background, so that it does not add to the
// downtime.
func (s *session) end(failed error) {
	if failed == nil {
		go s.close()
		return
	}
	s.close()
}

// killed reports whether a signal killed CRIU, which then has rolled nothing back. Call it after close.
func (s *session) killed() bool {
	ws, ok := s.cmd.ProcessState.Sys().(syscall.WaitStatus)
	return ok && ws.Signaled()
}

// Warm implements runtime.Checkpointer. CRIU probes the kernel on its first run and caches the result in /run, if that
// is a tmpfs. Warm ignores a failure: a host without CRIU can do everything except migrate, and the doctor reports it.
func (c *Criu) Warm(ctx context.Context) error {
	if err := exec.CommandContext(ctx, c.Binary, "check").Run(); err != nil && ctx.Err() != nil {
		return ctx.Err()
	}
	return nil
}
