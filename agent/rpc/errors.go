package rpc

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// errorCodes maps sentinel errors to API codes. In both directions, the first match wins.
func errorCodes() []struct {
	is   error
	code api.Code
} {
	return []struct {
		is   error
		code api.Code
	}{
		{cluster.ErrNotFound, api.CodeNotFound},
		{cluster.ErrConflict, api.CodeConflict},
		{cluster.ErrNoFit, api.CodeNoFit},
		{cluster.ErrQuota, api.CodeQuota},
		{cluster.ErrInvalid, api.CodeUsage},
		{cluster.ErrStale, api.CodeStale},
		{cluster.ErrLocked, api.CodeLocked},
		{cluster.ErrNewer, api.CodeUpgradeRequired},
		{cluster.ErrToken, api.CodeDenied},
		{raftstore.ErrNotLeader, api.CodeNoQuorum},
		{raftstore.ErrUnknownOutcome, api.CodeNoQuorum},
		{raftstore.ErrFull, api.CodeNoQuorum},
		{runtime.ErrNotFound, api.CodeNotFound},
		{runtime.ErrNoSession, api.CodeNotFound},
		{runtime.ErrInUse, api.CodeConflict},
		{runtime.ErrNotRunning, api.CodeConflict},
		{context.DeadlineExceeded, api.CodeTimeout},
	}
}

// causes has the sentinel errors that keep their identity between agents, by their value of api.Error.Cause.
var causes = map[string]error{
	"no_progress":        stall.ErrNoProgress,
	"repository_damaged": runtime.ErrRepositoryDamaged,
}

// ToAPI converts err to an API error with the matching code.
func ToAPI(err error) *api.Error {
	var e *api.Error
	if errors.As(err, &e) {
		return e
	}
	for _, c := range errorCodes() {
		if errors.Is(err, c.is) {
			return &api.Error{Code: c.code, Message: err.Error()}
		}
	}
	e = &api.Error{Code: api.CodeFailed, Message: err.Error()}
	for name, cause := range causes {
		if errors.Is(err, cause) {
			e.Cause = name
		}
	}
	return e
}

// FromAPI returns an error that matches both e and the sentinel error of its cause or its code.
func FromAPI(e *api.Error) error {
	if cause := causes[e.Cause]; cause != nil {
		return WithCause(e, cause)
	}
	for _, c := range errorCodes() {
		if c.code == e.Code {
			return WithCause(e, c.is)
		}
	}
	return e
}

// ReadError decodes the error in an unsuccessful response.
func ReadError(res *http.Response) error {
	var e api.Error
	if err := json.NewDecoder(io.LimitReader(res.Body, 1<<20)).Decode(&e); err != nil || e.Message == "" {
		return FromAPI(&api.Error{Code: api.CodeFailed, Message: "the agent responded with " + res.Status})
	}
	return FromAPI(&e)
}

// ErrNoQuorum returns the error for a request that no leader handled in time.
func ErrNoQuorum() error {
	return api.Errorf(api.CodeNoQuorum,
		"check with 'vzcluster status' which hosts are up, and try again; "+
			"if they are lost for good, see 'vzcluster recover --help'",
		"no leader: most of the voting hosts are down or unreachable")
}

// ErrNoCluster returns the error for a request that needs a cluster before this host has one.
func ErrNoCluster() error {
	return api.Errorf(api.CodeConflict,
		"run 'vzcluster init' for a new cluster or 'vzcluster join' for an existing one",
		"this host is not part of a cluster yet")
}

// NotFound returns the error for a missing resource. Its hint names the command list.
func NotFound(what, name, list string) error {
	return api.Errorf(api.CodeNotFound, "see '"+list+"'", "%s %q not found", what, name)
}

// ErrHostDown returns the error for a request that is deferred until host is up again.
func ErrHostDown(host string) error {
	return api.Errorf(api.CodeTimeout, "see 'vzcluster host ls'",
		"%s is down; the request takes effect when %s is back", host, host)
}

// ErrNeedsHost returns the error for a request that is refused, and not deferred, because a host is down.
func ErrNeedsHost(host string) error {
	return api.Errorf(api.CodeConflict, "start or wake it, and repeat the command; see 'vzcluster host ls'",
		"%s is down, and the request needs it", host)
}

// ErrNotPlaced returns the error for a request that needs a host while c is waiting for capacity.
func ErrNotPlaced(c *cluster.Container) error {
	return api.Errorf(api.CodeConflict, "see 'vzcluster show "+c.Key()+"'",
		"%s has no host yet and is waiting for capacity: %s", c.Ref(), c.Detail)
}

// Retryable reports whether err only means that no leader handled the request, not that it was rejected.
func Retryable(err error) bool {
	if err == nil {
		return false
	}
	if errors.Is(err, raftstore.ErrNotLeader) || errors.Is(err, raftstore.ErrUnknownOutcome) ||
		errors.Is(err, raftstore.ErrFull) {
		return true
	}
	var e *api.Error
	if errors.As(err, &e) {
		return e.Code == api.CodeNoQuorum || e.Code == api.CodeTimeout
	}
	for _, c := range errorCodes() {
		if errors.Is(err, c.is) {
			return errors.Is(err, context.DeadlineExceeded)
		}
	}
	return true
}

// Explain replaces the error of a full disk or a killed program on host with a message for the user.
func Explain(host string, err error) error {
	if runtime.IsDiskFull(err) || runtime.IsKilled(err) {
		return api.Errorf(api.CodeFailed, "", "%s", runtime.Explain(err, host))
	}
	return err
}

// WithCause returns an error with the message of err that matches both err and cause.
func WithCause(err, cause error) error { return &causedError{err, cause} }

type causedError struct{ err, cause error }

func (e *causedError) Error() string   { return e.err.Error() }
func (e *causedError) Unwrap() []error { return []error{e.err, e.cause} }
