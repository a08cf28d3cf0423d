package activity

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

func TestSockets(t *testing.T) {
	const loopback, any4, own, client = "0100007F", "00000000", "010200C0", "070200C0"
	row := func(local, remote string, state int) string {
		return fmt.Sprintf(" 0: %s %s %02X 00000000:00000010 00:00000000 0 0 0 0\n", local, remote, state)
	}
	quiet := "  sl  local_address rem_address   st tx_queue rx_queue\n" +
		row(any4+":0050", any4+":0000", unix.BPF_TCP_LISTEN) +
		row(loopback+":18EB", any4+":0000", unix.BPF_TCP_LISTEN) +
		row(loopback+":18EB", loopback+":9000", unix.BPF_TCP_ESTABLISHED) +
		row(own+":0050", own+":9000", unix.BPF_TCP_ESTABLISHED) +
		row(own+":0050", client+":9000", unix.BPF_TCP_TIME_WAIT)
	a := parseTables(map[string]string{"tcp": quiet, "udp": row(own+":0035", any4+":0000", unix.BPF_TCP_CLOSE)})
	if got := fmt.Sprint(a.Ports.Listeners); a.Peer.IsValid() || got != "[{6 0.0.0.0:80} {17 192.0.2.1:53}]" {
		t.Errorf("it has the peer %s and the listeners %s", a.Peer, got)
	}
	connection := func(state int) string { return row(own+":0050", client+":9001", state) }
	for table, want := range map[string]string{
		connection(unix.BPF_TCP_ESTABLISHED): "192.0.2.7:36865 []",
		connection(unix.BPF_TCP_CLOSE_WAIT):  "invalid AddrPort [192.0.2.7:36865]",
		connection(unix.BPF_TCP_FIN_WAIT2):   "invalid AddrPort []",

		// Only the FIN, or data too, lacks its acknowledgement.
		strings.Replace(connection(unix.BPF_TCP_LAST_ACK), " 00000000:", " 00000001:", 1): "invalid AddrPort []",
		strings.Replace(connection(unix.BPF_TCP_LAST_ACK), " 00000000:", " 00000002:", 1): "192.0.2.7:36865 []",

		// Data waits for the peer, and the program still has the socket.
		strings.Replace(connection(unix.BPF_TCP_CLOSE_WAIT), " 00000000:", " 00000001:", 1): "192.0.2.7:36865 []",
		strings.Replace(connection(unix.BPF_TCP_FIN_WAIT2), " 0\n", " 77\n", 1):             "192.0.2.7:36865 []",
	} {
		a = parseTables(map[string]string{"tcp": quiet + table})
		if got := fmt.Sprint(a.Peer, a.HalfClosed); got != want {
			t.Errorf("%s: the peer and the half-closed connections are %s", table, got)
		}
	}
}

func parseTables(tables map[string]string) (a runtime.Activity) {
	for name, text := range tables {
		for line := range strings.Lines(text) {
			addSocket(&a, name, line, nested{})
		}
	}
	sortSockets(&a)
	return a
}

func TestDatagramsFromOutside(t *testing.T) {
	type counts = map[string]int64
	for name, noise := range map[string]counts{
		"nothing":                  {},
		"a local TCP server":       {"lo": 40, "TcpInSegs": 40},
		"a local UDP server":       {"lo": 40, "UdpInDatagrams": 40, "UdpOutDatagrams": 40},
		"a closed local UDP port":  {"lo": 40, "UdpOutDatagrams": 20, "IcmpInDestUnreachs": 20},
		"a closed local TCP port":  {"lo": 40, "TcpInSegs": 40, "TcpOutRsts": 20, "TcpAttemptFails": 20},
		"broadcasts that it reads": {"UdpInDatagrams": 40, "IpExtInBcastPkts": 40},
		"other broadcasts":         {"UdpIgnoredMulti": 40, "IpExtInBcastPkts": 40},
		"a scan and a local UDP server": {
			"TcpInSegs": 9, "TcpOutRsts": 9, "lo": 40, "UdpInDatagrams": 40, "UdpOutDatagrams": 40,
		},
	} {
		if datagrams(noise, noise["lo"]).ExternalSince(runtime.Datagrams{}) {
			t.Errorf("%s counts as a client", name)
		}
		noise["UdpInDatagrams"]++
		noise["UdpOutDatagrams"]++
		if !datagrams(noise, noise["lo"]).ExternalSince(runtime.Datagrams{}) {
			t.Errorf("%s hides a client", name)
		}
	}
}

func TestReadFindsTheFileThatKeepsItAwake(t *testing.T) {
	self := os.Getpid()
	f, err := os.Create(filepath.Join(t.TempDir(), runtime.KeepAwakeFile))
	if err != nil {
		t.Fatal(err)
	}
	open, _ := Read(self, []int{self}, nil)
	f.Close()
	closed, _ := Read(self, []int{self}, nil)
	if open.KeptAwakeBy.PID != self || closed.KeptAwakeBy.PID != 0 {
		t.Errorf("it is kept awake by %v, and after the close by %v", open.KeptAwakeBy, closed.KeptAwakeBy)
	}
}

func TestReadSkipsTCPOnlyWithoutConnections(t *testing.T) {
	ln, err := net.Listen("tcp", ":0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	now, _ := Read(os.Getpid(), nil, nil)
	readsTCP := func(last runtime.Activity) bool {
		a, _ := Read(os.Getpid(), nil, &last)
		now = a
		return slices.ContainsFunc(a.Ports.Listeners,
			func(l runtime.Listener) bool { return l.Proto == unix.IPPROTO_TCP })
	}
	if !readsTCP(runtime.Activity{Opened: now.Opened - 1}) ||
		!readsTCP(runtime.Activity{Opened: now.Opened, Peer: netip.MustParseAddrPort("192.0.2.1:80")}) {
		t.Error("it skipped the TCP tables after a connection")
	}
	for try := 0; readsTCP(runtime.Activity{Opened: now.Opened}); try++ { // other programs also open connections
		if try == 100 {
			t.Fatal("it always reads the TCP tables")
		}
	}
}

func TestReadCountsAndFindsTheTimer(t *testing.T) {
	self, due := os.Getpid(), time.Now().Add(time.Hour)
	set := func(clock, flags int, at int64) {
		fd, err := unix.TimerfdCreate(clock, unix.TFD_CLOEXEC)
		if err == nil {
			t.Cleanup(func() { unix.Close(fd) })
			err = unix.TimerfdSettime(fd, flags, &unix.ItimerSpec{Value: unix.NsecToTimespec(at)}, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	set(unix.CLOCK_MONOTONIC, 0, int64(time.Minute))
	set(unix.CLOCK_REALTIME, 0, int64(time.Minute))
	set(unix.CLOCK_REALTIME, unix.TFD_TIMER_ABSTIME, due.Add(time.Hour).UnixNano())
	set(unix.CLOCK_REALTIME, unix.TFD_TIMER_ABSTIME, due.UnixNano())
	before, err := Read(self, []int{self}, nil)
	if err != nil || before.Timer.Sub(due).Abs() > time.Minute {
		t.Fatalf("the timer is at %s, want %s: %v", before.Timer, due, err)
	}
	set(unix.CLOCK_BOOTTIME, 0, int64(time.Hour/2))
	if a, _ := Read(self, []int{self}, nil); due.Sub(a.Timer).Round(10*time.Minute) != time.Hour/2 {
		t.Errorf("with a timer of CLOCK_BOOTTIME, the first one is at %s", a.Timer)
	}
	c, err := net.Dial("udp", "127.0.0.1:9")
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	fmt.Fprint(c, "x")
	if after, _ := Read(self, nil, nil); after.Datagrams.Sent <= before.Datagrams.Sent {
		t.Errorf("a datagram on the loopback interface changed %+v to %+v", before, after)
	}
}

func TestConnectionOfALostAddressIsNoActivity(t *testing.T) {
	const line = "0: 0100000A:0050 0200000A:9000 01 00000000:00000000 00:00000000 00000000 0 0 77"
	only := func(address string) map[netip.Addr]bool {
		return map[netip.Addr]bool{netip.MustParseAddr(address): true}
	}
	for name, c := range map[string]struct {
		inside nested
		counts bool
	}{
		"own address":       {nested{addresses: only("10.0.0.1")}, true},
		"lost address":      {nested{addresses: only("10.0.1.1")}, false},
		"local range":       {nested{addresses: only("10.0.1.1"), hasRanges: true}, true},
		"unknown addresses": {nested{}, true},
	} {
		var a runtime.Activity
		addSocket(&a, "tcp", line, c.inside)
		if a.Peer.IsValid() != c.counts {
			t.Errorf("%s: the peer is %v", name, a.Peer)
		}
	}
}
