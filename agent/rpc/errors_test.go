package rpc

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
)

// Errors keep their identity when one agent encodes them and another decodes them.
func TestErrorsSurviveTheWire(t *testing.T) {
	for _, kind := range []error{
		cluster.ErrNotFound, cluster.ErrConflict, cluster.ErrNoFit, cluster.ErrInvalid, cluster.ErrStale,
		cluster.ErrLocked,
		cluster.ErrToken, raftstore.ErrNotLeader, context.DeadlineExceeded,
	} {
		w := httptest.NewRecorder()
		Respond(w, nil, fmt.Errorf("a sentence: %w", kind))
		got := ReadError(w.Result())
		if !errors.Is(got, kind) || got.Error() != "a sentence: "+kind.Error() {
			t.Errorf("%v came back as %v", kind, got)
		}
	}
	w := httptest.NewRecorder()
	Respond(w, nil, api.Errorf(api.CodeRefused, "do this", "no"))
	if got := ReadError(w.Result()); api.CodeOf(got) != api.CodeRefused || got.Error() != "no; do this" ||
		w.Code != http.StatusUnprocessableEntity {
		t.Errorf("a refusal came back as %v with status %d", got, w.Code)
	}
}

func TestRetryable(t *testing.T) {
	for _, c := range []struct {
		err  error
		want bool
	}{
		{nil, false},
		{raftstore.ErrNotLeader, true},
		{fmt.Errorf("lost: %w", raftstore.ErrUnknownOutcome), true},
		{errors.New("connection reset"), true},
		{fmt.Errorf("host: %w", errors.New("is unreachable")), true},
		{ErrNoQuorum(), true},
		{cluster.ErrStale, false},
		{FromAPI(&api.Error{Code: api.CodeStale, Message: "no"}), false},
		{FromAPI(&api.Error{Code: api.CodeNoQuorum, Message: "no leader"}), true},
		{FromAPI(&api.Error{Code: api.CodeDenied, Message: "who are you"}), false},
	} {
		if got := Retryable(c.err); got != c.want {
			t.Errorf("retryable(%v) is %v, want %v", c.err, got, c.want)
		}
	}
}
