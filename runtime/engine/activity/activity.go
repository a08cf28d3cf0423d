// Package activity reads from /proc whether a container uses its network, on which ports it listens, which jobs
// it runs, and when its next timer expires. It does not decide whether the container is idle.
//
// The one rule for callers: the result is exact only for a container that is frozen and gets no packets.
package activity

import (
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Read returns the counters, sockets, tasks and timer of a container's activity. pids are its processes, and init is
// one of them. last is an earlier sample of the same run, or nil. If the container had no connection then and has
// opened none since, the result lacks its TCP listeners.
func Read(init int, pids []int, last *runtime.Activity) (a runtime.Activity, err error) {
	b := budget.Of(maxSample, budget.Time)
	if a, err = readNetwork(b, init, pids, last); err != nil {
		return a, fmt.Errorf("failed to read the network activity: %w", err)
	}
	addDescriptors(b, &a, pids)
	a.Tasks = readProcesses(b, pids).tasks()
	return a, b.Err()
}

// A sample stays in memory until the next one is complete, so it has a part of the usual budget. All are in bytes.
const (
	maxSample   = budget.Memory / 4
	socketCost  = 48
	processCost = 160
)

func readNetwork(b *budget.Budget, init int, pids []int, last *runtime.Activity) (a runtime.Activity, err error) {
	lacksIPv6 := func(name string, err error) bool {
		return strings.HasSuffix(name, "6") && errors.Is(err, fs.ErrNotExist)
	}
	// The counters come first, so that a connection is either in the tables or counted in the next sample.
	files := map[string]string{}
	for _, name := range []string{"snmp", "snmp6", "netstat", "dev"} {
		if files[name], err = proc.ReadText(proc.Path(init, "net/"+name)); err != nil && !lacksIPv6(name, err) {
			return a, err
		}
	}
	a = parse(files)
	a.Datagrams.Sent += sentByWireGuard(init, files["dev"])

	tables := []string{"udp", "udp6"}
	// For each TCP table the kernel walks the hash table of the whole host, which takes milliseconds.
	var inside nested
	if stillUnconnected(last, a) {
		a.HalfClosed = slices.Clone(last.HalfClosed)
	} else {
		tables = append(tables, "tcp", "tcp6")
		if !hasOwnInterfaces(files["dev"]) {
			pids = nil // no other namespace can reach the outside
		}
		inside = findNested(b, init, pids)
	}
	for _, name := range tables {
		err := proc.Lines(proc.Path(init, "net/"+name), func(line []byte) error {
			return b.Spend("the sockets", addSocket(&a, name, string(line), inside))
		})
		if err != nil && !lacksIPv6(name, err) {
			return a, err
		}
	}
	inside.addConnections(b, &a)
	sortSockets(&a)
	return a, nil
}

// hasOwnInterfaces reports whether /proc/net/dev lists more than the loopback interface and one NIC.
func hasOwnInterfaces(dev string) bool { return strings.Count(dev, ":") > 2 }

// parse takes the files of /proc/net that have counters, by name.
func parse(files map[string]string) (a runtime.Activity) {
	n := counters(files["snmp"] + files["netstat"] + files["snmp6"])
	a.Opened = opened(n)
	a.Accepted = n["TcpPassiveOpens"]
	a.Forwarded = n["IpForwDatagrams"] + n["Ip6OutForwDatagrams"]
	var loopback int64
	for line := range strings.Lines(files["dev"]) {
		const sentBytes, sentPackets = 8, 9
		name, rest, _ := strings.Cut(line, ":")
		if f := strings.Fields(rest); len(f) > sentPackets && strings.TrimSpace(name) == "lo" {
			loopback = number(f[sentPackets], 10)
		} else if len(f) > sentPackets {
			a.Sent += number(f[sentPackets], 10)
			a.SentBytes += number(f[sentBytes], 10)
		}
	}
	a.Datagrams = datagrams(n, loopback)
	return a
}

func sortSockets(a *runtime.Activity) {
	slices.SortFunc(a.Ports.Listeners, func(x, y runtime.Listener) int {
		return cmp.Or(cmp.Compare(x.Proto, y.Proto), x.Address.Compare(y.Address))
	})
	a.Ports.Listeners = slices.Compact(a.Ports.Listeners)
	slices.SortFunc(a.HalfClosed, netip.AddrPort.Compare)
}

// datagrams takes the SNMP counters, and the packets of all protocols on the loopback interface.
func datagrams(n map[string]int64, loopback int64) runtime.Datagrams {
	sum := func(names string) (total int64) {
		for name := range strings.FieldsSeq(names) {
			total += n[name]
		}
		return total
	}
	// A segment from outside either belongs to a connection, which is activity anyway, or is answered with a reset.
	// A reset on the loopback interface is received too, and ends an attempt or a connection.
	segments := sum("TcpInSegs TcpAttemptFails TcpEstabResets") - n["TcpOutRsts"]
	icmp := sum("IcmpInDestUnreachs Icmp6InDestUnreachs") + 2*sum("IcmpInEchoReps Icmp6InEchoReplies")
	unread := sum("UdpIgnoredMulti Udp6IgnoredMulti Icmp6InRouterAdvertisements Icmp6InGroupMembQueries")
	return runtime.Datagrams{
		Read:      sum("UdpInDatagrams Udp6InDatagrams"),
		Sent:      sum("UdpOutDatagrams Udp6OutDatagrams"),
		GroupRead: sum("IpExtInMcastPkts IpExtInBcastPkts Ip6InMcastPkts") - unread,
		GroupSent: sum("IpExtOutMcastPkts IpExtOutBcastPkts Ip6OutMcastPkts") -
			sum("Icmp6OutMLDv2Reports Icmp6OutRouterSolicits"),
		Loopback: loopback - segments - icmp,
	}
}

func opened(n map[string]int64) int64 { return n["TcpActiveOpens"] + n["TcpPassiveOpens"] }

// counters parses both formats of the SNMP files: a line of names followed by a line of values, and one pair per line.
func counters(text string) map[string]int64 {
	all := map[string]int64{}
	var names []string
	for line := range strings.Lines(text) {
		switch f := strings.Fields(line); {
		case len(f) == 2 && !strings.HasSuffix(f[0], ":"):
			all[f[0]] = number(f[1], 10)
		case len(f) == len(names) && len(f) > 0 && f[0] == names[0]:
			for i := 1; i < len(f); i++ {
				all[strings.TrimSuffix(f[0], ":")+names[i]] = number(f[i], 10)
			}
			names = nil
		default:
			names = f
		}
	}
	return all
}

func number(word string, base int) int64 {
	n, _ := strconv.ParseInt(word, base, 64)
	return n
}

// addSocket adds a line of a table such as "tcp6", if the socket can exchange packets with the outside. It returns the
// bytes that a has grown by.
func addSocket(a *runtime.Activity, table, line string, inside nested) (cost int) {
	f := strings.Fields(line)
	const inode = 9
	if len(f) <= inode {
		return 0
	}
	local := endpoint(f[1])
	remote := endpoint(f[2])
	state := number(f[3], 16)
	connectedToItself := (local.Addr() == remote.Addr() || inside.addresses[remote.Addr()]) && remote.Port() != 0
	if !local.IsValid() || local.Addr().IsLoopback() || connectedToItself {
		return 0
	}

	proto := byte(unix.IPPROTO_TCP)
	if strings.HasPrefix(table, "udp") {
		proto = unix.IPPROTO_UDP
	}
	unsent, unread, _ := strings.Cut(f[4], ":")
	// The program has closed it, and the peer has acknowledged everything. A scanner may never close its side.
	abandoned := state == unix.BPF_TCP_FIN_WAIT2 && f[inode] == "0"
	// Both sides have closed it, and only the FIN lacks its acknowledgement, as when a client's VPN has ended.
	finished := state == unix.BPF_TCP_LAST_ACK && number(unsent, 16) <= 1
	switch {
	case finished:
	case proto == unix.IPPROTO_UDP || state == unix.BPF_TCP_LISTEN:
		a.Ports.Listeners = append(a.Ports.Listeners, runtime.Listener{Proto: proto, Address: local})
		a.Unread += number(unread, 16)
		return socketCost
	case state == unix.BPF_TCP_CLOSE_WAIT && number(unsent, 16) == 0:
		a.HalfClosed = append(a.HalfClosed, remote)
		return socketCost
	case inside.hasLost(local.Addr()):
	case state != unix.BPF_TCP_TIME_WAIT && state != unix.BPF_TCP_CLOSE && !abandoned:
		a.Peer = remote
	}
	return 0
}

// endpoint parses an address and a port, which the kernel prints as 32-bit words in host order. It returns the zero
// value for other text.
func endpoint(text string) netip.AddrPort {
	address, port, _ := strings.Cut(text, ":")
	b, _ := hex.DecodeString(address)
	for word := range slices.Chunk(b[:len(b)&^3], 4) {
		binary.NativeEndian.PutUint32(word, binary.BigEndian.Uint32(word))
	}
	a, _ := netip.AddrFromSlice(b)
	return netip.AddrPortFrom(a.Unmap(), uint16(number(port, 16)))
}

// timeLeft returns the time that is left of the timerfd with this fdinfo. It returns 0 unless the timer is set to a
// time of day or uses CLOCK_BOOTTIME, because the others stop with the container.
func timeLeft(info string) time.Duration {
	const never = 50 * 365 * 24 * 3600 // seconds; programs set such a timer to learn of changes of the clock
	var clock, ticks, flags, seconds, nanoseconds int64
	_, timer, _ := strings.Cut(info, "clockid:")
	_, err := fmt.Sscanf(timer, "%d\nticks: %d\nsettime flags: %o\nit_value: (%d, %d)", &clock, &ticks, &flags,
		&seconds, &nanoseconds)
	if err != nil {
		return 0
	}

	wallClock := clock == unix.CLOCK_REALTIME || clock == unix.CLOCK_REALTIME_ALARM
	absolute := flags&unix.TFD_TIMER_ABSTIME != 0
	bootTime := clock == unix.CLOCK_BOOTTIME || clock == unix.CLOCK_BOOTTIME_ALARM
	continues := bootTime || (wallClock && absolute)
	if !continues || seconds > never {
		return 0
	}
	return time.Duration(seconds)*time.Second + time.Duration(nanoseconds)
}

// stillUnconnected reports whether the last sample had no TCP connection, and none has been opened since.
func stillUnconnected(last *runtime.Activity, now runtime.Activity) bool {
	if last == nil || last.Peer.IsValid() {
		return false
	}
	return now.Opened == last.Opened && now.Forwarded == last.Forwarded
}
