// Package waits stops a container's threads without their noticing. It continues the system calls that a freeze, a
// dump or ptrace has interrupted, and it prepares running processes for write tracking. It does not freeze anything.
//
// The one rule for callers: the program must run RunHelper when it is started as Tracer.Helper.
package waits

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/socketpair"
)

// Tracer prepares running processes for write tracking, with ptrace. Waits that it interrupts continue as after a thaw.
// It implements memory.Tracer.
type Tracer struct {
	// Helper is a command that passes its further arguments to RunHelper. A process would be damaged if its tracer
	// died in the middle of an injected system call, so that is left to a process which outlives the agent.
	Helper []string
	Log    *slog.Logger
	// Failpoint is called while the helper works, for fault injection. It may be nil.
	Failpoint func(point string) error
}

const (
	helperFD = 3 // the helper's end of its socket
	// helperTime bounds the wait for the next answer. The helper itself waits as long as the container is paused.
	helperTime = 10 * time.Second
)

// Userfaultfds returns a new userfaultfd for the address space of each process. It logs and leaves out the processes
// for which that fails.
func (t Tracer) Userfaultfds(ctx context.Context, pids []int) map[int]*os.File {
	files := map[int]*os.File{}
	if err := t.ask(ctx, pids, files); err != nil {
		t.Log.Warn("failed to start write tracking; the downtime may be longer", "error", err)
	}
	return files
}

func (t Tracer) ask(ctx context.Context, pids []int, files map[int]*os.File) error {
	conn, err := t.startHelper(pids)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if t.Failpoint != nil {
		if err := t.Failpoint("tracer.started"); err != nil {
			return err
		}
	}
	var failed []error
	text := make([]byte, 1024)
	oob := make([]byte, unix.CmsgSpace(4))
	for _, pid := range pids {
		_ = conn.SetReadDeadline(time.Now().Add(helperTime)) // fails only if it is closed
		n, oobn, _, _, err := conn.ReadMsgUnix(text, oob)
		if err != nil {
			return errors.Join(append(failed, fmt.Errorf("no answer from the helper: %w", err))...)
		}
		if messages, _ := unix.ParseSocketControlMessage(oob[:oobn]); len(messages) == 1 {
			if fds, _ := unix.ParseUnixRights(&messages[0]); len(fds) == 1 {
				files[pid] = os.NewFile(uintptr(fds[0]), "userfaultfd")
				continue
			}
		}
		if state := (thread{pid, pid}).state(); state != "" && state != "Z" {
			failed = append(failed, fmt.Errorf("process %s: %s", proc.Guest(pid), text[:n]))
		}
	}
	return errors.Join(failed...)
}

func (t Tracer) startHelper(pids []int) (*net.UnixConn, error) {
	conn, theirs, err := socketpair.New(unix.SOCK_SEQPACKET)
	if err != nil {
		return nil, err
	}
	defer theirs.Close()
	cmd := exec.Command(t.Helper[0], t.Helper[1:]...)
	for _, pid := range pids {
		cmd.Args = append(cmd.Args, strconv.Itoa(pid))
	}
	cmd.ExtraFiles = []*os.File{theirs}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // signals to the agent's group must not reach it
	if err := cmd.Start(); err != nil {
		conn.Close()
		return nil, err
	}
	go func() { _ = cmd.Wait() }() // its answers carry the errors
	return conn, nil
}

// RunHelper is the main function of Tracer.Helper. It answers each PID with a userfaultfd or with the text of an
// error, and stops early if the agent has gone.
func RunHelper(pids []string) error {
	signal.Ignore(unix.SIGTERM, unix.SIGINT, unix.SIGHUP)
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("-1000"), 0) // best effort
	for _, arg := range pids {
		pid, err := strconv.Atoi(arg)
		if err != nil {
			return fmt.Errorf("invalid PID: %w", err)
		}
		var file *os.File
		err = osthread.Run(func() (err error) { file, err = injectUserfaultfd(pid); return err })
		if err != nil {
			err = unix.Sendmsg(helperFD, []byte(err.Error()), nil, nil, unix.MSG_NOSIGNAL)
		} else {
			err = unix.Sendmsg(helperFD, []byte("ok"), unix.UnixRights(int(file.Fd())), nil, unix.MSG_NOSIGNAL)
		}
		file.Close()
		if err != nil {
			return fmt.Errorf("failed to answer the agent: %w", err)
		}
	}
	return nil
}

// settleTime bounds Settle.
const settleTime = 2 * time.Second

// Settle waits until no thread of the processes can still write through a page that it had pinned before the call, as a
// read with O_DIRECT does. Such a write bypasses the page tables. Settle reports false if it cannot prove that in time.
// It does not cover asynchronous I/O.
func (Tracer) Settle(ctx context.Context, pids []int) bool {
	busy := slices.DeleteFunc(slices.Collect(threads(pids)), thread.holdsNoPins)
	if len(busy) == 0 {
		return true
	}
	settled := make(chan error, 1)
	// A cancellation does not end the work, because a wait that was interrupted and not repaired would fail with EINTR.
	work, cancel := context.WithTimeout(context.WithoutCancel(ctx), settleTime)
	go func() {
		settled <- osthread.Run(func() error { return settle(work, busy) })
		cancel()
	}()
	select {
	case <-ctx.Done():
	case <-work.Done(): // attaching blocks while the container is paused
	}
	return len(settled) == 1 && <-settled == nil
}

// state returns the letter of the thread's state, or "" if it has exited.
func (t thread) state() string {
	stat, _ := proc.ParseStat(t.read("stat"))
	return stat.State
}

// holdsNoPins reports whether the thread is certainly outside any system call that fills pinned pages. Such calls run
// or sleep uninterruptibly, except while they wait for a FUSE server or a userfaultfd.
func (t thread) holdsNoPins() bool {
	switch t.state() {
	case "", "Z", "X", "T", "t":
		return true
	case "S":
		return waitsWithoutPins(t.read("wchan"))
	}
	return false
}

// waitsWithoutPins is holdsNoPins for a sleeping thread with that wait channel. The kernel shows "0" while the thread
// is still, or again, on a run queue; it may then be in any wait.
func waitsWithoutPins(wchan string) bool {
	waitsIn := func(function string) bool { return strings.Contains(wchan, function) }
	waitsForServer := waitsIn("fuse") || waitsIn("request_wait_answer") || waitsIn("userfault")
	return wchan != "0" && !waitsForServer
}
