// Package rpc holds the HTTP conventions that the agent's handlers share: JSON bodies, error codes, headers and the
// caller's identity. It does not route or authenticate requests; package server does.
//
// The one rule for callers: return errors from a handler and let Respond encode them, so that their code is kept.
package rpc

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// DefaultWait is how long a request waits for its outcome unless it sets its own timeout.
const DefaultWait = 60 * time.Second

// Handlers maps routes of the table in package api to their handlers.
type Handlers map[api.Route]http.HandlerFunc

// JSON returns a handler that sends the result of f as JSON, with the status that api.Route.Success chooses.
func JSON(f func(*http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		value, err := f(withPreference(r))
		if accepted := (Accepted{}); errors.As(err, &accepted) {
			value = accepted.Operation
			err = nil
		}
		value, err = PolicyOf(r.Context()).FilterResponse(value, err)
		if err != nil || value == nil {
			Respond(w, nil, err)
			return
		}
		status, location := api.Route(r.Pattern).Success(r.URL, value)
		if location != "" {
			w.Header().Set("Location", location)
		}
		writeJSON(w, status, value)
	}
}

// WithBody returns a handler that decodes the request body with ReadJSON, and sends the result of f as JSON.
func WithBody[T any](f func(*http.Request, T) (any, error)) http.HandlerFunc {
	return JSON(func(r *http.Request) (any, error) {
		var body T
		if err := ReadJSON(r, &body); err != nil {
			return nil, err
		}
		return f(r, body)
	})
}

// CTID parses the placeholder {id} of the request's route.
func CTID(r *http.Request) (int, error) {
	id, err := strconv.Atoi(r.PathValue("id"))
	if err != nil {
		return 0, api.Errorf(api.CodeUsage, "", "invalid CTID %q", r.PathValue("id"))
	}
	return id, nil
}

type peerKey struct{}

// WithPeer returns a copy of r that is marked as sent by an authenticated host of the cluster.
func WithPeer(r *http.Request, host string) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), peerKey{}, host))
}

// Peer returns the name of the host that sent r, or "" if a user sent it.
func Peer(r *http.Request) string {
	host, _ := r.Context().Value(peerKey{}).(string)
	return host
}

// maxBody is the maximum size of a JSON request, in bytes.
const maxBody = 1 << 20

// ReadBody returns the body of a JSON request. It fails with api.CodeTooLarge above 1 MiB.
func ReadBody(r *http.Request) ([]byte, error) {
	body, err := io.ReadAll(http.MaxBytesReader(nil, r.Body, maxBody))
	if tooLarge := (*http.MaxBytesError)(nil); errors.As(err, &tooLarge) {
		return nil, api.Errorf(api.CodeTooLarge, "", "the request body exceeds %d bytes", tooLarge.Limit)
	} else if refusal := (*api.Error)(nil); errors.As(err, &refusal) {
		return nil, refusal
	} else if err != nil {
		return nil, api.Errorf(api.CodeUsage, "", "failed to read the request: %v", err)
	}
	return body, nil
}

// ReadJSON decodes the request body into to. It accepts an empty body. It rejects unknown fields unless the route is
// tolerant, and what the request's Policy forbids.
func ReadJSON(r *http.Request, to any) error {
	body, err := ReadBody(r)
	if err == nil && len(bytes.TrimSpace(body)) > 0 {
		err = api.Decode(body, to)
	}
	if cluster.IsUnknownField(err) {
		if !api.Route(r.Pattern).Has(api.Tolerant) {
			return ExplainUnknown(r, err)
		}
		err = json.Unmarshal(body, to)
	}
	if err != nil {
		return err
	}
	return PolicyOf(r.Context()).CheckRequest(to)
}

// Respond writes value as JSON, or err if it is not nil. A nil value gives 204.
func Respond(w http.ResponseWriter, value any, err error) {
	switch {
	case err != nil:
		e := ToAPI(err)
		writeJSON(w, e.Code.HTTP(), e)
	case value == nil:
		w.WriteHeader(http.StatusNoContent)
	default:
		writeJSON(w, http.StatusOK, value)
	}
}

func writeJSON(w http.ResponseWriter, status int, value any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(value) // fails only if the client has disconnected
}

// HTTP headers that agents set.
const (
	HeaderHops   = "X-Vz-Hops"  // how often the request was forwarded
	HeaderOrigin = "X-Vz-Asked" // the host that received the request from the user
	HeaderAgent  = "X-Vz-Agent" // host/run ID of each agent that forwarded the request
)
