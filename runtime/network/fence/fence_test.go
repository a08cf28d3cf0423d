package fence

import (
	"errors"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	bpflink "github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
	"github.com/vzcluster/vzcluster/runtime/testenv"
	"github.com/vzcluster/vzcluster/runtime/testenv/mounttest"
)

func TestMain(m *testing.M) {
	os.Exit(mounttest.RunWithNetwork(m.Run, func() error { return unix.Mount("sysfs", "/sys", "sysfs", 0, "") }))
}

const (
	makeBridge = "ip link add vzbr0 up type bridge; ip link set vz101 master vzbr0; ip link set uplink master vzbr0"
	makePort   = "ip link add vz101 up type veth peer guest; ip link set guest up"
	acceptAll  = "bpf da bytecode '1,6 0 0 0'"
)

// host has container 101 behind the interface "guest", and the LAN behind "lan".
type host struct {
	*testing.T
	fence *Fence
	want  Container
}

func (h *host) Proxied(int) ([]netip.Prefix, error)  { return h.want.Proxied, nil }
func (h *host) Ports(id int) ([]netlink.Link, error) { return find(naming.Port(id, 0)) }
func (h *host) Bridge() (netlink.Link, error)        { return netlink.LinkByName("vzbr0") }

func newHost(t *testing.T) *host {
	testenv.NeedRoot(t)
	h := &host{T: t, want: Container{
		ID: 101, Ports: []string{"vz101"}, RateIn: 1 << 20,
		Proxied: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/32")},
	}}
	h.run(makePort, "ip link add uplink up type veth peer lan; ip link set lan up", makeBridge)
	t.Cleanup(func() { h.run("ip link del vz101; ip link del uplink; ip link del vzbr0") })
	h.fence = New(h)
	h.lease(time.Hour)
	h.repair()
	h.wantFrames(true, "at first", "guest", "vzbr0")
	return h
}

func (h *host) must(err error) {
	h.Helper()
	if err != nil {
		h.Fatal(err)
	}
}

func (h *host) run(lines ...string) string {
	h.Helper()
	out, err := exec.Command("sh", "-ec", strings.Join(lines, "\n")).CombinedOutput()
	if err != nil {
		h.Fatalf("%q: %v: %s", lines, err, out)
	}
	return string(out)
}

func (h *host) link(name string) netlink.Link {
	link, err := netlink.LinkByName(name)
	h.must(err)
	return link
}

func (h *host) lease(d time.Duration) {
	h.Helper()
	h.must(h.fence.Lease(map[int]time.Duration{101: kernel.BootTime() + d}))
}

// apply removes the differences, and returns them as text.
func (h *host) apply(compare func() ([]drift.Difference, error)) (text string) {
	h.Helper()
	all, err := compare()
	h.must(drift.Apply(all, err))
	for _, d := range all {
		text += d.Object + " " + d.Problem + "\n"
	}
	if left, err := compare(); len(left) > 0 || err != nil {
		h.Fatalf("after the repair of %q: %+v, %v", text, left, err)
	}
	return text
}

// repair also waits for the tcx programs.
func (h *host) repair() string {
	h.Helper()
	text := h.apply(func() ([]drift.Difference, error) { return h.fence.Compare([]Container{h.want}) })
	text += h.apply(func() ([]drift.Difference, error) {
		return CompareRates([]Container{h.want}, func() ([]netlink.Qdisc, error) { return netlink.QdiscList(nil) })
	})
	for busy := true; busy; time.Sleep(time.Millisecond) {
		h.must(h.fence.with(func(t *table) error { busy = t.completing; return nil }))
	}
	return text + h.apply(h.fence.CompareBridges)
}

// wantFrames checks whether ARP frames for the container's address get from the interfaces to the LAN.
func (h *host) wantFrames(want bool, when string, senders ...string) {
	h.Helper()
	mac := h.link("guest").Attrs().HardwareAddr
	a := h.want.Proxied[0].Addr()
	arp := packet.ARP{Operation: packet.ARPRequest, SenderMAC: mac, Sender: a, TargetMAC: mac, Target: a}
	frame := arp.Frame(mac, []byte{255, 255, 255, 255, 255, 255})
	on := func(name string) unix.Sockaddr {
		return &unix.SockaddrLinklayer{Ifindex: h.link(name).Attrs().Index, Protocol: 0x0608}
	}
	for _, sender := range senders {
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
		h.must(errors.Join(err, unix.Bind(fd, on("lan"))))
		arrived := false
		for tries := map[bool]int{true: 1000, false: 1}[want]; tries > 0 && !arrived; tries-- {
			_ = unix.Sendto(fd, frame, 0, on(sender)) // a filter may refuse it
			ready, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 10)
			arrived = ready > 0
		}
		go unix.Close(fd)
		if arrived != want {
			h.Fatalf("%s: a frame from %s arrives: %v", when, sender, arrived)
		}
	}
}

func (h *host) wantEnforced(when string) {
	h.Helper()
	h.lease(time.Hour)
	h.wantFrames(true, when, "guest", "vzbr0")
	h.lease(0)
	h.wantFrames(false, when, "guest", "vzbr0")
}

// removeTCX leaves only the tc filters, as Linux 6.1 has them. It reports whether the kernel has tcx.
func (h *host) removeTCX(name string) (hasTCX bool) {
	for _, d := range []direction{ingress, egress} {
		at := hook{fenceKind(), h.link(name), d}
		have, err := at.read()
		h.must(errors.Join(err, at.detachTCX(have.tcx)))
		hasTCX = have.hasTCX
	}
	return hasTCX
}

// bypass attaches a tcx program that runs first and accepts all frames.
func (h *host) bypass(name string, at ebpf.AttachType) error {
	p, err := kind{name: "other"}.load(asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.Return()})
	h.must(err)
	return bpflink.RawAttachProgram(bpflink.RawAttachProgramOptions{
		Target: h.link(name).Attrs().Index, Program: p.loaded, Attach: at, Anchor: bpflink.Head(),
	})
}

func TestChangesAreRepaired(t *testing.T) {
	const (
		reset   = "tc qdisc del dev vz101 clsact; "
		add     = "tc filter add dev vz101 ingress pref 1 "
		remove  = "tc filter del dev vz101 ingress; "
		missing = "tc filter vzcluster_fence on vz101 is missing"
		changed = "qdisc tbf on vz101 was changed"
	)
	h := newHost(t)
	for _, c := range [][2]string{
		{reset, missing},
		{reset + "tc qdisc add dev vz101 ingress", missing},
		{reset + "tc qdisc add dev vz101 ingress_block 7 clsact", missing},
		{"tc filter del dev vz101 egress", missing},
		{remove + add + "u32 match u32 0 0 classid 1:1", missing},
		{remove + add + "protocol ip " + acceptAll, missing},
		{"tc filter replace dev vz101 ingress pref 1 handle 0x767a " + acceptAll, missing},
		{add + acceptAll, overtaken},
		{"tc qdisc del dev vzbr0 clsact", "on vzbr0 is missing"},
		{"ip link del vzbr0; " + makeBridge, "fence of 192.0.2.1 on vzbr0 is missing"},
		{"ip link set vz101 mode dormant state dormant", "vz101 is dormant"},
		{"tc qdisc del dev vz101 root", "qdisc tbf on vz101 is missing"},
		{"tc qdisc change dev vz101 root tbf rate 1kbit burst 2k limit 2k", changed},
		{"tc qdisc del dev vz101 root; tc qdisc add dev vz101 root handle 1: pfifo limit 0", changed},
		{"tc qdisc add dev vz101 parent 1:1 pfifo limit 0", changed},
	} {
		h.run(c[0])
		if got := h.repair(); !strings.Contains(got, c[1]) {
			t.Errorf("%s: repaired %q, want %q", c[0], got, c[1])
		}
		h.removeTCX("vz101")
		h.wantEnforced(c[0])
	}
}

func TestTCXKeepsTheFenceWithoutAnAgent(t *testing.T) {
	h := newHost(t)
	if have, _ := (hook{fenceKind(), h.link("vz101"), ingress}).read(); !have.hasTCX {
		t.Skip("tcx needs Linux 6.6")
	}
	h.run("tc qdisc del dev vz101 clsact; tc qdisc del dev vzbr0 clsact; tc qdisc add dev vzbr0 ingress")
	h.wantEnforced("without tc filters")
	h.repair()
	h.run("tc qdisc show dev vzbr0 | grep ingress")

	h.must(h.bypass("vz101", ebpf.AttachTCXIngress))
	h.wantFrames(true, "after another tcx program", "guest")
	if got := h.repair(); got != "tcx program vzcluster_fence on vz101 "+overtaken+"\n" {
		t.Errorf("repaired %q", got)
	}
	h.wantEnforced("before another tcx program")
}

func TestNextAgentReportsOnlyChanges(t *testing.T) {
	h := newHost(t)
	h.fence = New(h)
	h.lease(time.Hour)
	if got := h.repair(); got != "" {
		t.Errorf("repaired %q", got)
	}
	h.run("ip link del vzbr0", makeBridge)
	h.fence = New(h)
	if all, err := h.fence.Leases(); len(all) != 1 {
		t.Fatalf("the leases were lost with the bridge: %v", err)
	}
	h.wantEnforced("on a new bridge")
	if got := h.repair(); !strings.Contains(got, "on vzbr0 is missing") {
		t.Errorf("repaired %q", got)
	}
}

func TestLostFenceKeepsAContainerDisconnected(t *testing.T) {
	h := newHost(t)
	h.removeTCX("vzbr0")
	for h.bypass("vzbr0", ebpf.AttachTCXEgress) == nil { // until there is no place for ours
	}
	h.run("tc qdisc del dev vzbr0 clsact; tc qdisc add dev vzbr0 ingress")
	err := drift.Apply(h.fence.Compare([]Container{h.want}))
	if lost := h.fence.Restore()[101]; err == nil || lost == nil || !strings.Contains(lost.Error(), "ingress qdisc") {
		t.Fatalf("the repair returned %v, and then %v", err, lost)
	}
	h.must(h.fence.Disconnect(101))
	h.wantFrames(false, "after Disconnect", "guest")
	h.run("ip link show guest | grep 'state UP'")

	h.fence = New(h)
	if h.fence.Reconnect(101) == nil {
		t.Fatal("the next agent reconnected it without a fence")
	}
	h.run("ip link del vzbr0", makeBridge, "ip link set guest down; ip link set guest up; ip link show vz101")
	h.wantFrames(false, "in a new bridge", "guest")
	h.run("ip link del vz101", makePort, "ip link set vz101 master vzbr0")
	h.repair()
	h.wantFrames(false, "with a new port", "guest")

	h.must(errors.Join(h.fence.Restore()[101], h.fence.Reconnect(101)))
	h.wantEnforced("after Reconnect")
	h.must(errors.Join(h.fence.Disconnect(101), h.fence.Release(101)))
	h.wantFrames(true, "after Release", "guest", "vzbr0")
}

func TestGateAndDropsAreRepaired(t *testing.T) {
	h := newHost(t)
	a := h.want.Proxied[0].Addr()
	place := Place{h.link("vzbr0").Attrs().Index, a}
	to := []netip.Addr{a}
	var gate *Gate
	repairAsNextAgent := func(want int) {
		t.Helper()
		gate = &Gate{Links: netlink.LinkList}
		got := h.apply(func() ([]drift.Difference, error) { return gate.Compare([]Place{place}) })
		got += h.apply(func() ([]drift.Difference, error) {
			return new(Drops).Compare(map[string][]netip.Addr{"vzbr0": to})
		})
		if strings.Count(got, "\n") != want {
			t.Errorf("repaired %q, want %d differences", got, want)
		}
		h.must(gate.Check(place))
		h.wantFrames(false, "without a lease", "vzbr0")
	}
	repairAsNextAgent(3)
	repairAsNextAgent(0)
	h.run("tc filter del dev vzbr0 ingress")
	repairAsNextAgent(2)
	to = append(to, a.Next())
	repairAsNextAgent(1)
	to = nil
	repairAsNextAgent(1)
	h.must(gateKind().detach(h.link("vzbr0")))
	if gate.Check(place) == nil {
		t.Error("a place without a filter counts as guarded")
	}
}
