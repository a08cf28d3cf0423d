package tcp

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/packet"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// CanRequeue reports whether this kernel can put a connection back into the queue of a listener. Before Linux 6.10, a
// listener ignores the sequence number that listeners.add chooses for it.
func CanRequeue() bool { return canRequeue() }

var canRequeue = sync.OnceValue(func() bool {
	var kept bool
	err := osthread.Run(func() (err error) {
		kept, err = probeRequeue()
		return err
	})
	return kept || err != nil // a checkpoint reports whatever has stopped the probe
})

// probeRequeue moves its thread to a new network namespace, and restores a half-open connection there.
func probeRequeue() (kept bool, err error) {
	kernel, err := taskinfo.Open()
	if err != nil {
		return false, err
	}
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return false, err
	}
	c := connection{Stage: halfOpen, Send: 1 << 20, Receive: 1 << 20, options: options{MSS: 536}}
	c.Local = netip.MustParseAddrPort("127.0.0.1:1")
	c.Remote = netip.MustParseAddrPort("127.0.0.1:2")
	listener, err := listenOnLoopback(c.endpoints)
	if err != nil {
		return false, err
	}
	defer unix.Close(listener)
	ns, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return false, err
	}
	defer ns.Close()
	locked, err := newLock(ns)
	if err != nil {
		return false, err
	}
	defer locked.close()

	var l listeners
	if err := errors.Join(l.add(c), l.close()); err != nil {
		return false, err
	}
	r := reader{View: kernel.View(), places: map[uint64]int{}}
	found := r.all(nil).Connections
	return len(found) == 1 && found[0].Send == c.Send, r.Err
}

// listenOnLoopback brings up the loopback interface of a new namespace, and returns a listener at e.Local.
func listenOnLoopback(e endpoints) (int, error) {
	lo, err := unix.NewIfreq("lo")
	if err != nil {
		return -1, err
	}
	lo.SetUint16(unix.IFF_UP)
	r := &repair{fd: -1}
	r.do("create a socket", func() (err error) { r.fd, err = e.socket(unix.SOCK_STREAM, 0); return err })
	r.do("bring up lo", func() error { return unix.IoctlIfreq(r.fd, unix.SIOCSIFFLAGS, lo) })
	r.do("bind", func() error { return unix.Bind(r.fd, sockaddr(e.Local)) })
	r.do("listen", func() error { return unix.Listen(r.fd, 1) })
	if r.err != nil {
		return -1, r.close()
	}
	return r.fd, nil
}

// needsRequeue reports whether the connection is lost unless a listener takes it back.
func (c connection) needsRequeue() bool {
	return c.Stage == unaccepted || c.Stage == halfOpen && !c.Unanswered
}

// holdLimit ends a hold that is never released, as after a crash of the agent.
const holdLimit = 15 * time.Second

// SYNHold drops the SYNs for a network namespace, so that its listeners empty their queues. The clients repeat the
// SYNs. A nil SYNHold does nothing.
type SYNHold struct {
	ns    *os.File
	table *lock
}

// HoldSYNs starts a hold in the network namespace of a process. It returns nil if CanRequeue makes that unnecessary.
func HoldSYNs(pid int) (*SYNHold, error) {
	if CanRequeue() {
		return nil, nil
	}
	ns, err := namespaceOf(pid)
	if err != nil {
		return nil, err
	}
	table, err := dropSYNs(ns)
	if err != nil {
		ns.Close()
		return nil, fmt.Errorf("failed to hold back new TCP connections: %w", err)
	}
	return &SYNHold{ns, table}, nil
}

func dropSYNs(ns *os.File) (*lock, error) {
	conn, err := nftables.New(nftables.AsLasting(), nftables.WithNetNSFd(int(ns.Fd())))
	if err != nil {
		return nil, err
	}
	l := &lock{conn, conn.AddTable(&nftables.Table{Family: nftables.TableFamilyINet, Name: "vzcluster-hold"})}
	conn.DelTable(l.table) // a crash may have left it
	conn.AddTable(l.table)
	// The rule finds the protocol in a set, because only an element of a set can expire.
	held := &nftables.Set{Table: l.table, Name: "held", KeyType: nftables.TypeInetProto, HasTimeout: true}
	protocol := nftables.SetElement{Key: []byte{unix.IPPROTO_TCP}, Timeout: holdLimit}
	if err := conn.AddSet(held, []nftables.SetElement{protocol}); err != nil {
		l.close()
		return nil, err
	}
	chain := conn.AddChain(&nftables.Chain{
		Name: "input", Table: l.table, Type: nftables.ChainTypeFilter,
		Hooknum: nftables.ChainHookInput, Priority: nftables.ChainPriorityFilter,
	})
	const flagsOffset, opening = 13, packet.SYN | packet.ACK
	conn.AddRule(&nftables.Rule{Table: l.table, Chain: chain, Exprs: []expr.Any{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1},
		&expr.Lookup{SourceRegister: 1, SetName: held.Name, SetID: held.ID},
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: flagsOffset, Len: 1},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 1, Mask: []byte{opening}, Xor: []byte{0}},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{packet.SYN}},
		&expr.Verdict{Kind: expr.VerdictDrop},
	}})
	if err := conn.Flush(); err != nil {
		l.close()
		return nil, err
	}
	return l, nil
}

// Pending reports whether a listener still has a connection for which Save would refuse the checkpoint.
func (h *SYNHold) Pending() bool {
	if h == nil {
		return false
	}
	kernel, err := taskinfo.Open()
	if err != nil {
		return false // Save reports that
	}
	pending := false
	err = inNamespace(h.ns, func() error {
		r := reader{View: kernel.View()}
		var sockets []uint64
		r.net, sockets = r.TCPSockets()
		for _, at := range sockets {
			switch r.Follow(at, "sock_common.skc_state") {
			case unix.BPF_TCP_LISTEN:
				pending = pending || r.Follow(at, "inet_connection_sock.icsk_accept_queue.rskq_accept_head") != 0
			case unix.BPF_TCP_NEW_SYN_RECV:
				c, _ := r.socket(at)
				pending = pending || c.needsRequeue()
			}
		}
		return r.Err
	})
	return pending || errors.Is(err, taskinfo.ErrChanged)
}

// Release ends the hold. Call it once, and before the container's firewall is saved.
func (h *SYNHold) Release() error {
	if h == nil {
		return nil
	}
	defer h.ns.Close()
	defer h.table.close()
	err := h.table.open()
	if err != nil && !errors.Is(err, unix.ENOENT) { // the container may have flushed its rules
		return fmt.Errorf("failed to admit new TCP connections again: %w", err)
	}
	return nil
}
