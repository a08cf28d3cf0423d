package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

const (
	// probeInterval is how often a transfer address that has failed is tried again.
	probeInterval = 2 * time.Second
	// brokenPause is how long a transfer address is not tried after a connection to it has timed out. A network that
	// loses only large packets accepts each new connection, so the next one must not use it.
	brokenPause = 10 * time.Second
)

// Transfers dials the connections of migrations, syncs and template transfers. It prefers a host's transfer address,
// and uses its first address while that fails. It is safe for concurrent use.
type Transfers struct {
	// Address returns the transfer address of a host, or "". If it is nil, no host has one.
	Address func(host string) string
	// Report is called when the transfers to a host fall back, and with a nil cause when they return. It may be nil.
	Report func(host string, cause error)

	client *Client
	mu     sync.Mutex
	failed map[string]failure // by host
}

// failure says why the transfer address of a host is not used.
type failure struct {
	cause    error
	retry    time.Time // the earliest time of the next probe
	reported bool      // the first address has worked since, so the host itself is up
}

// Dial is like Client.Dial.
func (t *Transfers) Dial(ctx context.Context, host, proto string) (net.Conn, error) {
	if t.Prefers(host) {
		address := t.Address(host)
		conn, err := t.client.Dial(ctx, host, address, proto)
		if err == nil {
			conn.(*tls.Conn).NetConn().(*socket).timedOut = func() {
				t.fail(host, fmt.Errorf("the connection to host %q at %s timed out", host, address), brokenPause)
			}
		}
		if err == nil || ctx.Err() != nil {
			return conn, err
		}
		t.fail(host, err, 0)
	}
	conn, err := t.client.Dial(ctx, host, t.client.Address(host), proto)
	t.judge(host, err == nil)
	return conn, err
}

// Prefers reports whether a new connection to a host would try its transfer address.
func (t *Transfers) Prefers(host string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.Address != nil && t.Address(host) != "" && t.failed[host].cause == nil
}

func (t *Transfers) fail(host string, cause error, pause time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.failed[host] = failure{cause, time.Now().Add(pause), t.failed[host].reported}
}

// judge reports a new failure if the first address has worked. Otherwise the host is down, and its transfer address
// is not at fault.
func (t *Transfers) judge(host string, firstWorks bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f, failed := t.failed[host]
	if !failed || f.reported {
		return
	}
	if !firstWorks {
		delete(t.failed, host)
		return
	}
	f.reported = true
	t.failed[host] = f
	t.report(host, f.cause)
}

func (t *Transfers) report(host string, cause error) {
	if t.Report != nil {
		t.Report(host, cause)
	}
}

// Check connects to the hosts, and returns why transfers use the first address of any host, in order.
func (t *Transfers) Check(ctx context.Context, hosts []string) (causes []string) {
	var dials sync.WaitGroup
	for _, host := range hosts {
		dials.Go(func() {
			if conn, err := t.Dial(ctx, host, ProtoHTTP); err == nil {
				conn.Close()
			}
		})
	}
	dials.Wait()
	for _, f := range t.failures() {
		causes = append(causes, f.cause.Error())
	}
	slices.Sort(causes)
	return causes
}

func (t *Transfers) failures() map[string]failure {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.failed)
}

// Run probes the transfer addresses that have failed until ctx is done.
func (t *Transfers) Run(ctx context.Context) error {
	for wait.Sleep(ctx, wait.Aligned(probeInterval)) == nil {
		var probes sync.WaitGroup
		for host, f := range t.failures() {
			if time.Now().After(f.retry) {
				probes.Go(func() { t.probe(ctx, host) })
			}
		}
		probes.Wait()
	}
	return nil
}

// probe forgets the failure of a transfer address that works again, or that its host has given up.
func (t *Transfers) probe(ctx context.Context, host string) {
	address := t.Address(host)
	if address != "" {
		conn, err := t.client.Dial(ctx, host, address, ProtoHTTP)
		if err != nil {
			return
		}
		conn.Close()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.failed[host].reported && address != "" {
		t.report(host, nil)
	}
	delete(t.failed, host)
}

// isTimeout reports whether a connection has failed because its packets got no answer.
func isTimeout(err error) bool {
	noRoute := errors.Is(err, unix.EHOSTUNREACH) || errors.Is(err, unix.ENETUNREACH)
	return noRoute || errors.Is(err, unix.ETIMEDOUT) || errors.Is(err, os.ErrDeadlineExceeded)
}

// ListenTransfers opens the port of a transfer address, also if no interface has that address yet. It returns nil if
// there is no such address, or if the port that is open at listen already covers it.
func ListenTransfers(ctx context.Context, address string, listen net.Addr) (net.Listener, error) {
	want, _ := netip.ParseAddrPort(address) // the configuration was validated
	open := listen.(*net.TCPAddr).AddrPort()
	sameIP := open.Addr().IsUnspecified() || open.Addr().Unmap() == want.Addr()
	covered := sameIP && open.Port() == want.Port()
	if address == "" || covered {
		return nil, nil
	}
	conf := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) (err error) {
		ctlErr := raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_FREEBIND, 1) })
		return errors.Join(ctlErr, os.NewSyscallError("setsockopt", err))
	}}
	return conf.Listen(ctx, "tcp", address)
}
