// Package neighbors counts ARP and IPv6 neighbor entries. The kernel keeps those of all network namespaces in one table
// for each IP version, and has no limit for a namespace.
//
// The one rule for callers: ask Total first, because Count makes the kernel walk both tables for each namespace.
package neighbors

import (
	"encoding/binary"
	"os"
	"syscall"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// maxNamespaces is the number of namespaces that Count visits.
const maxNamespaces = 256

// Total returns the number of entries in all network namespaces. A table that cannot be read counts as empty.
func Total() (total int) {
	const header, config, entries = 4, 5, 4 // the size of ndtmsg, NDTA_CONFIG, and the offset in it
	for _, family := range []int{unix.AF_INET, unix.AF_INET6} {
		_ = dump(unix.RTM_GETNEIGHTBL, family, func(message []byte) bool {
			attributes, _ := nl.ParseRouteAttr(message[header:]) // the data comes from the kernel
			for _, a := range attributes {
				if a.Attr.Type == config {
					total += int(binary.NativeEndian.Uint32(a.Value[entries:]))
				}
			}
			return false // the other messages describe interfaces
		})
	}
	return total
}

// Count returns the number of entries in the network namespaces of some processes, up to limit.
func Count(pids []int, limit int) (count int) {
	seen := map[string]bool{}
	for _, pid := range pids {
		path := proc.Path(pid, "ns/net")
		name, err := os.Readlink(path)
		if err != nil || seen[name] {
			continue
		}
		seen[name] = true
		_ = osthread.Run(func() error { // the process may have exited
			if err := enter(path); err != nil {
				return err
			}
			return dump(unix.RTM_GETNEIGH, unix.AF_UNSPEC, func([]byte) bool {
				count++
				return count < limit
			})
		})
		if count >= limit || len(seen) == maxNamespaces {
			break
		}
	}
	return count
}

func enter(namespace string) error {
	ns, err := os.Open(namespace)
	if err != nil {
		return err
	}
	defer ns.Close()
	return unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET)
}

// dump passes each message of a dump to visit, until that returns false. The netlink libraries read a dump to its end.
func dump(kind, family int, visit func(message []byte) bool) error {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_ROUTE)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	request := nl.NewNetlinkRequest(kind, unix.NLM_F_DUMP)
	request.AddData(&nl.RtGenMsg{RtGenmsg: unix.RtGenmsg{Family: uint8(family)}})
	if _, err := unix.Write(fd, request.Serialize()); err != nil {
		return err
	}
	buffer := make([]byte, 32<<10)
	for {
		n, err := unix.Read(fd, buffer)
		if err != nil {
			return err
		}
		messages, _ := syscall.ParseNetlinkMessage(buffer[:n]) // the data comes from the kernel
		for _, m := range messages {
			isLast := m.Header.Type == unix.NLMSG_DONE || m.Header.Type == unix.NLMSG_ERROR
			if isLast || !visit(m.Data) {
				return nil
			}
		}
	}
}
