package process

import (
	"fmt"
	"unsafe"

	"golang.org/x/sys/unix"
)

// maxRights is SCM_MAX_FD, the most descriptors in one message.
const maxRights = 253

// receive reads from a unix socket without waiting. The caller must close the descriptors that came with the data.
func receive(fd int, buf []byte, flags int) (n int, rights []int, sender string, err error) {
	control := make([]byte, unix.CmsgSpace(4*maxRights)+1024) // credentials, labels and time stamps come first
	n, size, _, from, err := unix.Recvmsg(fd, buf, control, flags|unix.MSG_DONTWAIT|unix.MSG_CMSG_CLOEXEC)
	if err != nil {
		return 0, nil, "", err
	}
	if address, ok := from.(*unix.SockaddrUnix); ok {
		sender = address.Name
	}
	messages, _ := unix.ParseSocketControlMessage(control[:size])
	for _, m := range messages {
		if m.Header.Level == unix.SOL_SOCKET && m.Header.Type == unix.SCM_PIDFD {
			m.Header.Type = unix.SCM_RIGHTS
			pidfd, _ := unix.ParseUnixRights(&m)
			closeAll(pidfd)
		} else if fds, err := unix.ParseUnixRights(&m); err == nil {
			rights = append(rights, fds...)
		}
	}
	return n, rights, sender, nil
}

// moveQueue sends all unread data of one unix socket, with the descriptors in it, through another.
func moveQueue(from, through int) error {
	for first := true; ; first = false {
		size, err := unix.IoctlGetUint32(from, unix.SIOCINQ)
		if err != nil {
			return err
		}
		if size == 0 && !hasDatagram(from) {
			return nil
		}
		if first { // copySettings sets the final size
			if err := unix.SetsockoptInt(through, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, 1<<29); err != nil {
				return err
			}
		}
		buf := make([]byte, size)
		n, rights, _, err := receive(from, buf, 0)
		if err == unix.EAGAIN {
			return nil
		}
		if err != nil {
			return err
		}
		var control []byte
		if len(rights) > 0 {
			control = unix.UnixRights(rights...)
		}
		sent, err := unix.SendmsgN(through, buf[:n], control, nil, unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL)
		closeAll(rights)
		if err != nil {
			return err
		}
		if sent != n {
			return fmt.Errorf("only %d of %d bytes were sent", sent, n)
		}
	}
}

// copySettings gives a new unix socket the settings that CRIU has restored on the old one.
func copySettings(old, fresh int, shutdown uint8) error {
	for get, set := range map[int]int{unix.SO_SNDBUF: unix.SO_SNDBUFFORCE, unix.SO_RCVBUF: unix.SO_RCVBUFFORCE} {
		size, err := unix.GetsockoptInt(old, unix.SOL_SOCKET, get)
		if err == nil {
			err = unix.SetsockoptInt(fresh, unix.SOL_SOCKET, set, size/2) // the kernel doubles it
		}
		if err != nil {
			return fmt.Errorf("failed to copy a buffer size: %w", err)
		}
	}
	var want, have [16]byte
	for _, number := range []int{
		unix.SO_BUF_LOCK, unix.SO_PRIORITY, unix.SO_RCVLOWAT, unix.SO_MARK, unix.SO_PASSCRED, unix.SO_PASSSEC,
		unix.SO_SNDTIMEO, unix.SO_RCVTIMEO, unix.SO_LINGER, unix.SO_OOBINLINE, unix.SO_KEEPALIVE, unix.SO_REUSEADDR,
		unix.SO_BROADCAST, unix.SO_DONTROUTE, unix.SO_NO_CHECK,
	} {
		value, err := getOption(old, unix.SOL_SOCKET, number, want[:])
		if err != nil { // this kernel does not have it
			continue
		}
		if current, _ := getOption(fresh, unix.SOL_SOCKET, number, have[:]); string(current) == string(value) {
			continue
		}
		if err := setOption(fresh, unix.SOL_SOCKET, number, value); err != nil {
			return fmt.Errorf("failed to copy socket option %d: %w", number, err)
		}
	}
	if err := copyFilter(old, fresh); err != nil {
		return fmt.Errorf("failed to copy the socket filter: %w", err)
	}
	for get, set := range map[int]int{unix.F_GETFL: unix.F_SETFL, unix.F_GETSIG: unix.F_SETSIG} {
		value, err := unix.FcntlInt(uintptr(old), get, 0)
		if err == nil && value != 0 {
			_, err = unix.FcntlInt(uintptr(fresh), set, value&^unix.O_ASYNC) // takeSignals sets that flag
		}
		if err != nil {
			return fmt.Errorf("failed to copy the file status: %w", err)
		}
	}
	if shutdown == 0 {
		return nil
	}
	return unix.Shutdown(fresh, int(shutdown)-1) // SHUT_RD, SHUT_WR and SHUT_RDWR are 0, 1 and 2
}

func copyFilter(old, fresh int) error {
	var count uint32 // SO_GET_FILTER counts instructions, not bytes
	get := func(to *unix.SockFilter) unix.Errno {
		_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(old), unix.SOL_SOCKET, unix.SO_GET_FILTER,
			uintptr(unsafe.Pointer(to)), uintptr(unsafe.Pointer(&count)), 0)
		return errno
	}
	if errno := get(nil); errno != 0 {
		return errno
	}
	if count == 0 {
		return nil
	}
	program := make([]unix.SockFilter, count)
	if errno := get(&program[0]); errno != 0 {
		return errno
	}
	return unix.SetsockoptSockFprog(fresh, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER,
		&unix.SockFprog{Len: uint16(count), Filter: &program[0]})
}

func fcntl[T any](fd, command int, argument *T) error {
	_, _, errno := unix.Syscall(unix.SYS_FCNTL, uintptr(fd), uintptr(command), uintptr(unsafe.Pointer(argument)))
	if errno != 0 {
		return errno
	}
	return nil
}

func closeAll(fds []int) {
	for _, fd := range fds {
		unix.Close(fd)
	}
}
