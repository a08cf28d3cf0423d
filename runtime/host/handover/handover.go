// Package handover passes UDP sockets from a process to its successor. While neither runs, the kernel queues the
// datagrams, instead of refusing them with an ICMP error. A short-lived process holds the sockets meanwhile.
//
// The one rule for callers: the record is read by the next release too, so only add to it.
package handover

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// holdSeconds limits how long the sockets stay open without a successor.
const holdSeconds = "15"

// record is the content of the file that names the holder.
type record struct {
	PID     int      `json:"pid"`
	Sockets []socket `json:"sockets"`
}

type socket struct {
	Address string `json:"address"`
	FD      int    `json:"fd"`    // in the holder
	Inode   uint64 `json:"inode"` // tells the holder from a later process with its PID
}

// Sockets holds a duplicate of each socket that a successor may get. It is safe for concurrent use.
type Sockets struct {
	file string

	mu  sync.Mutex
	fds map[string]int // by address
}

// Receive takes the sockets that a predecessor has left with the same file, if any, and ends their holder. The caller
// must Close the result.
func Receive(file string) *Sockets {
	s := &Sockets{file: file, fds: map[string]int{}}
	raw, err := os.ReadFile(file)
	if err != nil {
		return s
	}
	if err := os.Remove(file); err != nil {
		return s
	}
	var r record
	if err := json.Unmarshal(raw, &r); err != nil {
		return s
	}

	holder, err := unix.PidfdOpen(r.PID, 0)
	if err != nil {
		return s // its time is over
	}
	defer unix.Close(holder)
	for _, left := range r.Sockets {
		fd, err := unix.PidfdGetfd(holder, left.FD, 0)
		if err == nil && inode(fd) == left.Inode {
			s.fds[left.Address] = fd
		} else if err == nil {
			_ = unix.Close(fd)
		}
	}
	if len(s.fds) > 0 {
		_ = unix.PidfdSendSignal(holder, unix.SIGKILL, nil, 0) // or it exits by itself
	}
	return s
}

func inode(fd int) uint64 {
	var st unix.Stat_t
	_ = unix.Fstat(fd, &st) // cannot fail for an open descriptor
	return st.Ino
}

// Bind returns the predecessor's socket for an address, or else the one that listen opens. The socket stays bound until
// both it and s are closed.
func (s *Sockets) Bind(address string, listen func() (net.PacketConn, error)) (net.PacketConn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if fd, ok := s.fds[address]; ok {
		duplicate, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
		if err != nil {
			return nil, fmt.Errorf("failed to duplicate the socket of %s: %w", address, err)
		}
		f := os.NewFile(uintptr(duplicate), address)
		defer f.Close()
		return net.FilePacketConn(f)
	}
	c, err := listen()
	if err != nil {
		return nil, err
	}
	if raw, err := c.(syscall.Conn).SyscallConn(); err == nil && s.fds != nil {
		_ = raw.Control(func(fd uintptr) { // after a failure, the successor opens its own
			if duplicate, err := unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0); err == nil {
				s.fds[address] = duplicate
			}
		})
	}
	return c, nil
}

// Leave starts the holder. Call it just before this process exits.
func (s *Sockets) Leave() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.fds) == 0 {
		return nil
	}
	// Not package exec, which would make the shared sockets blocking.
	closed := ^uintptr(0)
	files := []uintptr{closed, closed, closed}
	r := record{}
	for address, fd := range s.fds {
		r.Sockets = append(r.Sockets, socket{address, len(files), inode(fd)})
		files = append(files, uintptr(fd))
	}
	program, err := exec.LookPath("sleep")
	if err == nil {
		r.PID, err = syscall.ForkExec(program, []string{"sleep", holdSeconds},
			&syscall.ProcAttr{Dir: "/", Files: files, Sys: &syscall.SysProcAttr{Setsid: true}})
	}
	if err != nil {
		return fmt.Errorf("failed to start the process that holds the sockets: %w", err)
	}
	raw, err := json.Marshal(r)
	if err == nil {
		err = os.WriteFile(s.file, raw, 0o600)
	}
	if err != nil { // the successor could not bind the addresses
		return errors.Join(fmt.Errorf("failed to record the sockets: %w", err), unix.Kill(r.PID, unix.SIGKILL))
	}
	return nil
}

// Close closes the duplicates.
func (s *Sockets) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, fd := range s.fds {
		_ = unix.Close(fd)
	}
	s.fds = nil
}
