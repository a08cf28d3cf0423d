package peer

import (
	"context"
	"errors"
	"net/http"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
)

// Alive reports whether gossip considers a host alive. This host is always alive.
func (p *Client) Alive(host string) bool { return host == p.id.Name || p.Gossip.Alive(host) }

// Reachable reports whether the agent of a host responds now. Gossip detects a failure only after some seconds.
func (p *Client) Reachable(ctx context.Context, host string) bool {
	if host == p.id.Name {
		return true
	}
	if p.Silence != nil {
		// Right after an election, gossip still considers the lost leader alive. Its silence counts toward the timeout.
		if silence := p.Silence(host); silence > 0 && silence < deadPeerTimeout {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, max(DialTimeout-silence, DialTimeout/4))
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
		return PingReply{p.RunID}, nil
	})}
}
