package rpc

import (
	"context"
	"net/http"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Flag reports whether a boolean query parameter is set, as in ?force=1 or ?force=true.
func Flag(r *http.Request, name string) bool {
	set, _ := strconv.ParseBool(r.URL.Query().Get(name))
	return set
}

// NoRoute returns the handler for the pattern "/" of mux. It answers 405 with an Allow header if the path has routes
// with other methods, and 404 otherwise.
func NoRoute(mux *http.ServeMux) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var allowed []string
		for _, method := range []string{
			http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete,
		} {
			if _, pattern := mux.Handler(&http.Request{Method: method, URL: r.URL, Host: r.Host}); pattern != "/" {
				allowed = append(allowed, method)
			}
		}
		if len(allowed) == 0 {
			Respond(w, nil, ExplainUnknown(r, api.Errorf(api.CodeNotFound,
				"check that the client and the agent have the same version",
				"unknown route %s %s", r.Method, r.URL.Path)))
			return
		}
		w.Header().Set("Allow", strings.Join(allowed, ", "))
		Respond(w, nil, ExplainUnknown(r, api.Errorf(api.CodeMethod, "use "+strings.Join(allowed, ", "),
			"%s does not allow %s", r.URL.Path, r.Method)))
	}
}

type asyncKey struct{}

// withPreference records the header "Prefer: respond-async" of RFC 7240 in the request's context.
func withPreference(r *http.Request) *http.Request {
	if !strings.Contains(r.Header.Get("Prefer"), "respond-async") {
		return r
	}
	return r.WithContext(context.WithValue(r.Context(), asyncKey{}, true))
}

// Async reports whether the caller wants the operation instead of waiting for its result. The handler then returns
// Accepted.
func Async(ctx context.Context) bool { return ctx.Value(asyncKey{}) != nil }

// Accepted is returned as an error by a handler that does not wait for the operation that it has started. JSON answers
// with the operation.
type Accepted struct{ Operation api.Operation }

func (a Accepted) Error() string { return "operation " + a.Operation.ID + " continues" }

type idempotencyKey struct{}

// WithIdempotencyKey returns a copy of ctx that carries k. A create that is committed with it records a receipt.
func WithIdempotencyKey(ctx context.Context, k cluster.IdempotencyKey) context.Context {
	return context.WithValue(ctx, idempotencyKey{}, &k)
}

// IdempotencyKey returns the key of the request that ctx belongs to, or nil.
func IdempotencyKey(ctx context.Context) *cluster.IdempotencyKey {
	k, _ := ctx.Value(idempotencyKey{}).(*cluster.IdempotencyKey)
	return k
}
