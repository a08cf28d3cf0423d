package client

import (
	"context"
	"crypto/rand"
	"net/http"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
)

type idempotencyKey struct{}

// WithIdempotencyKey returns a context for one create and its retries. A call that repeats an earlier one with the same
// key returns the first result, on any host. Without it, every create gets a random key.
func WithIdempotencyKey(ctx context.Context, key string) context.Context {
	return context.WithValue(ctx, idempotencyKey{}, key)
}

// setIdempotencyKey adds the header to a create. It also lets net/http repeat the request if an idle connection broke.
func setIdempotencyKey(req *http.Request, route api.Route) {
	path, _, _ := strings.Cut(string(route), "?")
	if parts := strings.Split(path, "/"); len(parts) == 5 && parts[2] == "containers" {
		path = strings.Join(parts[:3], "/") + "/{ct}/" + parts[4]
	}
	if !api.Route(path).Has(api.Idempotent) {
		return
	}
	key, _ := req.Context().Value(idempotencyKey{}).(string)
	if key == "" {
		key = rand.Text()
	}
	req.Header.Set(api.HeaderIdempotencyKey, key)
}
