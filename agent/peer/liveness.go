package peer

import (
	"context"
	"errors"
	"net/http"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
)

// Alive reports whether gossip considers a host alive. This host is always alive.
func (p *Client) Alive(host string) bool { return host == p.Credentials.Name || p.Gossip.Alive(host) }

// Reachable reports whether the agent of a host responds now. Gossip detects a failure only after some seconds.
func (p *Client) Reachable(ctx context.Context, host string) bool {
	if host == p.Credentials.Name {
		return true
	}
	if p.MissingFor != nil {
		// Right after an election, gossip still considers the lost leader alive. The time since its last message
		// counts toward the timeout.
		if missing := p.MissingFor(host); missing > 0 && missing < deadPeerTimeout {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, max(DialTimeout-missing, DialTimeout/4))
			defer cancel()
		}
	}
	err := p.ping(ctx, host)
	if err != nil {
		p.log.Warn("a host does not respond, although gossip considers it alive", "host", host, "error", err)
	}
	return err == nil
}

// Down reports whether gossip considers a host dead and its agent does not respond.
func (p *Client) Down(ctx context.Context, host string) bool {
	return !p.Alive(host) && p.ping(ctx, host) != nil && ctx.Err() == nil
}

// ping uses a request and not a new connection, because a handshake takes milliseconds.
func (p *Client) ping(ctx context.Context, host string) error {
	ctx, cancel := context.WithTimeout(ctx, DialTimeout)
	defer cancel()
	err := p.Call(ctx, host, api.RoutePeerPing, nil, nil)
	if errors.As(err, new(*api.Error)) {
		return nil // a refusal proves that the agent runs
	}
	return err
}

// Handlers returns the handler of pings. The agent is shutting down once ctx is done.
func (p *Client) Handlers(ctx context.Context) rpc.Handlers {
	return rpc.Handlers{api.RoutePeerPing: rpc.JSON(func(*http.Request) (any, error) {
		if ctx.Err() != nil {
			return PingReply{}, nil
		}
		return PingReply{p.RunID, p.Level}, nil
	})}
}

// Fault says why a live host is unhealthy. The zero value means that it is healthy.
type Fault struct {
	Reason  string // a clause about the host, such as "its disk is full"
	Follows bool   // the host still follows the log and reports on its containers
}

// SetFaults replaces the faults of all hosts. The caller must not change the map afterwards.
func (p *Client) SetFaults(faults map[string]Fault) { p.faults.Store(&faults) }

// Fault returns the fault of a host. A host that is down has none.
func (p *Client) Fault(host string) Fault {
	if faults := p.faults.Load(); faults != nil && p.Alive(host) {
		return (*faults)[host]
	}
	return Fault{}
}

// Healthy reports whether a host is alive and has no fault. Only such a host gets new containers or a vote.
func (p *Client) Healthy(host string) bool { return p.Alive(host) && p.Fault(host) == Fault{} }

// Follows reports whether a host is alive and follows the log, so that it acts on changes and its reports are current.
func (p *Client) Follows(host string) bool {
	f := p.Fault(host)
	follows := f == Fault{} || f.Follows
	return p.Alive(host) && follows
}

// Condition returns "down", "unhealthy: REASON" or "healthy", to complete the message "HOST is ...".
func (p *Client) Condition(host string) string {
	if !p.Alive(host) {
		return "down"
	}
	if f := p.Fault(host); f.Reason != "" {
		return "unhealthy: " + f.Reason
	}
	return "healthy"
}
