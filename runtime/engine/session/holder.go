package session

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/atomicfile"
)

// sessionName is what the processes of helper/helper.c are called.
const sessionName = "vz-session"

// programPath is where that program is inside. Another version has another name: the old one may be running.
func programPath() string {
	return fmt.Sprintf("dev/.%s-%08x", sessionName, crc32.ChecksumIEEE([]byte(sessionProgram)))
}

// InstallHelper puts it into a root, unless it is there. It lies in the private layer, because a program from elsewhere, or
// one without a name, is more than a checkpoint can carry for nothing.
func InstallHelper(path string) error {
	root, err := os.OpenRoot(path)
	if err != nil {
		return fmt.Errorf("open the container's root: %w", err)
	}
	defer root.Close()
	name := programPath()
	if st, err := root.Lstat(name); err == nil && st.Mode().IsRegular() && st.Size() == int64(len(sessionProgram)) {
		return nil
	}
	dev, err := root.Stat("dev")
	if err == nil {
		owner := dev.Sys().(*syscall.Stat_t)
		err = atomicfile.WriteInRootNoSync(root, name, []byte(sessionProgram), 0o755, int(owner.Uid), int(owner.Gid))
	}
	if err != nil {
		return fmt.Errorf("put the program that holds sessions into the container: %w", err)
	}
	return nil
}

// holder is a process that holds the ends of a command.
type holder struct {
	session      string
	pid, command int
}

// holders finds them among a container's processes by their arguments.
func holders(pids []int) (found []holder) {
	for _, pid := range pids {
		b, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
		if err != nil || !bytes.HasPrefix(b, []byte("/dev/."+sessionName+"-")) {
			continue // it has ended, or is another one
		}
		words := strings.Split(strings.TrimRight(string(b), "\x00"), "\x00")
		if len(words) == 2 {
			found = append(found, holder{session: words[1], pid: pid, command: firstChild(pid)})
		}
	}
	return found
}

// neverBegan says whether a command has ended before it became its program, as one does whose agent dies while it begins.
func neverBegan(command int) bool {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", command))
	return err == nil && bytes.Contains(b, []byte(" ("+sessionName+") Z "))
}

// isRoot says whether a process is run by the container's root, whom a set-uid program does not make of others.
func isRoot(init, pid int) bool {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/uid_map", init))
	ids := strings.Fields(string(b))
	if err != nil || len(ids) < 3 || ids[0] != "0" {
		return false
	}
	b, _ = os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)) // it may have ended
	_, uids, _ := strings.Cut(string(b), "\nUid:\t")
	real, _, _ := strings.Cut(uids, "\t")
	return real == ids[1]
}

func firstChild(pid int) int {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
	if err != nil {
		return 0
	}
	first, _, _ := strings.Cut(string(b), " ")
	child, _ := strconv.Atoi(first)
	return child
}

// parentOf returns a process's parent, 0 when it has ended; sessionOf the leader of its session.
func parentOf(pid int) int  { return statField(pid, 1) }
func sessionOf(pid int) int { return statField(pid, 3) }

// statField is a number that /proc/PID/stat has behind the name.
func statField(pid, n int) int {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0
	}
	f := strings.Fields(string(b[bytes.LastIndexByte(b, ')')+1:]))
	if len(f) <= n {
		return 0
	}
	v, _ := strconv.Atoi(f[n])
	return v
}

// process is one that does not become another when it ends and its number is given away.
type process struct {
	pid int
	fd  *os.File
}

// openProcess returns runtime.ErrNoSession for one that has ended.
func openProcess(pid int) (process, error) {
	fd, err := unix.PidfdOpen(pid, 0)
	if err == unix.ESRCH || pid == 0 {
		return process{}, runtime.ErrNoSession
	}
	if err != nil {
		return process{}, fmt.Errorf("watch process %d: %w", pid, err)
	}
	return process{pid, os.NewFile(uintptr(fd), "pidfd")}, nil
}

// with runs f on the descriptor, as long as it is open.
func (p process) with(f func(pidfd int) error) error {
	conn, err := p.fd.SyscallConn()
	if err != nil {
		return err
	}
	if failed := conn.Control(func(fd uintptr) { err = f(int(fd)) }); failed != nil {
		return failed
	}
	return err
}

// signal does nothing to a process that has ended.
func (p process) signal(sig unix.Signal) error {
	err := p.with(func(pidfd int) error { return unix.PidfdSendSignal(pidfd, sig, nil, 0) })
	if err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("signal process %d: %w", p.pid, err)
	}
	return nil
}

// take gets a descriptor, which must be of the given type: it may be anything that a container has made.
func (p process) take(fd int, is func(unix.Stat_t) bool) (*os.File, error) {
	got := -1
	err := p.with(func(pidfd int) (err error) { got, err = unix.PidfdGetfd(pidfd, fd, 0); return err })
	if err != nil {
		return nil, fmt.Errorf("take an end of the command: %w", err)
	}
	var st unix.Stat_t
	if err := unix.Fstat(got, &st); err != nil || !is(st) {
		return nil, errors.Join(errors.New("what holds the command's ends has something else there"), err, unix.Close(got))
	}
	if err := unix.SetNonblock(got, true); err != nil {
		return nil, fmt.Errorf("take an end of the command: %w", errors.Join(err, unix.Close(got)))
	}
	return os.NewFile(uintptr(got), "session"), nil
}

func isPipe(st unix.Stat_t) bool { return st.Mode&unix.S_IFMT == unix.S_IFIFO }

// isMaster says whether it is /dev/ptmx.
func isMaster(st unix.Stat_t) bool {
	return st.Mode&unix.S_IFMT == unix.S_IFCHR && unix.Major(st.Rdev) == 5 && unix.Minor(st.Rdev) == 2
}
