package tcp

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

var must = testenv.Must

// machine is a network namespace.
type machine struct {
	*testing.T
	pid int
}

func newMachine(t *testing.T) machine {
	t.Helper()
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, "ip", "nsenter", "nft", "ss")
	cmd := exec.Command("sleep", "600")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET}
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	m := machine{t, cmd.Process.Pid}
	m.sh("ip link set lo up")
	return m
}

func (m machine) sh(script string) string {
	m.Helper()
	out, err := exec.Command("nsenter", "-n", "-t", strconv.Itoa(m.pid), "sh", "-ec", script).CombinedOutput()
	if err != nil {
		m.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

func (m machine) do(f func() error) {
	m.Helper()
	ns, err := namespaceOf(m.pid)
	must(m.T, err)
	defer ns.Close()
	must(m.T, inNamespace(ns, f))
}

// waitFor waits until the machine has a number of sockets in a state of ss(8).
func (m machine) waitFor(state string, count int) {
	m.Helper()
	for end := time.Now().Add(20 * time.Second); strings.Count(m.sh("ss -Htn state "+state),
		"\n") != count; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			m.Fatalf("want %d sockets in state %s:\n%s", count, state, m.sh("ss -tan"))
		}
	}
}

// site is a server that moves between network namespaces, and a client in another.
type site struct {
	*testing.T
	client, server machine
	listener       *net.TCPListener
	host           string // the server's address
	deferAccept    int    // seconds
	moves          int
}

// eachSite runs a test with IPv4, IPv6 and a link-local address.
func eachSite(t *testing.T, deferAccept int, test func(s *site)) {
	t.Parallel() // they wait for retransmission timers
	for _, host := range []string{"10.0.0.1", "fd00::1", "fe80::1%10"} {
		t.Run(host, func(t *testing.T) {
			t.Parallel()
			test(newSite(t, host, deferAccept))
		})
	}
}

func newSite(t *testing.T, host string, deferAccept int) *site {
	s := &site{T: t, client: newMachine(t), host: host, deferAccept: deferAccept}
	s.client.sh(`ip link add br0 index 10 address 02:00:00:00:00:02 up type bridge mcast_snooping 0
		ip address add 10.0.0.2/24 dev br0
		ip address add fd00::2/64 dev br0 nodad; ip address add fe80::2/64 dev br0 nodad`)
	// A move takes more than three seconds on an emulated machine. ARP would then fail the client's new connections.
	s.client.sh("ip neighbor add 10.0.0.1 lladdr 02:00:00:00:00:01 dev br0")
	s.plug()
	s.open()
	return s
}

// plug makes a new server whose port is closed.
func (s *site) plug() {
	s.server = newMachine(s.T)
	s.moves++
	s.client.sh(fmt.Sprintf("ip link add p%d up type veth peer eth0 address 02:00:00:00:00:01 netns %d", s.moves,
		s.server.pid))
	// Each host has other buffer limits, and so another window scale.
	s.server.sh(fmt.Sprintf(`ip link set eth0 up; ip address add 10.0.0.1/24 dev eth0; ip address add fd00::1/64 dev eth0 nodad
		ip address add fe80::1/64 dev eth0 nodad; echo 4096 131072 %d >%s`, 6<<20<<s.moves, receiveLimits))
	s.server.do(func() error {
		config := net.ListenConfig{Control: option(unix.SOL_TCP, unix.TCP_DEFER_ACCEPT, s.deferAccept)}
		config.SetMultipathTCP(false)
		l, err := config.Listen(context.Background(), "tcp", "[::]:80")
		if err == nil {
			s.Cleanup(func() { l.Close() })
			s.listener = l.(*net.TCPListener)
		}
		return err
	})
}

func option(level, name, value int) func(string, string, syscall.RawConn) error {
	return func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), level, name, value) })
	}
}

func (s *site) open() { s.client.sh(fmt.Sprintf("ip link set p%d master br0", s.moves)) }

func (s *site) move() {
	s.Helper()
	images := s.TempDir()
	s.client.sh(fmt.Sprintf("ip link set p%d down nomaster", s.moves))
	hold, err := Save(s.server.pid, images)
	must(s.T, err)
	if hold != nil {
		s.Error("the loopback interface is held, but no connection uses it")
	}
	s.plug()
	r, err := Load(images, 1)
	must(s.T, err)
	defer r.Close()
	must(s.T, r.Lock(proc.Path(s.server.pid, "ns/net")))
	must(s.T, r.Recreate())
	must(s.T, r.Unlock())
	if got := s.server.sh("nft list ruleset; cut -f3 " + receiveLimits); got != fmt.Sprintln(6<<20<<s.moves) {
		s.Errorf("the restore has left %q", got)
	}
	s.open()
}

func (s *site) dial() (c *net.TCPConn) {
	s.Helper()
	s.client.do(func() error {
		d := net.Dialer{Timeout: 20 * time.Second, Control: option(unix.SOL_SOCKET, unix.SO_RCVBUF, 16<<10)}
		conn, err := d.Dial("tcp", net.JoinHostPort(s.host, "80"))
		c, _ = conn.(*net.TCPConn)
		return err
	})
	s.Cleanup(func() { c.Close() })
	must(s.T, c.SetDeadline(time.Now().Add(time.Minute)))
	return c
}

func (s *site) accept() *net.TCPConn {
	s.Helper()
	must(s.T, s.listener.SetDeadline(time.Now().Add(20*time.Second)))
	c, err := s.listener.AcceptTCP()
	must(s.T, err)
	s.Cleanup(func() { c.Close() })
	must(s.T, c.SetDeadline(time.Now().Add(time.Minute)))
	raw, err := c.SyscallConn()
	must(s.T, err)
	must(s.T, option(unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, 4<<20)("", "", raw))
	return c
}

func random(size int) []byte {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(size)}).Read(b)
	return b
}

func (s *site) write(c net.Conn, b []byte) {
	s.Helper()
	_, err := c.Write(b)
	must(s.T, err)
}

func (s *site) expect(c net.Conn, want []byte) {
	s.Helper()
	got := make([]byte, len(want))
	if n, err := io.ReadFull(c, got); err != nil || !bytes.Equal(got, want) {
		s.Fatalf("got %d of %d bytes, equal: %v, %v", n, len(want), bytes.Equal(got, want), err)
	}
}

func (s *site) expectEnd(c net.Conn) {
	s.Helper()
	if n, err := c.Read(make([]byte, 1)); err != io.EOF {
		s.Fatalf("got %d bytes and %v, not the end", n, err)
	}
}

func TestClosedConnectionsDeliverTheirData(t *testing.T) {
	eachSite(t, 0, func(s *site) {
		answer := random(1500000)
		file := filepath.Join(s.TempDir(), "answer")
		must(s.T, os.WriteFile(file, answer, 0o600))

		written, server := s.dial(), s.accept()
		s.write(server, answer)
		server.Close()

		halfClosed, server := s.dial(), s.accept() // its answer refers to the page cache
		must(s.T, halfClosed.CloseWrite())
		s.expectEnd(server)
		f, err := os.Open(file)
		must(s.T, err)
		defer f.Close()
		_, err = server.ReadFrom(f) // sendfile
		must(s.T, err)
		server.Close()

		acknowledged, server := s.dial(), s.accept()
		server.Close()
		s.server.waitFor("fin-wait-2", 1)

		lost, server := s.dial(), s.accept() // its data and FIN are transmitted, but do not arrive
		s.client.sh("ip link set p1 nomaster")
		s.write(server, answer[:3000])
		server.Close()

		const part = 400000
		for i := range 3 {
			s.move()
			s.expect(written, answer[i*part:][:part])
			s.expect(halfClosed, answer[i*part:][:part])
		}
		for c, rest := range map[net.Conn][]byte{
			written: answer[3*part:], halfClosed: answer[3*part:], lost: answer[:3000], acknowledged: nil,
		} {
			s.expect(c, rest)
			s.expectEnd(c)
			c.Close()
		}
		s.server.waitFor("connected exclude time-wait", 0)
		if got := s.server.sh("ss -Htn state time-wait"); strings.Count(got, "\n") != 3 {
			s.Errorf("the connections that the server has closed first did not end in order:\n%s", got)
		}
	})
}

// needRequeue skips a test on the kernels that TestOldKernelsEmptyTheQueuesFirst is for.
func needRequeue(t *testing.T) {
	t.Helper()
	testenv.NeedRoot(t)
	if CanRequeue() {
		return
	}
	if exec.Command("sh", "-c", `printf '%s\n' 6.10 "$(uname -r)" | sort -CV`).Run() == nil {
		t.Fatal("the probe has failed on a kernel that can requeue connections")
	}
	t.Skip("needs Linux 6.10")
}

// The test is not parallel, because it makes every kernel count as an old one.
func TestOldKernelsEmptyTheQueuesFirst(t *testing.T) {
	probe := canRequeue
	canRequeue = func() bool { return false }
	t.Cleanup(func() { canRequeue = probe })
	s := newSite(t, "10.0.0.1", 60)
	refused := func() bool {
		_, err := Save(s.server.pid, t.TempDir())
		return errors.As(err, new(runtime.UnsupportedError))
	}

	early := s.dial()
	s.server.waitFor("syn-recv", 1)
	_, err := HoldSYNs(s.server.pid) // as if the agent had crashed
	must(t, err)
	hold, err := HoldSYNs(s.server.pid)
	must(t, err)
	if !hold.Pending() || !refused() {
		t.Error("a half-open connection would be lost")
	}
	s.write(early, []byte("x"))
	s.server.waitFor("established", 1)
	if !hold.Pending() || !refused() {
		t.Error("an unaccepted connection would be lost")
	}
	s.expect(s.accept(), []byte("x"))

	var late net.Conn
	dialed := make(chan error, 1)
	ns, err := namespaceOf(s.client.pid)
	must(t, err)
	defer ns.Close()
	go func() {
		dialed <- inNamespace(ns, func() (err error) {
			late, err = net.DialTimeout("tcp", "10.0.0.1:80", time.Minute)
			return err
		})
	}()
	s.client.waitFor("syn-sent", 1)
	if hold.Pending() || refused() {
		t.Error("a new connection has passed the hold")
	}

	// The listener gets the next SYN, but the client gets no answer until the server has moved.
	s.client.sh("nft 'table ip deaf { chain input { type filter hook input priority 0; tcp sport 80 drop; }; }'")
	must(t, hold.Release())
	if rules := s.server.sh("nft list ruleset"); rules != "" {
		t.Errorf("the hold has left %s", rules)
	}
	s.server.waitFor("syn-recv", 1)
	for end := time.Now().Add(20 * time.Second); refused() && time.Now().Before(end); {
		time.Sleep(50 * time.Millisecond)
	}
	s.move()
	s.client.sh("nft delete table ip deaf")
	must(t, <-dialed)
	defer late.Close()
	s.write(late, []byte("y"))
	s.expect(s.accept(), []byte("y"))
}

func TestUnacceptedConnectionsKeepTheirOrderAndData(t *testing.T) {
	needRequeue(t)
	eachSite(t, 0, func(s *site) {
		var clients []*net.TCPConn
		requests := [][]byte{random(7), nil, random(60000), random(100), nil}
		const firstClosed = 3
		for i, request := range requests {
			clients = append(clients, s.dial())
			if s.write(clients[i], request); i >= firstClosed {
				must(s.T, clients[i].CloseWrite())
			}
		}
		s.client.waitFor("fin-wait-2", len(requests)-firstClosed)
		s.move()
		s.move()
		for i, client := range clients {
			server := s.accept()
			if _, port, _ := net.SplitHostPort(client.LocalAddr().String()); !strings.HasSuffix(
				server.RemoteAddr().String(), ":"+port,
			) {
				s.Fatalf("connection %d is from %s, not from %s", i, server.RemoteAddr(), client.LocalAddr())
			}
			if s.expect(server, requests[i]); i >= firstClosed {
				s.expectEnd(server)
			}
			s.write(server, random(200000))
			s.expect(client, random(200000))
			if own, seen := scales(s.T, server), scales(s.T, client); own>>4 != seen&15 || own&15 != seen>>4 {
				s.Errorf("the window scales are %#x on the server and %#x on the client", own, seen)
			}
		}
	})
}

// scales returns the window scales of a connection: that of its peer in the lower four bits.
func scales(t *testing.T, c *net.TCPConn) (both byte) {
	raw, err := c.SyscallConn()
	must(t, err)
	must(t, raw.Control(func(fd uintptr) {
		info, _ := unix.GetsockoptUint64(int(fd), unix.SOL_TCP, unix.TCP_INFO)
		both = byte(info >> 48)
	}))
	return both
}

func TestHalfOpenConnectionsComplete(t *testing.T) {
	needRequeue(t)
	eachSite(t, 60, func(s *site) {
		client := s.dial()
		s.server.waitFor("syn-recv", 1)
		s.move()
		s.move()
		s.write(client, []byte("request"))
		server := s.accept()
		s.expect(server, []byte("request"))
		s.write(server, []byte("answer"))
		s.expect(client, []byte("answer"))
	})
}

// Here nothing restores the socket, so the data can only come from the repetition.
func TestUnacknowledgedDataIsRepeated(t *testing.T) {
	eachSite(t, 0, func(s *site) {
		client, server := s.dial(), s.accept()
		s.client.sh("ip link set p1 nomaster")
		s.write(server, random(900))
		s.move()
		s.expect(client, random(900))
	})
}

// Connections that have no data and cannot continue must not fail a restore.
func TestDeadConnectionsAreLeftOut(t *testing.T) {
	eachSite(t, 60, func(s *site) {
		s.server.sh("ip address add 10.0.0.3/24 dev eth0") // the next server does not have it
		own := s.host
		s.host = "10.0.0.3"
		s.write(s.dial(), []byte("x"))
		server := s.accept()
		s.expect(server, []byte("x"))
		server.Close()
		s.server.waitFor("fin-wait-2", 1)
		s.host = own
		s.dial()
		s.listener.Close()
		s.move()
		s.server.waitFor("connected", 0)
	})
}

func TestDecodeRejectsInconsistentImages(t *testing.T) {
	image := func(fields, data string) []byte {
		return []byte(`{"connections":[{"stage":"closed","local":"10.0.0.1:1","remote":"10.0.0.2:2"` + fields +
			"}]}\n" + data)
	}
	decode := func(image []byte) (*Restore, error) {
		images := t.TempDir()
		if err := os.WriteFile(stateImage.Path(images), image, 0o600); err != nil {
			t.Fatal(err)
		}
		r, err := Load(images, 1)
		r.Close()
		return r, err
	}
	if _, err := decode(image(`,"size":2,"sent":3`, "ab")); err != nil {
		t.Error(err)
	}
	for _, bad := range [][]byte{
		nil, image(`,"size":3`, "ab"), image(`,"size":1`, "ab"), image(`,"sent":2`, ""), image(`,"stage":"other"`, ""),
		image(`,"local":"[::1]:1"`, ""), image(`,"remote":""`, ""), image(`,"own_scale":15`, ""),
	} {
		if _, err := decode(bad); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
	if _, err := decode(image(strings.Repeat(`,"size":0`, maxFields), "")); err == nil {
		t.Error("an image with too many fields was accepted")
	}
}

func TestListenerThatSendsCookiesIsAnObstacle(t *testing.T) {
	eachSite(t, 0, func(s *site) {
		raw, err := s.listener.SyscallConn()
		must(s.T, err)
		for _, mode := range []string{"1", "2"} { // when the queue is full; always
			s.server.sh("echo " + mode + " >/proc/sys/net/ipv4/tcp_syncookies")
			s.dial()
			must(s.T, raw.Control(func(fd uintptr) {
				if p, err := Inspect(int(fd)); err != nil ||
					strings.Contains(p.Obstacle, "SYN cookies") != (mode == "2") {
					s.Errorf("with tcp_syncookies=%s: %+v, %v", mode, p, err)
				}
			}))
		}
	})
}
