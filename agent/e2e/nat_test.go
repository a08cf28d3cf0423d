package e2e

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/network"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// natFlow is the outside end of a flow with the container "echo". It sends no keep-alive probes.
type natFlow struct {
	net.Conn
	name, via string   // via: the host that translates it
	to        net.Addr // of a UDP exchange that the container has opened
}

func (f natFlow) isTCP() bool { return f.LocalAddr().Network() == "tcp" }

// echoes sends data and reads it back. A datagram needs three fragments, and is repeated because it may be lost.
func (f natFlow) echoes() (err error) {
	sent, got := make([]byte, 3000), make([]byte, 3000)
	_, _ = rand.Read(sent)
	if f.isTCP() {
		_ = f.SetDeadline(time.Now().Add(recoveryTimeout))
		if _, err = f.Write(sent); err == nil {
			_, err = io.ReadFull(f, got)
		}
	}
	for try := 0; !f.isTCP() && try < 20 && !bytes.Equal(sent, got); try++ {
		_ = f.SetDeadline(time.Now().Add(500 * time.Millisecond))
		c := f.Conn.(*net.UDPConn)
		var from net.Addr
		if f.to == nil {
			_, _ = c.Write(sent)
		} else {
			_, _ = c.WriteTo(sent, f.to)
		}
		if _, from, err = c.ReadFrom(got); err == nil && f.to != nil && from.String() != f.to.String() {
			return fmt.Errorf("the answer came from %s, not from %s", from, f.to)
		}
	}
	if err == nil && !bytes.Equal(sent, got) {
		err = errors.New("the data differs")
	}
	return err
}

// natLab has the container "echo" in an overlay with NAT for IPv4 and IPv6, with port 7 published as 7007.
type natLab struct {
	*kit
	flows  []natFlow
	opened int
}

func newNATLab(t *testing.T) *natLab {
	k := &natLab{kit: ownLab(t, "flows", 3)}
	k.vz("network", "create", "inner", "--overlay", "--nat", "--pool", "10.30.0.0/24")
	k.vz("network", "add-pool", "inner", "fd30::/64")
	k.run("echo", "busybox", "--host", "host1", "--network", "inner", "--publish", "7007:7", "--publish", "7007:7/udp",
		"--firewall", "allow tcp/7", "--firewall", "allow udp/7", "--firewall", "deny else")
	k.vz("cp", testProgram(t, "echo"), "echo:/echo")
	k.startEcho()
	if out, _ := k.on("host2", "echo | timeout 20 busybox nc ::1 7007"); !strings.HasPrefix(out, "[fd76:") {
		t.Errorf("a host without an IPv6 address does not reach the port at ::1: %q", out)
	}
	for _, m := range append(k.lab.Hosts(), lab.Outside) {
		script := "nic=$(ls /sys/class/net | grep -x vzbr0 || echo eth0); " +
			"sysctl -qw net.ipv6.conf.$nic.disable_ipv6=0; ip address add " + k.at6(m) + "/64 dev $nic nodad"
		if out, code := k.on(m, script); code != 0 {
			t.Fatal(out)
		}
	}
	for _, host := range k.lab.Hosts() {
		k.waitFor(host+" knows the IPv6 address of every host", recoveryTimeout, func() error {
			if out, _ := k.on(host,
				"nft list map bridge vzcluster-steering hosts6"); strings.Count(out, "fd77::") != len(k.lab.Hosts()) {
				return errors.New(out)
			}
			return nil
		})
	}
	return k
}

func (k *natLab) startEcho() {
	k.inside("echo", "/echo >/echo.log 2>&1 </dev/null & until netstat -ltn | grep -q ':7 '; do sleep 0.1; done")
}

func (k *natLab) at6(machine string) string {
	return "fd77::" + strings.TrimPrefix(k.lab.Address(machine), "10.77.0.")
}

// outside calls open in the network namespace of the machine outside.
func outside[T io.Closer](k *natLab, open func() (T, error)) (c T) {
	k.t.Helper()
	pid, err := k.lab.InitPID(lab.Outside)
	if err == nil {
		err = network.InNamespace(pid, func() (err error) { c, err = open(); return err })
	}
	if err != nil {
		k.t.Fatal(err)
	}
	k.t.Cleanup(func() { c.Close() })
	return c
}

// dial opens a flow to the published port of a host. For TCP it sends a first line and returns the answer.
func (k *natLab) dial(proto, address, line string) (c net.Conn, seenAs string) {
	k.t.Helper()
	c = outside(k, func() (net.Conn, error) {
		return (&net.Dialer{Timeout: recoveryTimeout, KeepAlive: -1}).Dial(proto, net.JoinHostPort(address, "7007"))
	})
	if proto == "tcp" {
		_ = c.SetDeadline(time.Now().Add(recoveryTimeout))
		fmt.Fprintln(c, line)
		answer, err := bufio.NewReader(c).ReadString('\n')
		if err != nil {
			k.t.Fatalf("%s: %v", line, err)
		}
		seenAs, _, _ = net.SplitHostPort(strings.TrimSpace(answer))
	}
	return c, seenAs
}

// open adds flows of every kind: through each host, and from the container, for both protocols and IP versions.
func (k *natLab) open(hosts ...string) {
	k.t.Helper()
	here := k.show("echo").Host
	for _, address := range []func(string) string{k.lab.Address, k.at6} {
		for _, proto := range []string{"tcp", "udp"} {
			name := func(kind string) string {
				k.opened++
				return fmt.Sprintf("%s-%s-on-%s-%d", proto, kind, here, k.opened)
			}
			for _, host := range hosts {
				f, seenAs, want := natFlow{name: name("to-" + address(host)), via: host}, "", address(lab.Outside)
				f.Conn, seenAs = k.dial(proto, address(host), f.name)
				if proto == "tcp" && seenAs != want {
					k.t.Errorf("%s: the container sees %s, want %s", f.name, seenAs, want)
				}
				k.flows = append(k.flows, f)
			}
			k.flows = append(k.flows,
				k.callBack(natFlow{name: name("out"), via: here}, proto, address(lab.Outside), k.lab.Address(here)))
		}
	}
	k.checkFlows("after they were opened")
}

// callBack makes the container open a flow to an address of the machine outside.
func (k *natLab) callBack(f natFlow, proto, address, through string) natFlow {
	k.t.Helper()
	ask := func(at net.Addr) {
		c, _ := k.dial("tcp", through, fmt.Sprintf("%s dial %s %s", f.name, proto, at))
		c.Close()
	}
	var err error
	if hello, limit := make([]byte, len("hello\n")), time.Now().Add(recoveryTimeout); proto == "udp" {
		c := outside(k, func() (*net.UDPConn, error) {
			return net.ListenUDP(proto, &net.UDPAddr{IP: net.ParseIP(address)})
		})
		ask(c.LocalAddr())
		f.Conn, _ = c, c.SetDeadline(limit)
		_, f.to, err = c.ReadFrom(hello)
	} else {
		l := outside(k, func() (net.Listener, error) {
			return (&net.ListenConfig{KeepAlive: -1}).Listen(k.t.Context(), proto, net.JoinHostPort(address, "0"))
		})
		ask(l.Addr())
		_ = l.(*net.TCPListener).SetDeadline(limit)
		if f.Conn, err = l.Accept(); err == nil {
			k.t.Cleanup(func() { f.Close() })
			_, err = io.ReadFull(f, hello)
		}
	}
	if err != nil {
		k.t.Fatalf("%s: %v", f.name, err)
	}
	return f
}

func (k *natLab) checkFlows(when string) {
	k.t.Helper()
	for _, f := range k.flows {
		if err := f.echoes(); err != nil {
			k.t.Fatalf("%s does not work %s: %v", f.name, when, err)
		}
	}
}

// checkServerSpeaksFirst makes the container write to all of its TCP connections.
func (k *natLab) checkServerSpeaksFirst(when string) {
	k.t.Helper()
	k.inside("echo", "kill -USR1 $(pidof echo)")
	for _, f := range k.flows {
		if !f.isTCP() {
			continue
		}
		_ = f.SetDeadline(time.Now().Add(recoveryTimeout))
		if _, err := f.Read(make([]byte, 1)); err != nil {
			k.t.Fatalf("%s gets nothing from the container %s: %v", f.name, when, err)
		}
	}
}

// keepConnecting opens short connections through all hosts until stop is called. Each must show the client's address.
func (k *natLab) keepConnecting() (stop func()) {
	pid, err := k.lab.InitPID(lab.Outside)
	if err != nil {
		k.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(k.t.Context())
	var clients sync.WaitGroup
	for _, host := range k.lab.Hosts() {
		clients.Go(func() {
			for wait.Sleep(ctx, 20*time.Millisecond) == nil {
				if err := network.InNamespace(pid, func() error { return k.connectOnce(host) }); err != nil {
					k.t.Errorf("a connection through %s: %v", host, err)
				}
			}
		})
	}
	k.t.Cleanup(clients.Wait)
	return func() {
		cancel()
		clients.Wait()
	}
}

func (k *natLab) connectOnce(host string) error {
	c, err := net.DialTimeout("tcp", k.lab.Address(host)+":7007", recoveryTimeout)
	if err != nil {
		return err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(recoveryTimeout))
	fmt.Fprintln(c)
	seen, err := bufio.NewReader(c).ReadString('\n')
	if err == nil && !strings.HasPrefix(seen, k.lab.Address(lab.Outside)+":") {
		err = fmt.Errorf("the container sees %s", seen)
	}
	return err
}

// take removes the flows of a host from the list, and returns those that use TCP and the others.
func (k *natLab) take(via string) (tcp, udp []natFlow) {
	k.flows = slices.DeleteFunc(k.flows, func(f natFlow) bool {
		if f.via == via && f.isTCP() {
			tcp = append(tcp, f)
		} else if f.via == via {
			udp = append(udp, f)
		}
		return f.via == via
	})
	return tcp, udp
}

// wantResetOutside checks that the outside ends learn of the end without sending anything.
func (k *natLab) wantResetOutside(all []natFlow) {
	k.t.Helper()
	for _, f := range all {
		_ = f.SetDeadline(time.Now().Add(recoveryTimeout))
		if _, err := f.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
			k.t.Fatalf("the outside end of %s got %v, want a reset", f.name, err)
		}
	}
}

func (k *natLab) wantResetInside(all []natFlow) {
	k.t.Helper()
	k.waitFor("the container's ends are reset", 2*recoveryTimeout, func() error {
		lines := strings.Split(k.inside("echo", "cat /echo.log"), "\n")
		for _, f := range all {
			if !slices.ContainsFunc(lines, func(l string) bool {
				return strings.HasPrefix(l, f.name+" ") && strings.HasSuffix(l, "reset by peer")
			}) {
				return fmt.Errorf("%s is not among %q", f.name, lines)
			}
		}
		return nil
	})
}

func (k *natLab) restartAgent(host string) {
	k.t.Helper()
	k.on(host, `sed -Ei 's/drain_seconds:.*/drain_seconds: 2/' /etc/vzcluster/agent.yaml`)
	if err := errors.Join(k.lab.Kill(k.t.Context(), host, true), k.lab.Start(k.t.Context(), host),
		k.lab.WaitReady(k.t.Context(), host)); err != nil {
		k.t.Fatal(err)
	}
}

// TestFlowsThroughNAT opens flows of every kind on every host that a container visits. They must survive migrations, a
// restart of the agent and a suspend. Both ends must learn when they cannot be kept.
func TestFlowsThroughNAT(t *testing.T) {
	k := newNATLab(t)
	for _, from := range k.lab.Hosts() {
		for _, to := range append(k.lab.Hosts(), "") {
			at := "127.0.0.1"
			if to != "" {
				at = k.lab.Address(to)
			}
			if out, _ := k.on(from, "echo | timeout 20 busybox nc "+at+" 7007"); !strings.HasPrefix(out, "10.77.0.") {
				t.Errorf("%s does not reach the port at %s: %q", from, at, out)
			}
		}
	}
	for _, to := range []string{"host2", "host3", "host1", "host2"} {
		k.open(k.lab.Hosts()...)
		stop := k.keepConnecting()
		k.migrate("echo", to, "--mode", "live")
		stop()
		k.checkServerSpeaksFirst("after the migration to " + to)
		k.checkFlows("after the migration to " + to)
		if to == "host3" {
			k.restartAgent("host3")
			k.restartAgent("host1")
		}
	}
	k.vz("suspend", "echo")
	k.vz("resume", "echo")
	k.checkServerSpeaksFirst("after a suspend")
	k.checkFlows("after a suspend")
	k.on("host2", fmt.Sprintf("nft flush map bridge vzcluster-steering vz%d-clients4", k.show("echo").ID))
	k.checkServerSpeaksFirst("after its host has lost the clients")

	tcp, udp := k.take("host1")
	r := k.try("drain", "host1", "--yes")
	if count := fmt.Sprint(len(tcp), " connections through NAT on host1"); r.code != 0 ||
		!strings.Contains(r.String(), count+" did not close") {
		t.Errorf("want %q in %s", count, r)
	}
	k.wantResetOutside(tcp)
	k.wantResetInside(tcp)
	for _, f := range udp {
		if f.to == nil { // a datagram opens a new flow
			k.flows = append(k.flows, f)
		}
	}
	k.checkFlows("after the drain of host1")
	k.take("host1")
	const anchors = "nft list map bridge vzcluster-steering anchors"
	out, code := k.on("host2", anchors+"4 && "+anchors+"6")
	if code != 0 || strings.Contains(out, k.gatewayMAC("host1")) {
		t.Errorf("want no anchor of host1: %s", out)
	}

	if tcp, _ = k.take("host3"); testenv.Long() {
		if err := k.lab.PowerOff(t.Context(), "host3"); err != nil {
			t.Fatal(err)
		}
		k.wantResetInside(tcp)
	} else {
		if r := k.at("host3", nil, "shutdown"); r.code != 0 || !strings.Contains(r.String(), "through NAT") {
			t.Error(r)
		}
		k.wantResetOutside(tcp)
		k.wantResetInside(tcp)
	}
	k.checkFlows("without host3")

	// The container's own resets cannot leave it, as if its host had lost power.
	k.open("host1", "host2")
	k.inside("echo", "ip link set eth0 down")
	k.vz("restart", "echo")
	tcp, _ = k.take("host1")
	k.wantResetOutside(tcp)
	tcp, _ = k.take("host2")
	k.wantResetOutside(tcp)
}

func (k *natLab) gatewayMAC(host string) string {
	mac, _ := k.on(host, "cat /sys/class/net/vzx*/address")
	return mac
}
