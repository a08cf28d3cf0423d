package session

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// helperName is the process name of helper/helper.c.
const helperName = "vz-session"

// helperDirs are the directories of a container that may hold the helper. The second is needed only if the container
// has mounted something on /dev that allows no new programs.
var helperDirs = []string{"dev", "run"}

// InstallHelper writes the helper program into a root unless it is already there, and returns its path in the
// container. A checkpoint of a program from outside, or of an unnamed one, would be expensive.
func InstallHelper(path string) (string, error) {
	root, err := os.OpenRoot(path)
	if err != nil {
		return "", fmt.Errorf("failed to open the container's root: %w", err)
	}
	defer root.Close()
	var first error
	for _, dir := range helperDirs {
		// Each version has its own name, because an older one may still be running.
		name := fmt.Sprintf("%s/.%s-%08x", dir, helperName, crc32.ChecksumIEEE([]byte(helperProgram)))
		err := installIn(root, dir, name)
		if err == nil {
			return "/" + name, nil
		}
		first = cmp.Or(first, err)
	}
	return "", fmt.Errorf("failed to install the exec helper in the container: %w", first)
}

func installIn(root *os.Root, dir, name string) error {
	parent, err := root.OpenFile(dir, unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer parent.Close()
	var mount unix.Statfs_t
	var owner unix.Stat_t
	if err := errors.Join(unix.Fstatfs(int(parent.Fd()), &mount), unix.Fstat(int(parent.Fd()), &owner)); err != nil {
		return err
	}
	if mount.Flags&unix.ST_NOEXEC != 0 {
		return fmt.Errorf("/%s is mounted with noexec", dir)
	}
	if st, err := root.Lstat(name); err == nil && st.Mode().IsRegular() && st.Size() == int64(len(helperProgram)) {
		return nil
	}
	return osthread.RunAsOwner(owner.Uid, func() error {
		return atomicfile.WriteInRootNoSync(root, name, []byte(helperProgram), 0o755, int(owner.Uid), int(owner.Gid))
	})
}

// holder is the helper process that holds the terminal or pipes of a command.
type holder struct {
	session      string
	pid, command int
}

// holders identifies the holders among a container's processes by their arguments.
func holders(pids []int) (found []holder) {
	const maxCommand = 512 // bytes
	for _, pid := range pids {
		command, err := proc.ReadHead(proc.Path(pid, "cmdline"), maxCommand)
		runsFrom := func(dir string) bool { return strings.HasPrefix(command, "/"+dir+"/."+helperName+"-") }
		if err != nil || !slices.ContainsFunc(helperDirs, runsFrom) {
			continue // exited, or not a helper
		}
		words := strings.Split(strings.TrimRight(command, "\x00"), "\x00")
		if len(words) == 2 {
			found = append(found, holder{session: words[1], pid: pid, command: firstChild(pid)})
		}
	}
	return found
}

// findHolders returns the holders in a container. A process can block the read of its arguments.
func (m *Manager) findHolders(id int) ([]holder, error) {
	pids, err := m.cgroups.PIDs(id)
	if err != nil {
		return nil, err
	}
	return stall.Run(&m.searches, id, stall.Timeout, func() ([]holder, error) { return holders(pids), nil })
}

// neverStarted reports whether a command exited before it executed its program. That happens if the agent dies while
// starting it.
func neverStarted(command int) bool {
	stat, _ := proc.ReadStat(command)
	return stat.Name == helperName && stat.State == "Z"
}

// isDefaultUser reports whether a process has the real uid of PID 1: root, or the user of the application. A setuid
// program does not change that uid.
func isDefaultUser(init, pid int) bool {
	uid := realUID(pid)
	return uid != "" && uid == realUID(init)
}

func realUID(pid int) string {
	return proc.Status(pid).Word("Uid")
}

func firstChild(pid int) int {
	children := proc.Children(pid)
	if len(children) == 0 {
		return 0
	}
	return children[0]
}

// parentOf returns the parent of a process, or 0 if it has exited.
func parentOf(pid int) int {
	stat, _ := proc.ReadStat(pid)
	return stat.Parent
}

// process refers to a process by pidfd, so that it is safe against pid reuse.
type process struct {
	pid int
	fd  *os.File
}

// openProcess returns runtime.ErrNoSession if the process has exited.
func openProcess(pid int) (process, error) {
	fd, err := unix.PidfdOpen(pid, 0)
	if err == unix.ESRCH || pid == 0 {
		return process{}, runtime.ErrNoSession
	}
	if err != nil {
		return process{}, fmt.Errorf("failed to watch process %s: %w", proc.Guest(pid), err)
	}
	return process{pid, os.NewFile(uintptr(fd), "pidfd")}, nil
}

// with calls f with the pidfd, unless it has been closed.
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

// signal ignores a process that has exited.
func (p process) signal(sig unix.Signal) error {
	err := p.with(func(pidfd int) error { return unix.PidfdSendSignal(pidfd, sig, nil, 0) })
	if err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("failed to signal process %s: %w", proc.Guest(p.pid), err)
	}
	return nil
}

// take copies a file descriptor from the process. It checks the type, because the container controls the descriptor.
func (p process) take(fd int, is func(unix.Stat_t) bool) (*os.File, error) {
	got := -1
	err := p.with(func(pidfd int) (err error) { got, err = unix.PidfdGetfd(pidfd, fd, 0); return err })
	if err != nil {
		return nil, fmt.Errorf("failed to get a file descriptor from the exec helper: %w", err)
	}
	var st unix.Stat_t
	if err := unix.Fstat(got, &st); err != nil || !is(st) {
		return nil, errors.Join(errors.New("the exec helper holds a file descriptor of an unexpected type"), err,
			unix.Close(got))
	}
	if err := unix.SetNonblock(got, true); err != nil {
		return nil, fmt.Errorf("failed to get a file descriptor from the exec helper: %w",
			errors.Join(err, unix.Close(got)))
	}
	return os.NewFile(uintptr(got), "session"), nil
}

func isPipe(st unix.Stat_t) bool { return st.Mode&unix.S_IFMT == unix.S_IFIFO }

// isMaster reports whether a file is /dev/ptmx.
func isMaster(st unix.Stat_t) bool {
	return st.Mode&unix.S_IFMT == unix.S_IFCHR && unix.Major(st.Rdev) == 5 && unix.Minor(st.Rdev) == 2
}
