package network

import (
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

const (
	never = 50 * time.Millisecond // how long a test waits for a frame that must not arrive
	soon  = 10 * time.Second
)

// lease lets the lease of a container expire after d, and returns the expiry.
func lease(t *testing.T, n *Network, id int, d time.Duration) time.Duration {
	t.Helper()
	expiry := kernel.BootTime() + d
	if err := n.Leases().Lease(map[int]time.Duration{id: expiry}); err != nil {
		t.Fatal(err)
	}
	return expiry
}

// restarted returns the network as the next agent sees it.
func restarted(t *testing.T, n *Network) *Network {
	t.Helper()
	next, err := New(n.conf)
	if err == nil {
		err = next.Setup(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	return next
}

// connected fails unless datagrams pass in both directions, or in neither.
func connected(t *testing.T, want bool, a, b testContainer, when string) {
	t.Helper()
	within := map[bool]time.Duration{true: soon, false: never}[want]
	if out, in := a.reaches(t, b, within), b.reaches(t, a, within); out != want || in != want {
		t.Fatalf("%s: frames get out: %v, frames get in: %v, want %v", when, out, in, want)
	}
}

func TestFenceOnEveryKindOfNetwork(t *testing.T) {
	testenv.NeedRoot(t)
	host := testContainer{os.Getpid(), runtime.NIC{Addresses: []netip.Prefix{netip.MustParsePrefix("10.77.0.1/16")}}}
	for name, pair := range map[string]func(*testing.T) (leased, peer testContainer){
		"bridge": func(t *testing.T) (_, _ testContainer) { return newContainer(t, 1), newContainer(t, 2) },
		"host":   func(t *testing.T) (_, _ testContainer) { return newContainer(t, 1), host },
		"routed": func(t *testing.T) (_, _ testContainer) { return newRouted(t, 1), newRouted(t, 2) },
		"IPv6":   func(t *testing.T) (_, _ testContainer) { return newRouted(t, 1).addr6(), newRouted(t, 2).addr6() },
		"overlay": func(t *testing.T) (a, b testContainer) {
			a, b = newContainer(t, 1), newContainer(t, 2)
			a.nic.Segment.VNI, b.nic.Segment.VNI = 4022, 4022
			return a, b
		},
		"rate limit": func(t *testing.T) (a, _ testContainer) {
			a = newContainer(t, 1)
			a.nic.Rates = runtime.Rates{In: 1 << 20, Out: 1 << 20}
			return a, newContainer(t, 2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t, Config{Address: "10.77.0.1/16"})
			t.Cleanup(func() {
				dropRouter(t)
				for _, name := range []string{"vzo4022", "vzx4022"} {
					if l, _ := find(name); l != nil {
						_ = netlink.LinkDel(l)
					}
				}
			})
			a, b := pair(t)
			plug(t, n, 101, a, false)
			if b.pid != host.pid {
				plug(t, n, 102, b, false)
			}
			lease(t, n, 101, time.Hour)
			connected(t, true, a, b, "with a lease")
			lease(t, n, 101, 0)
			connected(t, false, a, b, "after the expiry")
			lease(t, n, 101, time.Hour)
			connected(t, true, a, b, "after a renewal")
			lease(t, n, 101, 0)
			if err := errors.Join(n.Leases().Release(101), n.Leases().Release(101)); err != nil {
				t.Fatal(err)
			}
			lease(t, n, 103, 0) // reuses the slot
			connected(t, true, a, b, "without a lease")
		})
	}
}

func TestFenceStaysClosed(t *testing.T) {
	n := newNetwork(t, Config{Address: "10.77.0.1/16"})
	a, b := newContainer(t, 1), newContainer(t, 2)
	want := map[int]time.Duration{101: lease(t, n, 101, 0), 103: lease(t, n, 103, time.Hour)}
	n = restarted(t, n)
	if got, err := n.Leases().Leases(); err != nil || !maps.Equal(got, want) {
		t.Fatalf("the next agent reads the leases %v, %v; want %v", got, err, want)
	}
	plug(t, n, 102, b, false)
	plug(t, n, 101, a, false)
	heard := b.capture(t)
	silent := func(when string) {
		t.Helper()
		connected(t, false, a, b, when)
		if got := heard(a.nic); got > 0 {
			t.Fatalf("%s: the neighbour got %d frames with the container's addresses", when, got)
		}
	}
	silent("when the lease is older than the NIC")

	c, err := nftables.New()
	if err != nil {
		t.Fatal(err)
	}
	c.FlushRuleset()
	if err := c.Flush(); err != nil {
		t.Fatal(err)
	}
	silent("after flush ruleset")

	n = restarted(t, n)
	second := newContainer(t, 3)
	second.pid, second.nic.Index, second.nic.Name, second.nic.Gateways = a.pid, 1, "eth1", nil
	if err := errors.Join(n.Change(102, b.pid, []runtime.NIC{b.nic}),
		n.Change(101, a.pid, []runtime.NIC{second.nic})); err != nil {
		t.Fatal(err)
	}
	a = second
	silent("with a new NIC")

	inside := a.capture(t)
	mac, _ := net.ParseMAC(b.nic.MAC)
	to, _ := net.ParseMAC(a.nic.MAC)
	held := [][]byte{append(make([]byte, vnetHeader),
		neighbourQuery(mac, to, b.nic.Addresses[0].Addr(), a.nic.Addresses[0].Addr())...)}
	_ = n.Replay(101, []runtime.NIC{a.nic}, held) // it reports the loss
	if got := inside(b.nic); got > 0 {
		t.Fatalf("%d replayed frames passed the fence", got)
	}

	lease(t, n, 101, time.Hour)
	if err := errors.Join(n.Leases().Announce(101, []runtime.NIC{a.nic}),
		n.Replay(101, []runtime.NIC{a.nic}, held)); err != nil {
		t.Fatal(err)
	}
	if out, in := heard(a.nic), inside(b.nic); out < 2 || in == 0 {
		t.Fatalf("with a lease, %d announcements and %d replayed frames arrived", out, in)
	}
}

// capture returns a function that counts the frames that have reached m since the last call and that come from the MAC
// of a NIC or claim one of its addresses.
func (m testContainer) capture(t *testing.T) func(of runtime.NIC) int {
	t.Helper()
	var s int
	if err := InNamespace(m.pid, func() (err error) {
		s, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW, int(htons(unix.ETH_P_ALL)))
		return err
	}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closeAsync(s) })
	wait := unix.NsecToTimeval(int64(never))
	if err := unix.SetsockoptTimeval(s, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &wait); err != nil {
		t.Fatal(err)
	}
	return func(of runtime.NIC) (count int) {
		for f := make([]byte, 2000); ; {
			if _, _, err := unix.Recvfrom(s, f, 0); errors.Is(err, unix.EINTR) {
				continue
			} else if err != nil {
				return count
			}
			var claimed netip.Addr
			if isARP(f) {
				claimed = netip.AddrFrom4([4]byte(f[28:]))
			} else if f[20] == unix.IPPROTO_ICMPV6 && f[54] == 136 /* neighbour advertisement */ {
				claimed = netip.AddrFrom16([16]byte(f[62:]))
			}
			for _, a := range of.Addresses {
				if a.Addr() == claimed || net.HardwareAddr(f[6:12]).String() == of.MAC {
					count++
				}
			}
		}
	}
}

// A host that answered for a fenced address would take the traffic away from the standby.
func TestFenceSilencesTheHostsProxy(t *testing.T) {
	n := newNetwork(t, Config{Address: "10.77.0.1/16"})
	t.Cleanup(func() { dropRouter(t) })
	lan, a, other := newContainer(t, 1), newRouted(t, 2), newRouted(t, 3)
	lan.nic.Addresses = append(lan.nic.Addresses, netip.MustParsePrefix("fd77::1/64"))
	plug(t, n, 101, lan, false)
	plug(t, n, 102, a, false)
	plug(t, n, 103, other, false)
	lan.seesRouted(t)
	n = restarted(t, n) // it has not seen the NICs
	lease(t, n, 102, 0)
	heard := lan.capture(t)
	if lan.reaches(t, a, never) || lan.reaches(t, a.addr6(), never) {
		t.Fatal("the LAN reaches a fenced container")
	}
	if !lan.reaches(t, other, soon) || !lan.reaches(t, other.addr6(), soon) {
		t.Fatal("the LAN does not reach a container without a lease")
	}
	if err := n.Leases().Announce(102, []runtime.NIC{a.nic}); err != nil {
		t.Fatal(err)
	}
	if got := heard(a.nic); got > 0 {
		t.Fatalf("the host sent %d frames for fenced addresses", got)
	}
	lease(t, n, 102, time.Hour)
	if !lan.reaches(t, a, soon) || !lan.reaches(t, a.addr6(), soon) {
		t.Fatal("the LAN does not reach the container after a renewal")
	}

	lease(t, n, 102, 0)
	heir := newRouted(t, 2)
	plug(t, n, 104, heir, false)
	if heard(heir.nic); n.Leases().Announce(104, []runtime.NIC{heir.nic}) != nil || heard(heir.nic) == 0 {
		t.Fatal("the addresses stay fenced for their next user")
	}
}

// The leases stay valid, so the filters drop nothing.
func TestNothingConnectsADisconnectedContainer(t *testing.T) {
	h := newFullHost(t)
	each := func(do func(id int) error) { succeed(t, do(101), do(102), do(104)) }
	want := func(open bool, when string) {
		t.Helper()
		wantNoRepairs(t, h.Network, when)
		connected(t, open, h.lan, h.gateway, when)
		answers := strings.Contains(shell(t, "ip neigh show proxy"), h.routed.addr())
		standsIn := strings.Contains(shell(t, "bridge link show dev vzs104"), "forwarding")
		if answers != open || standsIn != open {
			t.Fatalf("%s: the host answers for a routed address: %v, a stand-in forwards: %v", when, answers, standsIn)
		}
	}
	each(func(id int) error { lease(t, h.Network, id, time.Hour); return nil })
	each(h.Leases().Disconnect)
	want(false, "after Disconnect")
	succeed(t, h.Close(101), h.Open(101, []runtime.NIC{h.lan.nic}), h.Open(102, []runtime.NIC{h.routed.nic}))
	want(false, "after Open")
	shell(t, "ip link del vzbr0; ip link set vz101 mode default state up")
	repairOnce(t, h.Network)
	want(false, "after a repair")
	each(h.Leases().Reconnect)
	want(true, "after Reconnect")
	each(h.Leases().Disconnect)
	each(h.Leases().Release)
	want(true, "after Release")
}

func TestLoopFindsADetachedTCXProgram(t *testing.T) {
	testenv.NeedLong(t)
	n := newNetwork(t, Config{})
	plug(t, n, 101, newContainer(t, 1), false)
	lease(t, n, 101, time.Hour)
	succeed(t, poll(t.Context(), "no tcx program", func() bool { return n.fence.WithTCX()["vz101"] != 0 }))
	index := n.fence.WithTCX()["vz101"]
	all, err := link.QueryPrograms(link.QueryOptions{Target: index, Attach: ebpf.AttachTCXIngress})
	if err != nil {
		t.Skip("tcx needs Linux 6.6")
	}
	program, err := ebpf.NewProgramFromID(all.Programs[0].ID)
	succeed(t, err)
	defer program.Close()
	reconcile(t, n, func(r runtime.NetworkReport) bool {
		succeed(t, link.RawDetachProgram(link.RawDetachProgramOptions{
			Target: index, Program: program, Attach: ebpf.AttachTCXIngress,
		}))
		return len(r.Faults) > 0 // only if it has found each repetition
	})
}

// pipe connects a to b.
func pipe(t *testing.T, network string, a, b testContainer) (from net.Conn, to net.Conn) {
	t.Helper()
	var l net.Listener
	address := b.addr() + ":7"
	err := InNamespace(b.pid, func() (err error) {
		if network == "tcp" {
			l, err = net.Listen(network, address)
		} else {
			to, err = net.ListenUDP(network, net.UDPAddrFromAddrPort(netip.MustParseAddrPort(address)))
		}
		return err
	})
	if err == nil {
		err = InNamespace(a.pid, func() (err error) { from, err = net.Dial(network, address); return err })
	}
	if err == nil && l != nil {
		defer l.Close()
		to, err = l.Accept()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { from.Close(); to.Close() })
	return from, to
}

// Every datagram carries the time before it was sent, so the result does not depend on the machine's load.
func TestLeaseExpiresByItselfAndRenewalsDropNothing(t *testing.T) {
	testenv.NeedOpenFiles(t, 2048) // each lease has a BPF program
	n := newNetwork(t, Config{})
	a, b := newContainer(t, 1), newContainer(t, 2)
	plug(t, n, 101, a, false)
	plug(t, n, 102, b, false)
	from, to := pipe(t, "udp", a, b)
	arrives := func(within time.Duration) (sent time.Duration, ok bool) {
		sent = kernel.BootTime()
		stamp := binary.BigEndian.AppendUint64(nil, uint64(sent))
		_, _ = from.Write(stamp)
		_ = to.SetReadDeadline(time.Now().Add(within))
		_, err := to.Read(stamp)
		return time.Duration(binary.BigEndian.Uint64(stamp)), err == nil
	}
	many := map[int]time.Duration{}
	for id := 103; id < 1103; id++ {
		many[id] = 0
	}
	stop, renewed := make(chan struct{}), make(chan error)
	lease(t, n, 101, time.Hour)
	go func() {
		for {
			many[101] = kernel.BootTime() + time.Hour
			err := n.Leases().Lease(many)
			select {
			case <-stop:
				renewed <- err
				return
			default:
			}
		}
	}()
	for i := range 20_000 {
		if _, ok := arrives(soon); !ok {
			t.Errorf("datagram %d was dropped during the renewals", i)
			break
		}
	}
	close(stop)
	if err := <-renewed; err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	if err := n.Leases().Lease(many); err != nil {
		t.Fatal(err)
	}
	t.Logf("renewed %d leases in %v", len(many), time.Since(began))

	expiry := lease(t, n, 101, 100*time.Millisecond)
	for kernel.BootTime() < expiry+2*never {
		if sent, ok := arrives(never); ok && sent >= expiry {
			t.Fatalf("a datagram got out %v after the expiry", sent-expiry)
		} else if !ok && kernel.BootTime() < expiry {
			t.Fatal("a datagram was dropped before the expiry")
		}
	}
}

func TestConnectionsSurviveTheFence(t *testing.T) {
	n := newNetwork(t, Config{})
	a, b := newContainer(t, 1), newContainer(t, 2)
	plug(t, n, 101, a, false)
	plug(t, n, 102, b, false)
	inside, outside := pipe(t, "tcp", a, b)
	lease(t, n, 101, 0)
	for _, within := range []time.Duration{never, soon} {
		for _, c := range []net.Conn{inside, outside} {
			if _, err := c.Write([]byte("x")); err != nil {
				t.Fatal(err)
			}
		}
		for _, c := range []net.Conn{inside, outside} {
			_ = c.SetReadDeadline(time.Now().Add(within))
			if got, err := io.ReadFull(c, make([]byte, 2)); within == soon && err != nil || within == never && got > 0 {
				t.Fatalf("read %d bytes within %v: %v", got, within, err)
			}
		}
		lease(t, n, 101, time.Hour)
	}
}

func isARP(b []byte) bool {
	frame, _ := packet.ParseFrame(b)
	return frame.Type == unix.ETH_P_ARP
}
