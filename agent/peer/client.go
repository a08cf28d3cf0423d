// Package peer connects an agent to the other hosts of its cluster: the mTLS port, calls to other agents, their
// messages, liveness checks, and the addresses of the hosts. It never changes the replicated state.
//
// The one rule for callers: a failed call may have been executed unless its error wraps ErrDial.
package peer

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/gossip"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

const (
	// DialTimeout is how long a host may take to accept a connection.
	DialTimeout = 2 * time.Second
	// QueryTimeout limits queries for optional data, such as progress or usage.
	QueryTimeout = time.Second
)

// leasePool is the port in the URLs of the lease protocol. It is never dialed, but gives these requests their own idle
// connections. A burst of other requests would take them, and a handshake on a busy host takes seconds.
const leasePool = "1"

// ErrDial marks a request that was never sent and is therefore safe to retry.
var ErrDial = errors.New("is unreachable")

// Client calls the agents of other hosts. Its URLs contain host names, which Address resolves.
type Client struct {
	// Address returns the host:port of a host, or "" if it is unknown. It must be set before the first call.
	Address func(host string) string
	// Book must be set before a Finder runs.
	Book *AddressBook
	// Gossip must be set before the first liveness check.
	Gossip *gossip.Gossip
	// Epoch is the ID of this host's cluster epoch. Hosts of another epoch refuse all protocols except ProtoEpoch.
	Epoch string
	// MissingFor, if set, returns for how long a host is already known to be silent, or 0.
	MissingFor func(host string) time.Duration
	// Level is the feature level of this agent.
	Level cluster.Level
	// RunID is unique to this run of the agent.
	RunID string
	// Transport sends requests to https://HOST/... with this host's certificate.
	Transport *http.Transport
	// Credentials authenticate this host and judge the others.
	Credentials *trust.Credentials
	// Links holds the connections of this client, and of the Listener that shares it.
	Links *Links
	// Transfers dials the connections that carry disks, memory and templates.
	Transfers *Transfers

	transferTransport *http.Transport

	log    *slog.Logger
	faults atomic.Pointer[map[string]Fault]

	handshakes, leaseHandshakes handshakeGate
}

// NewClient returns a client that authenticates with creds.
func NewClient(creds *trust.Credentials, log *slog.Logger) *Client {
	p := &Client{
		RunID: rand.Text(), Credentials: creds, Links: &Links{creds: creds, open: map[*net.TCPConn]*link{}}, log: log,
	}
	p.Transport = &http.Transport{
		MaxIdleConnsPerHost: 32, // a handshake costs more than most requests
		IdleConnTimeout:     time.Minute,
		DisableCompression:  true,
		DialTLSContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			host, pool, _ := net.SplitHostPort(addr)
			if pool == leasePool {
				return p.dial(ctx, host, p.Address(host), ProtoHTTP, &p.leaseHandshakes, deadPeerTimeout)
			}
			return p.Dial(ctx, host, p.Address(host), ProtoHTTP)
		},
	}
	p.Transfers = &Transfers{client: p, failed: map[string]failure{}}
	p.transferTransport = &http.Transport{
		DisableKeepAlives:  true, // each transfer chooses its address
		DisableCompression: true,
		DialTLSContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			host, _, _ := net.SplitHostPort(addr)
			return p.Transfers.Dial(ctx, host, ProtoHTTP)
		},
	}
	return p
}

// Dial opens an mTLS connection that fails when the peer becomes unreachable. An empty name accepts any host of the
// cluster.
func (p *Client) Dial(ctx context.Context, name, address, proto string) (net.Conn, error) {
	return p.dial(ctx, name, address, proto, &p.handshakes, DialTimeout)
}

func (p *Client) dial(
	ctx context.Context, name, address, proto string, gate *handshakeGate, timeout time.Duration,
) (net.Conn, error) {
	if address == "" {
		return nil, fmt.Errorf("host %q %w: its address is unknown", name, ErrDial)
	}
	conf := p.Credentials.ClientTLS(name, proto)
	conf.ServerName = cluster.EpochServerName + p.Epoch
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := gate.dial(ctx, address, conf)
	if err == nil && !p.Links.add(conn.(*tls.Conn)) {
		conn.Close()
		err = errors.New("it was removed from the cluster")
	}
	if err != nil && name == "" {
		return nil, fmt.Errorf("%s %w: %w", address, ErrDial, err)
	}
	if err != nil {
		return nil, fmt.Errorf("host %q at %s %w: %w", name, address, ErrDial, err)
	}
	if err := watchConn(conn, deadPeerTimeout); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// Call sends in as JSON to a host and decodes the response into out. Both may be nil. An error returned by the host
// matches both *api.Error and the sentinel error of its code.
func (p *Client) Call(ctx context.Context, host string, route api.Route, in, out any) error {
	var body io.Reader
	if in != nil {
		raw, err := json.Marshal(in)
		if err != nil {
			return err
		}
		body = bytes.NewReader(raw)
	}
	res, err := p.Do(ctx, host, route, nil, body)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if out == nil || res.StatusCode == http.StatusNoContent {
		_, err = io.Copy(io.Discard, res.Body)
		return err
	}
	if err := json.NewDecoder(res.Body).Decode(out); err != nil {
		return fmt.Errorf("failed to decode the response of host %q: %w", host, err)
	}
	return nil
}

// Do sends a request to a host and returns its successful response. Its errors are those of Call.
func (p *Client) Do(
	ctx context.Context, host string, route api.Route, header http.Header, body io.Reader,
) (*http.Response, error) {
	return do(ctx, p.Transport, host, route, header, body)
}

// Transfer is like Do, on a new connection from Transfers.
func (p *Client) Transfer(
	ctx context.Context, host string, route api.Route, header http.Header,
) (*http.Response, error) {
	return do(ctx, p.transferTransport, host, route, header, nil)
}

func do(
	ctx context.Context, transport *http.Transport, host string, route api.Route, header http.Header, body io.Reader,
) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, route.Method(), "https://"+host+route.Path(), body)
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, header)
	if route.Has(api.LeaseProtocol) {
		req.URL.Host = net.JoinHostPort(host, leasePool)
	}
	res, err := transport.RoundTrip(req)
	if errors.Is(err, ErrDial) {
		return nil, err // it names the host
	}
	if err != nil {
		return nil, fmt.Errorf("host %q did not respond: %w", host, err)
	}
	if res.StatusCode < 300 {
		return res, nil
	}
	defer res.Body.Close()
	return nil, rpc.ReadError(res)
}

// FanOut calls a route on those hosts that are alive, concurrently, and concatenates the lists that they return. It
// logs and skips a host that fails. The result is never nil.
func FanOut[T any](ctx context.Context, p *Client, hosts []*cluster.Host, route api.Route) []T {
	var calls sync.WaitGroup
	lists := make([][]T, len(hosts))
	for i, h := range hosts {
		if h == nil || !p.Alive(h.Name) {
			continue
		}
		calls.Go(func() {
			if err := p.Call(ctx, h.Name, route, nil, &lists[i]); err != nil {
				p.log.Warn("failed to query a host", "host", h.Name, "route", route, "error", err)
			}
		})
	}
	calls.Wait()
	return append([]T{}, slices.Concat(lists...)...)
}
