package session

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/coder/websocket"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// An input acknowledgement that is sent after the command exits must not displace the exit code.
func TestExitCodeSurvivesLateAck(t *testing.T) {
	said := make(chan error, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ws, err := websocket.Accept(w, r, nil)
		if err != nil {
			said <- err
			return
		}
		defer ws.CloseNow()
		s := &session{ws: ws, offsets: &offsetTable{}, stdin: newInputBuffer()}
		_, err = s.run(r.Context(), instantExecer{}, 101)
		for range 100 {
			s.command.Taken(0)
		}
		if err == nil {
			err = s.send(r.Context(), api.ExecDone, nil)
		}
		said <- err
	}))
	defer server.Close()
	ws, _, err := websocket.Dial(t.Context(), server.URL, nil)
	must(t, err)
	defer ws.CloseNow()
	must(t, ws.Write(t.Context(), websocket.MessageText, []byte(`{"args":["true"]}`)))
	must(t, <-said)
}

// A client that reconnects while its command is being terminated learns the outcome.
func TestExecIsNotLockedOut(t *testing.T) {
	passed, outcomes, said :=
		&offsetTable{}, []error{runtime.ErrDetached, runtime.ErrInUse, runtime.ErrNoSession}, make(chan error, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ws, err := websocket.Accept(w, r, nil)
		if err == nil {
			defer ws.CloseNow()
			_, err = (&session{ws: ws, offsets: passed, stdin: newInputBuffer()}).run(r.Context(),
				exitingExecer{err: outcomes[0]}, 101)
		}
		said <- err
	}))
	defer server.Close()
	for first := `{"args":["hang"],"session":"s"}`; len(outcomes) > 0; outcomes = outcomes[1:] {
		ws, _, err := websocket.Dial(t.Context(), server.URL, nil)
		must(t, err)
		must(t, ws.Write(t.Context(), websocket.MessageText, []byte(first)))
		if err := <-said; !errors.Is(err, outcomes[0]) {
			t.Errorf("he hears %v, want %v", err, outcomes[0])
		}
		ws.CloseNow()
		first = `{"args":["hang"],"session":"s","attach":true}`
	}
}

type exitingExecer struct {
	worker.Execer
	err error
}

func (e exitingExecer) Exec(context.Context, int, runtime.ExecOptions) (int, error) { return 0, e.err }

type instantExecer struct{ worker.Execer }

func (instantExecer) Exec(context.Context, int, runtime.ExecOptions) (int, error) { return 0, nil }

var must = testenv.Must
