// Package sandbox finds what a checkpoint would lose in the namespaces that a container has created for its services.
// CRIU's extension "sandbox" restores a further IPC namespace without objects, and a further network namespace with
// only its loopback interface. That is what systemd creates for PrivateIPC and PrivateNetwork.
//
// The one rule for callers: Kind.Lost is for a namespace without processes, because more is kept of the others.
package sandbox

import (
	"bufio"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	keepnet "github.com/vzcluster/vzcluster/runtime/checkpoint/keep/network"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Kind is a kind of namespace that can have contents which a restore would lose.
type Kind struct {
	Name   string // in /proc/PID/ns
	Option string // with which a systemd unit gets its own
	flag   int
	find   func() (string, error) // runs in the namespace
}

// Kinds returns all kinds.
func Kinds() []Kind {
	return []Kind{
		{"ipc", "PrivateIPC", unix.CLONE_NEWIPC, findInIPC},
		{"net", "PrivateNetwork", unix.CLONE_NEWNET, FindInNetwork},
	}
}

// Lost describes something that a restore would lose, or returns "". fd is a descriptor of the namespace, or the pidfd
// of a process in it.
func (k Kind) Lost(fd int) (what string, err error) {
	err = osthread.Run(func() (err error) {
		if err := unix.Setns(fd, k.flag); err != nil {
			return err
		}
		what, err = k.find()
		return err
	})
	if err != nil {
		return "", fmt.Errorf("failed to inspect a %s namespace: %w", k.Name, err)
	}
	return what, nil
}

// LoopbackDown reports whether the loopback interface of a network namespace is down, as vsftpd leaves it for its
// sessions. A restore sets it up, so the caller must then use ResetLoopback. fd is as for Kind.Lost.
func LoopbackDown(fd int) (down bool, err error) {
	err = inNetwork(fd, func() (err error) {
		down, err = keepnet.LoopbackDown()
		return err
	})
	return down, err
}

// ResetLoopback sets the loopback interface of a restored network namespace down.
func ResetLoopback(fd int) error { return inNetwork(fd, keepnet.ResetLoopback) }

func inNetwork(fd int, do func() error) error {
	return osthread.Run(func() error {
		if err := unix.Setns(fd, unix.CLONE_NEWNET); err != nil {
			return err
		}
		return do()
	})
}

func findInIPC() (string, error) {
	for _, table := range []string{"shm", "msg", "sem"} {
		found, err := hasRow("/proc/sysvipc/"+table, func([]string) bool { return true })
		if err != nil || found {
			return "System V IPC objects", err
		}
	}
	return findMessageQueue()
}

// FindInUsedIPC describes something that a restore would lose in the current IPC namespace, which has processes.
func FindInUsedIPC() (string, error) {
	forced, err := proc.ReadNumber("/proc/sys/kernel/shm_rmid_forced", 10)
	if err != nil {
		return "", err
	}
	if forced != 0 { // CRIU would lose each segment that it has filled and detached
		return findInIPC()
	}
	return findMessageQueue()
}

// findMessageQueue mounts the queues itself, because the container need not have mounted them.
func findMessageQueue() (string, error) {
	context, err := unix.Fsopen("mqueue", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return "", err
	}
	defer unix.Close(context)
	if err := unix.FsconfigCreate(context); err != nil {
		return "", err
	}
	mount, err := unix.Fsmount(context, unix.FSMOUNT_CLOEXEC, 0)
	if err != nil {
		return "", err
	}
	defer unix.Close(mount)
	dir, err := proc.OpenAt(mount, ".", unix.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return "", err
	}
	defer unix.Close(dir)

	for queue := range proc.DirEntries(dir, make([]byte, 4<<10)) {
		return "the POSIX message queue /" + queue.Name, nil
	}
	return "", nil
}

// FindInNetwork describes something in the current network namespace that CRIU alone would lose, or returns "".
func FindInNetwork() (string, error) {
	isConnection := func(columns []string) bool {
		const state, timeWait, listen = 3, "06", "0A"
		return len(columns) > state && columns[state] != timeWait && columns[state] != listen
	}
	for _, table := range []string{"tcp", "tcp6"} {
		found, err := hasRow("/proc/thread-self/net/"+table, isConnection)
		if err != nil || found {
			return "a TCP connection", err
		}
	}
	return keepnet.BeyondLoopback()
}

// hasRow reports whether a table in /proc has a matching row below its header.
func hasRow(table string, matches func(columns []string) bool) (bool, error) {
	f, err := os.Open(table)
	if errors.Is(err, fs.ErrNotExist) { // a kernel may lack IPv6
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer f.Close()

	rows := bufio.NewScanner(f)
	rows.Scan()
	for rows.Scan() {
		if matches(strings.Fields(rows.Text())) {
			return true, nil
		}
	}
	return false, rows.Err()
}
