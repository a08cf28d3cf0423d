package server

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/containers"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

// maxIdempotencyKey is the maximum length of an idempotency key, in bytes.
const maxIdempotencyKey = 255

// retries answers a repeated create from the receipt of the first one.
type retries struct {
	Services
	views *views
}

// wrap returns the handler of an api.Route.Idempotent route on the leader.
func (rt *retries) wrap(create http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(api.HeaderIdempotencyKey) == "" {
			create(w, r)
			return
		}
		key, err := readKey(r)
		if err != nil {
			rpc.Respond(w, nil, err)
			return
		}
		receipt := rt.Store.State().Receipt(key)
		if receipt == nil { // a concurrent request, or an entry of the former leader, may still get there first
			create(&refusalFilter{ResponseWriter: w, drop: func() bool {
				receipt = rt.Store.State().Receipt(key)
				return receipt != nil
			}}, r.WithContext(rpc.WithIdempotencyKey(r.Context(), key)))
		}
		if receipt != nil {
			rpc.JSON(func(r *http.Request) (any, error) {
				if receipt.Digest != key.Digest {
					return nil, api.Errorf(api.CodeRefused, "use a new key for each request",
						"this idempotency key was used for a different request")
				}
				w.Header().Set(api.HeaderReplayed, "true")
				return rt.replay(r, receipt)
			})(w, r)
		}
	}
}

// readKey reads the body of r and puts it back. The digest ignores white space and the order of fields.
func readKey(r *http.Request) (cluster.IdempotencyKey, error) {
	text := r.Header.Get(api.HeaderIdempotencyKey)
	if len(text) > maxIdempotencyKey {
		return cluster.IdempotencyKey{}, api.Errorf(api.CodeUsage, "", "the idempotency key exceeds %d bytes",
			maxIdempotencyKey)
	}
	body, err := rpc.ReadBody(r)
	if err != nil {
		return cluster.IdempotencyKey{}, err
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	var value any
	d := json.NewDecoder(bytes.NewReader(body))
	d.UseNumber()
	if d.Decode(&value) == nil {
		body, _ = json.Marshal(value) // it was JSON
	}
	hash := func(parts ...string) string {
		sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
		return hex.EncodeToString(sum[:16])
	}
	caller := rpc.CallerOf(r.Context())
	return cluster.IdempotencyKey{
		User: caller.User, Key: hash(text),
		// The key is not stored, so it keeps a reader of the state from testing guesses of a password in the body.
		Digest: hash(text, r.URL.EscapedPath(), caller.Project, string(body)),
		At:     time.Now().UTC(),
	}, nil
}

// replay returns what the first request has created. Containers are shown as they are now.
func (rt *retries) replay(r *http.Request, receipt *cluster.Receipt) (any, error) {
	switch {
	case receipt.Volume != nil:
		return api.NewVolume(receipt.Volume), nil
	case receipt.Network != nil:
		return api.NewNetwork(receipt.Network), nil
	case api.Route(r.Pattern) == api.RouteClones:
		ctx, cancel := context.WithTimeout(r.Context(), api.TaskRequest{}.Timeout())
		defer cancel()
		made, notes, err := rt.Clones.Await(ctx, receipt.Operation)
		return newClones(rt.Store.State(), made, notes), err
	}
	batch := api.Route(r.Pattern) == api.RouteCreateMany
	if !batch {
		if err := rt.await(r.Context(), receipt); err != nil {
			return nil, err
		}
	}
	s := rt.Store.State()
	created := []api.Created{}
	for _, id := range receipt.Containers {
		c := s.Container(id)
		destroyed := c == nil || c.InTrash() || c.Desired == cluster.WantDestroyed
		if destroyed || !c.Created.Equal(receipt.Created) {
			return nil, api.Errorf(api.CodeConflict, "use a new key to create it again",
				"the request with this idempotency key succeeded, but container %d has been destroyed since", id)
		}
		if !rpc.CallerOf(r.Context()).Sees(c.Project) {
			return nil, api.Errorf(api.CodeConflict, "use a new key to create it again",
				"the request with this idempotency key succeeded, but container %d has left the project since", id)
		}
		if !batch {
			return rt.views.container(s, c), nil
		}
		created = append(created, newCreated(s, c))
	}
	return created, nil
}

// await waits for what the first request waited for.
func (rt *retries) await(ctx context.Context, receipt *cluster.Receipt) error {
	ctx, cancel := context.WithTimeout(ctx, rpc.DefaultWait)
	defer cancel()
	if op := rt.Store.State().Operation(receipt.Operation); op != nil {
		return rt.Containers.AwaitTask(ctx, op)
	}
	if c := rt.Store.State().Container(receipt.Containers[0]); c != nil && c.Desired == cluster.WantRunning &&
		!c.Waiting() {
		_, _ = rt.Containers.Wait(ctx, c.ID, containers.Reached(cluster.WantRunning)) // the response shows the state
	}
	return nil
}

// refusalFilter discards a 4xx response if drop returns true.
type refusalFilter struct {
	http.ResponseWriter
	drop    func() bool
	dropped bool
}

func (f *refusalFilter) WriteHeader(status int) {
	if f.dropped = status/100 == 4 && f.drop(); !f.dropped {
		f.ResponseWriter.WriteHeader(status)
	}
}

func (f *refusalFilter) Write(b []byte) (int, error) {
	if f.dropped {
		return len(b), nil
	}
	return f.ResponseWriter.Write(b)
}

// Unwrap returns the underlying writer, as http.ResponseController expects.
func (f *refusalFilter) Unwrap() http.ResponseWriter { return f.ResponseWriter }
