package network

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/kernel/conntrack"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

// The NAT rules and the stateful firewall of a container depend on the conntrack entries of its own network namespace.
// This file reads and recreates them.

// conntrackSysctl reads a number of the current network namespace. It returns 0 if the kernel has no conntrack.
func conntrackSysctl(name string) int {
	b, _ := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_" + name)
	n, _ := strconv.Atoi(string(bytes.TrimSpace(b)))
	return n
}

// eachTracked passes on a request for each conntrack entry of the current network namespace that recreates it.
func eachTracked(bound *budget.Budget, use func(request []byte) error) error {
	if conntrackSysctl("count") == 0 { // a listing makes the kernel walk the entries of all namespaces
		return nil
	}
	if expects() {
		return errors.New(expectation + " cannot be migrated; try again later")
	}
	timeWait := conntrackSysctl("tcp_timeout_time_wait")
	var related [][]byte // they need their master
	const get = unix.NFNL_SUBSYS_CTNETLINK<<8 | nl.IPCTNL_MSG_CT_GET
	err := Dump(unix.NETLINK_NETFILTER, get, make([]byte, genLen), func(m []byte) error {
		switch entry := conntrack.Entry(m); {
		case hasEnded(entry, timeWait), isMembershipReport(entry):
		case entry.HasMaster():
			related = append(related, entry.Creation())
			return bound.Spend("the related conntrack entries", len(m)+perMessage)
		default:
			return use(entry.Creation())
		}
		return nil
	})
	for i := 0; i < len(related) && err == nil; i++ {
		err = use(related[i])
	}
	if err != nil {
		return fmt.Errorf("failed to save the conntrack entries: %w", err)
	}
	return nil
}

const expectation = "a connection that a conntrack helper expects"

// expects reports whether a helper, such as that for FTP, has announced a connection that has not begun yet.
func expects() (found bool) {
	const get = 1 // IPCTNL_MSG_EXP_GET
	// The request fails if the kernel has no ctnetlink.
	_ = Dump(unix.NETLINK_NETFILTER, unix.NFNL_SUBSYS_CTNETLINK_EXP<<8|get, make([]byte, genLen), func([]byte) error {
		found = true
		return nil
	})
	return found
}

// hasEnded reports whether both ends have closed a TCP connection and it has been idle for some seconds. A busy server
// has many thousands of such entries. TimeWait is their initial timeout in seconds.
func hasEnded(entry conntrack.Entry, timeWait int) bool {
	const idle = 3 // seconds
	return entry.TCPState() == conntrack.TimeWait && int(entry.Timeout()) < timeWait-idle
}

// isMembershipReport reports whether an entry is that of IGMP. A restored bridge sends such reports by itself, and so
// may have created the entry first.
func isMembershipReport(entry conntrack.Entry) bool {
	flow, _ := entry.Flow()
	return flow.Ends[0].Proto == unix.IPPROTO_IGMP
}

// trackedWriter creates conntrack entries in the current network namespace. It continues after errors.
type trackedWriter struct {
	table  *conntrack.Table // nil until the first entry
	failed error            // the first error
}

func (w *trackedWriter) add(request []byte) {
	if w.table == nil {
		table, err := conntrack.Open()
		if err != nil {
			w.failed = err
			return
		}
		w.table = &table
	}
	if err := w.table.Create(request); err != nil && w.failed == nil {
		w.failed = fmt.Errorf("failed to create a conntrack entry: %w", err)
	}
}

func (w *trackedWriter) close() {
	if w.table != nil {
		w.table.Close()
	}
}
