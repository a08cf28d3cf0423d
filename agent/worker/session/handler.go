// Package session serves exec sessions in the containers of this host, over a WebSocket. Starting the command belongs
// to the runtime.
//
// The one rule for callers: a command outlives its connection and the agent, so that its client can reconnect.
package session

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/coder/websocket"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/runtime"
)

// Handler serves api.RoutePeerExec.
type Handler struct {
	Host      string
	Store     *store.Store
	Peers     *peer.Client
	Inspector worker.Inspector
	Execer    worker.Execer
	Log       *slog.Logger

	offsets offsetTable
}

const (
	messageTimeout = 10 * time.Second // for the first and last message
	chunkSize      = 32 << 10
)

// ServeHTTP runs a command in a container of this host.
func (sh *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	id, err := worker.RunningCTID(r, sh.Inspector, sh.Store.State())
	if err != nil {
		rpc.Respond(w, nil, rpc.FilterError(r.Context(), err))
		return
	}
	ws, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{api.ExecSubprotocol}})
	if err != nil {
		return // Accept sent the error
	}
	defer ws.CloseNow()
	defer context.AfterFunc(r.Context(), func() {
		if revoked(r) {
			_ = ws.CloseNow()
		}
	})()
	ws.SetReadLimit(api.MaxExecMessage)
	s := &session{
		ws: ws, offsets: &sh.offsets, stdin: newInputBuffer(), signals: make(chan os.Signal, 8),
		sizes: make(chan runtime.Size, 8),
	}
	if rpc.Peer(r) != "" {
		s.forwarders = r.Header.Values(rpc.HeaderAgent)
	}
	exit := api.ExecExit{}
	// The command must outlive this agent, so that the client can reconnect to the next one.
	exit.Code, err = s.run(context.WithoutCancel(r.Context()), sh.Execer, id)
	switch {
	case errors.Is(err, runtime.ErrDetached):
		sh.endAbandoned(r, id, s)
		return
	case s.lost:
		sh.hangUp(r.Context(), id, s)
		exit.Error = rpc.ToAPI(err)
		exit.Lost = true
	case errors.Is(err, runtime.ErrMoved):
		exit.Moved = true
	case errors.Is(err, runtime.ErrLeft):
		exit.Again = true
	case err != nil:
		exit.Error = rpc.ToAPI(rpc.FilterError(r.Context(), rpc.Explain(sh.Host, err)))
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), messageTimeout)
	defer cancel()
	if raw, err := json.Marshal(exit); err == nil && s.send(ctx, api.ExecDone, raw) == nil {
		_ = ws.Close(websocket.StatusNormalClosure, "")
	}
}

// revoked reports whether the caller's API token has stopped being valid during the request.
func revoked(r *http.Request) bool { return errors.Is(context.Cause(r.Context()), rpc.ErrRevoked) }

// endAbandoned hangs up a command whose client disconnected. If a forwarding agent restarted or is unreachable, the
// command keeps running so that the client can reconnect. If it never does, the engine stops the command.
func (sh *Handler) endAbandoned(r *http.Request, id int, s *session) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), peer.DialTimeout)
	defer cancel()
	for _, by := range s.forwarders {
		var now peer.PingReply
		host, run, _ := strings.Cut(by, "/")
		err := sh.Peers.Call(ctx, host, api.RoutePeerPing, nil, &now)
		forwarderLost := err != nil || now.Agent != run
		if forwarderLost && !revoked(r) {
			sh.Log.Info("exec session lost a forwarding agent; waiting for the client to reconnect", "container", id,
				"through", host)
			return
		}
	}
	sh.hangUp(ctx, id, s)
}

// hangUp stops an abandoned command by attaching to it with a canceled context.
func (sh *Handler) hangUp(ctx context.Context, id int, s *session) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	cancel()
	s.command.Attach = true
	if _, err := sh.Execer.Exec(ctx, id, s.command); err != nil && !errors.Is(err, context.Canceled) {
		// The client may have reconnected.
		sh.Log.Debug("failed to hang up an abandoned exec session", "container", id, "error", err)
	}
}
