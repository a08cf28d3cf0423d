package vm

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/cluster"
)

// secret is in everything that the containers of the test send to each other.
const secret = "INCR counter"

// wiretap inspects the IPv4 packets between the two hosts.
type wiretap struct {
	mu        sync.Mutex
	encrypted int
	leak      string // the first packet that is not as it should be
}

func (k *kit) wiretap() *wiretap {
	k.t.Helper()
	var socket *os.File
	if err := k.lab.OnLAN(func() error {
		all := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL))
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, int(all))
		if err == nil {
			socket = os.NewFile(uintptr(fd), "wiretap")
		}
		return err
	}); err != nil {
		k.t.Fatal(err)
	}
	w, done := &wiretap{}, make(chan struct{})
	go func() {
		defer close(done)
		for p := make([]byte, 1<<16); ; {
			n, err := socket.Read(p)
			if err != nil {
				return
			}
			w.inspect(p[:n])
		}
	}()
	k.t.Cleanup(func() { socket.Close(); <-done })
	return w
}

func (w *wiretap) inspect(p []byte) {
	if len(p) < 28 || p[0] != 0x45 {
		return
	}
	from, to := netip.AddrFrom4([4]byte(p[12:])), netip.AddrFrom4([4]byte(p[16:]))
	if gateway := netip.MustParseAddr(vm.Gateway); from == gateway || to == gateway { // a client, or the outside
		return
	}
	pool := netip.MustParsePrefix("10.77.0.0/16") // as init proposes
	udp, port := p[9] == unix.IPPROTO_UDP, binary.BigEndian.Uint16(p[22:])
	w.mu.Lock()
	defer w.mu.Unlock()
	var wrong string
	switch {
	case udp && port == cluster.OverlayPort:
		wrong = "VXLAN"
	case pool.Contains(from) || pool.Contains(to):
		wrong = "a container's packet"
	case bytes.Contains(p, []byte(secret)):
		wrong = "clear text"
	case binary.BigEndian.Uint16(p[6:])&0x3fff != 0:
		wrong = "a fragment"
	case udp && port == cluster.WireGuardPort:
		w.encrypted++
	}
	if wrong != "" && w.leak == "" {
		w.leak = fmt.Sprintf("%s from %s to %s: %q", wrong, from, to, p[:min(len(p), 120)])
	}
}

// check ends a part of the test, in which the hosts must have exchanged the traffic of containers, all of it encrypted.
func (w *wiretap) check(t *testing.T, part string) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	t.Logf("%s: %d WireGuard packets", part, w.encrypted)
	if w.leak != "" || w.encrypted == 0 {
		t.Errorf("%s: %d WireGuard packets, and %s", part, w.encrypted, w.leak)
	}
	w.encrypted, w.leak = 0, ""
}

func TestEncryptedOverlay(t *testing.T) {
	runAlone(t)
	const floating = "10.78.0.200"
	k := ownLab(t, vm.Options{Hosts: 2, Binary: shared.vzcluster, Memory: 768 << 20, Encrypt: true})
	k.waitForCluster()
	tap, host1, host2 := k.wiretap(), k.lab.Machines()[0], k.lab.Machines()[1]
	k.run("caller", "busybox", "--host", "host2")
	web := vzJSON[api.Container](k, "run", "web", "--template", "busybox", "--ram", "128M", "--cpus", "0", "--host",
		"host1", "--publish", "9000", "--timeout", "4m") // it is removed with its host
	k.installProgram("web", shared.traffic, "serve :9000 /var/log/kept")
	ping := func(when string) {
		t.Helper()
		k.waitFor("a packet of the full size passes "+when, func() error {
			_, err := k.try(nil, "exec", "caller", "--", "ping", "-c", "1", "-W", "5", "-s", "1342", address(web))
			return err
		})
	}
	ping("at first")
	if mtu := k.inside("caller", "cat /sys/class/net/eth0/mtu"); mtu != "1370" {
		t.Errorf("the MTU is %s", mtu)
	}
	for _, to := range []string{address(web), host1.Address, host2.Address} {
		k.waitFor("a request to "+to, func() error {
			_, err := k.try(nil, "exec", "caller", "--", "sh", "-c",
				fmt.Sprintf("(printf '%s\\r\\n'; sleep 2) | nc -w 3 %s 9000 | grep :", secret, to))
			return err
		})
	}
	tap.check(t, "between containers")
	private := k.on("host2", "cat /var/lib/vzcluster/identity/wireguard.key")
	k.on("host1", "! grep -rqF '"+private+"' /var/lib/vzcluster/raft")

	client := k.count(host2.Address + ":9000")
	tap.check(t, "through a published port")
	k.on("host2", "systemctl kill --signal=KILL --kill-whom=main vzcluster; systemctl stop vzcluster")
	client.waitForProgress()
	k.on("host2", "systemctl start vzcluster")
	k.waitForCluster()
	client.waitForProgress()
	tap.check(t, "across the restart of an agent")

	outgoing := k.connectOut("web")
	k.migrate("web")
	client.waitForProgress()
	outgoing()
	tap.check(t, "through NAT after a migration")
	k.migrate("caller")
	client.finish()

	k.vz("network", "set", "default", "--floating", floating)
	k.waitFor("the floating address answers", func() error { return k.requestOnce(floating + ":9000") })
	holder := vzJSON[api.Network](k, "network", "show", "default").Floating.Host
	k.inside("caller", "ping -c 1 -W 20 "+vm.Gateway) // one of the two containers is not on the holder
	tap.check(t, "through the floating address on "+holder)

	// Without rules, nothing steers the container's answers to host1, and its host loses what it has learned.
	client = k.count(host1.Address + ":9000")
	k.on("host2", "systemctl kill --signal=STOP --kill-whom=main vzcluster; nft flush ruleset; sleep 3; "+
		"systemctl kill --signal=CONT --kill-whom=main vzcluster")
	client.waitForProgress()
	client.finish()
	tap.check(t, "across a flush of the rules")

	if err := host2.Reboot(t.Context(), k.lab); err != nil {
		t.Fatal(err)
	}
	k.waitForCluster()
	k.waitForContainer("web", func(c api.Container) bool { return c.State == cluster.Running })
	ping("after a reboot")
	tap.check(t, "after a reboot")
	if out := k.on("host2", "vzcluster doctor | grep wireguard"); !strings.HasPrefix(out, "ok") {
		t.Errorf("doctor says: %s", out)
	}

	// host2 keeps its tunnel, because its agent does not learn of the removal.
	k.vz("network", "set", "default", "--floating", "none")
	k.on("host2", "systemctl stop vzcluster")
	inTunnel := "nsenter --net=/run/vzcluster/wireguard busybox ping -c 1 -W 10 " + host1.Address
	k.on("host2", inTunnel)
	k.waitFor("host2 is removed", func() error {
		_, err := k.try(nil, "host", "leave", "host2", "--force", "--yes")
		return err
	})
	k.waitFor("host1 refuses host2", func() error {
		_, err := host2.Run(t.Context(), "! "+inTunnel, nil)
		return err
	})
}

// connectOut opens a connection from a container to the gateway. The returned function waits for new data on it.
func (k *kit) connectOut(name string) (waitForData func()) {
	k.t.Helper()
	var ln net.Listener
	listen := func() (err error) { ln, err = net.Listen("tcp", vm.Gateway+":9100"); return err }
	if err := k.lab.OnLAN(listen); err != nil {
		k.t.Fatal(err)
	}
	defer ln.Close()
	k.inside(name, fmt.Sprintf(`setsid sh -c 'while date +"%s %%s"; do sleep 1; done | nc %s 9100' `+
		"</dev/null >/dev/null 2>&1 &", secret, vm.Gateway))
	_ = ln.(*net.TCPListener).SetDeadline(time.Now().Add(timeout))
	conn, err := ln.Accept()
	if err != nil {
		k.t.Fatal(err)
	}
	k.t.Cleanup(func() { conn.Close() })
	return func() {
		k.t.Helper()
		for range 3 { // the first read returns what has arrived before
			_ = conn.SetDeadline(time.Now().Add(timeout))
			if _, err := conn.Read(make([]byte, 1<<16)); err != nil {
				k.t.Fatalf("the outgoing connection of %s has ended: %v", name, err)
			}
		}
		conn.Close()
	}
}
