// Package socketpair connects this process to a child process with a pair of unix sockets.
//
// The one rule for callers: close the child's socket once the child has started, or a read never sees the child's exit.
package socketpair

import (
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// New returns two connected unix sockets of a type: ours, and one for a child process.
func New(kind int) (ours *net.UnixConn, theirs *os.File, err error) {
	fds, err := unix.Socketpair(unix.AF_LOCAL, kind|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, err
	}
	file := os.NewFile(uintptr(fds[0]), "socket")
	theirs = os.NewFile(uintptr(fds[1]), "socket")
	defer file.Close()
	conn, err := net.FileConn(file)
	if err != nil {
		theirs.Close()
		return nil, nil, err
	}
	return conn.(*net.UnixConn), theirs, nil
}
