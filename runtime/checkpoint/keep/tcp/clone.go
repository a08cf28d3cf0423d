package tcp

import (
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Ends identifies a connection. Its IPv4 addresses are not mapped.
type Ends struct {
	Local  netip.AddrPort `json:"local"`
	Remote netip.AddrPort `json:"remote"`
}

// Adapt edits a checkpoint for a clone. Of the connections without a descriptor it keeps the internal ones, with their
// new addresses. Reset lists the connections with a descriptor that Restore.Reset ends.
func Adapt(images string, r runtime.Renaming, reset []Ends) error {
	old, err := Load(images, 1)
	if err != nil {
		return err
	}
	defer old.Close()
	data, err := os.CreateTemp(images, "inflight")
	if err != nil {
		return err
	}
	defer os.Remove(data.Name())
	defer data.Close()

	kept := &state{Busy: old.state.Busy || len(reset) > 0, Reset: reset, file: data}
	for _, c := range old.state.Connections {
		if !r.IsInternal(c.Local.Addr(), c.Remote.Addr()) {
			continue
		}
		if _, err := io.Copy(data, io.NewSectionReader(old.state.file, c.offset, int64(c.Size))); err != nil {
			return err
		}
		c.Local = netip.AddrPortFrom(r.Address(c.Local.Addr()), c.Local.Port())
		c.Remote = netip.AddrPortFrom(r.Address(c.Remote.Addr()), c.Remote.Port())
		kept.Connections = append(kept.Connections, c)
	}
	return stateImage.Write(images, kept)
}

// Reset ends the connections that Adapt has listed, as a reset from their peers would. It discards their unread data,
// which belongs to the original. Call it between Lock and the restore of the container's firewall.
func (r *Restore) Reset(pids []int) error {
	if len(r.state.Reset) == 0 {
		return nil
	}
	left := map[Ends]bool{}
	for _, e := range r.state.Reset {
		left[e] = true
	}
	return inNamespace(r.ns, func() error {
		for _, pid := range pids {
			err := proc.EachDescriptor(pid, func(d proc.Descriptor) error {
				if len(left) == 0 || !d.IsSocket() {
					return nil
				}
				return resetIfListed(pid, d.FD, left)
			})
			if err != nil && !proc.HasExited(pid) {
				return err
			}
		}
		if len(left) > 0 {
			return errors.New("failed to reset a connection of the original: no process has its socket")
		}
		return nil
	})
}

// resetIfListed resets a socket of a process, and removes it from the list.
func resetIfListed(pid, number int, listed map[Ends]bool) error {
	fd, err := proc.Dup(pid, number)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	protocol, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PROTOCOL)
	local, remote, _, err := addressesOf(fd)
	if isConnection := protocol == unix.IPPROTO_TCP && err == nil; !isConnection {
		return nil
	}
	e := endpointsOf(local, remote)
	if !listed[Ends{e.Local, e.Remote}] {
		return nil
	}
	delete(listed, Ends{e.Local, e.Remote})
	end := cutOff.apply
	if e.lostAddress() { // no segment can reach it
		end = disconnect
	}
	if err := end(fd); err != nil {
		return fmt.Errorf("failed to reset the connection %s: %w", e, err)
	}
	return nil
}

// disconnect ends a connection without a pending error, which the next checkpoint could not keep without a peer.
func disconnect(fd int) error {
	none := unix.RawSockaddr{Family: unix.AF_UNSPEC}
	_, _, errno := unix.Syscall(unix.SYS_CONNECT, uintptr(fd), uintptr(unsafe.Pointer(&none)), unsafe.Sizeof(none))
	if errno != 0 {
		return errno
	}
	_ = unix.Shutdown(fd, unix.SHUT_RDWR) // it fails, but lets each read return the end of the stream
	_, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ERROR)
	return err
}
