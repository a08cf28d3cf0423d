package engine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"
	"unicode"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/engine/session"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// Execer runs commands in containers and reads their process lists and boot logs.
type Execer struct {
	dir      dataDir
	oci      runtime.OCI
	cgroups  *sharedFreezer
	disks    Disks
	guests   *guestReader
	sessions *session.Manager
	stalls   stall.Tracker // of the readers of processes
}

// Exec runs a command in a container and returns its exit code; see session.Manager.Exec.
func (e *Execer) Exec(ctx context.Context, id int, o runtime.ExecOptions) (int, error) {
	if e.cgroups.paused(id) {
		return 0, runtime.ErrFenced
	}
	return e.sessions.Exec(ctx, id, o)
}

// EndAbandoned hangs up the exec sessions that no client has reattached to. Call it periodically.
func (e *Execer) EndAbandoned(ctx context.Context, id int) error {
	return e.sessions.EndAbandoned(ctx, id)
}

// Log opens a container's boot log. It returns fs.ErrNotExist if there is none.
func (e *Execer) Log(id int) (*os.File, error) {
	f, err := openLayerFile(e.disks, id, bootLog)
	if err != nil {
		return nil, fmt.Errorf("failed to open the boot log of container %d: %w", id, err)
	}
	return f, nil
}

// InitMessages returns what systemd has logged to a container's journal; see journal.Read.
func (e *Execer) InitMessages(id int, cursor uint64) (text []byte, next uint64) {
	return e.guests.initMessages(id, cursor)
}

// TrimLog frees all but the last runtime.MaxBootLog bytes of a boot log. The file keeps its size, so that the offsets
// of its writers and readers stay valid.
func (e *Execer) TrimLog(id int) error {
	f, err := e.Log(id)
	if err != nil {
		return nil // the container has removed or replaced it
	}
	defer f.Close()
	size, err := f.Seek(0, io.SeekEnd)
	old := (size - runtime.MaxBootLog) &^ (logBlock - 1)
	if err != nil || old <= 0 {
		return err
	}
	if first, err := f.Seek(0, unix.SEEK_DATA); err != nil || first >= old {
		return nil // already free
	}
	// A lease must not block it.
	w, err := os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", f.Fd()), os.O_WRONLY|unix.O_NONBLOCK, 0)
	if err == nil {
		err = errors.Join(unix.Fallocate(int(w.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, old),
			w.Close())
	}
	if err != nil {
		return fmt.Errorf("failed to trim the boot log of container %d: %w", id, err)
	}
	return nil
}

// logBlock is the unit in which a boot log is freed, a multiple of the block size.
const logBlock = 64 << 10

// Processes lists the processes of a running container.
func (e *Execer) Processes(id int) ([]runtime.ProcessInfo, error) {
	st, err := e.oci.Status(id)
	if err != nil {
		return nil, err
	}
	if !st.Running {
		return nil, fmt.Errorf("container %d: %w", id, runtime.ErrNotRunning)
	}
	pids, err := e.cgroups.PIDs(id)
	if err != nil {
		return nil, err
	}
	return stall.RunAlone(&e.stalls, id, stall.Timeout, func() (out []runtime.ProcessInfo, _ error) {
		b := budget.Of(budget.Memory, stall.Timeout)
		commandLimit := min(maxCommand, maxCommands/max(len(pids), 1))
		for _, pid := range pids {
			if err := b.Spend("the processes", listedProcessCost); err != nil {
				return nil, fmt.Errorf("failed to list the processes of container %d: %w", id, err)
			}
			if p, ok := readProcess(pid, commandLimit); ok {
				out = append(out, p)
			}
		}
		return out, nil
	})
}

// Limits of a list of processes, in bytes. Its JSON can be six times as large as the commands.
const (
	maxCommand        = 32 << 10
	maxCommands       = 1 << 20 // of all processes
	listedProcessCost = 1 << 10
)

// FindProcess returns the container of this host that a process belongs to. The id is 0 if there is none.
func (e *Execer) FindProcess(pid int) (id int, p runtime.ProcessInfo, err error) {
	ids, err := e.dir.list()
	if err != nil {
		return 0, p, err
	}
	for _, id := range ids {
		if st, err := e.oci.Status(id); err != nil || !st.Running {
			continue
		}
		pids, err := e.cgroups.PIDs(id)
		if err != nil {
			return 0, p, err
		}
		for _, other := range pids {
			if other == pid {
				p, err = stall.Run(&e.stalls, id, stall.Timeout, func() (runtime.ProcessInfo, error) {
					found, _ := readProcess(pid, maxCommand)
					return found, nil
				})
				return id, p, err
			}
		}
	}
	return 0, p, nil
}

// readProcess reads a process from /proc, and at most commandLimit bytes of its command line. It returns false if the
// process has exited.
func readProcess(pid, commandLimit int) (p runtime.ProcessInfo, ok bool) {
	stat, err := proc.ReadStat(pid)
	if err != nil {
		return p, false
	}
	status, err := proc.ReadStatus(pid)
	if err != nil {
		return p, false
	}

	p = processInfo(stat, status)
	p.PID = pid
	command, _ := proc.ReadHead(proc.Path(pid, "cmdline"), commandLimit+1) // without it, the name stays
	if len(command) > commandLimit {
		command = command[:commandLimit] + "..."
	}
	if command != "" {
		p.Command = printable(strings.TrimRight(strings.ReplaceAll(command, "\x00", " "), " "))
	}
	return p, true
}

func processInfo(stat proc.Stat, status proc.Fields) runtime.ProcessInfo {
	return runtime.ProcessInfo{
		Inside:  status.InnerPID(),
		Command: "[" + printable(stat.Name) + "]",
		State:   stat.State,
		CPU:     time.Duration(stat.CPUTicks) * proc.ClockTick,
		Threads: stat.Threads,
		RAM:     status.Bytes("VmRSS"),
	}
}

// printable replaces control characters, so that a process name cannot control the user's terminal.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return '?'
		}
		return r
	}, s)
}
