package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
)

// Alive returns an error if a ready agent hangs: its socket does not answer before ctx ends, or its health monitor has
// stopped. It waits for neither a leader nor the disk, because a restart of the agent repairs neither. An agent that is
// stopping is alive, because it may be waiting for the disk.
func (a *Agent) Alive(ctx context.Context) error {
	err := pingSocket(ctx, a.SocketPath())
	if n := a.node.Load(); err == nil && n != nil && n.health.Stuck() {
		err = errors.New("the health monitor is stuck")
	}
	if a.ctx.Err() != nil {
		return nil
	}
	return err
}

// pingSocket requests a path that has no handler. Any response shows that the server accepts and routes requests.
func pingSocket(ctx context.Context, path string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://agent/v1/alive", nil)
	if err != nil {
		return err
	}
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", path)
		},
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return fmt.Errorf("%s does not answer: %w", path, err)
	}
	return resp.Body.Close()
}
