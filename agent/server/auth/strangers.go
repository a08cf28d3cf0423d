package auth

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"sync"

	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster/connlimit"
)

const (
	// maxStrangerBody is the size of the largest body that is accepted without a credential, in bytes.
	maxStrangerBody = 16 << 10
	// maxStrangerWrites is how many requests with such a body are handled at once. Each may need a connection to the
	// leader, which the limits of the sender's connection do not cover.
	maxStrangerWrites = 8
	// largeBodiesPerSecond limits the requests that may have a larger body. After an unread body, net/http keeps the
	// buffers of the connection for half a second, even if the connection was closed to free them.
	largeBodiesPerSecond = 50
)

// connKey is the key of the request's connection on the agent's port.
type connKey struct{}

// strangerGate limits the requests of senders without a valid credential. Its zero value is ready to use.
type strangerGate struct {
	once   sync.Once
	writes *semaphore.Weighted
	large  *rate.Limiter
}

// admit lifts the limits from the connection of an authenticated sender. For anyone else, it ends the connection after
// the response and returns a handler that limits next.
func (g *strangerGate) admit(s sender, w http.ResponseWriter, r *http.Request, next http.HandlerFunc) http.HandlerFunc {
	if s.User != "" || s.host != "" {
		conn, _ := r.Context().Value(connKey{}).(net.Conn)
		connlimit.Release(conn)
		return next
	}
	g.once.Do(func() {
		g.writes = semaphore.NewWeighted(maxStrangerWrites)
		g.large = rate.NewLimiter(largeBodiesPerSecond,
			largeBodiesPerSecond)
	})
	mayBeLarge := r.ContentLength < 0 || r.ContentLength > maxStrangerBody
	if mayBeLarge && !g.large.Allow() {
		panic(http.ErrAbortHandler) // closes the connection at once
	}
	w.Header().Set("Connection", "close")
	return func(w http.ResponseWriter, r *http.Request) { g.serve(w, r, next) }
}

// serve reads the whole body first, so that a slow sender holds nothing but its own connection.
func (g *strangerGate) serve(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxStrangerBody))
	if err != nil {
		rpc.Respond(w, nil, api.Errorf(api.CodeUsage, "",
			"failed to read the request, which may have %d bytes without an API token: %v", maxStrangerBody, err))
		return
	}
	r.Body = http.NoBody
	if len(body) > 0 {
		r.Body = io.NopCloser(bytes.NewReader(body))
	}
	if r.Method != http.MethodGet {
		if g.writes.Acquire(r.Context(), 1) != nil {
			rpc.Respond(w, nil, r.Context().Err())
			return
		}
		defer g.writes.Release(1)
	}
	next(w, r)
}

func withConn(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, conn)
}
