package migrator

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate"
)

// Service serves the connections and queries of other hosts.
type Service struct {
	// MoveProgress returns the stages of a move between the storage pools of this host, or nil.
	MoveProgress func(operation string) []cluster.Stage

	Store     *store.Store
	Stats     worker.Stats
	Inspector worker.Inspector
	Log       *slog.Logger
	Host      *Host
	Runner    Runner
	Preflight Preflight
}

// Handlers returns the handlers of the routes that ms serves.
func (ms *Service) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerPreflight:    rpc.JSON(ms.handleCheck),
		api.RoutePeerSourceInfo:   rpc.JSON(ms.handleSourceInfo),
		api.RoutePeerCheckTarget:  rpc.JSON(ms.handleCheckTarget),
		api.RoutePeerProgress:     rpc.JSON(ms.handleProgress),
		api.RoutePeerOperationLog: rpc.JSON(ms.handleLog),
	}
}

// Serve passes connections from cluster members to the Runner until ln is closed.
func (ms *Service) Serve(ctx context.Context, ln net.Listener) error {
	for {
		conn, err := ln.Accept()
		if errors.Is(err, net.ErrClosed) {
			return nil
		}
		if err != nil {
			return err
		}
		name, key, ok := peer.Identity(conn)
		if !ok || !ms.Store.IsMember(name, key) {
			ms.Log.Warn("refused a migration connection", "from", conn.RemoteAddr(), "certificate", name)
			conn.Close()
			continue
		}
		go ms.Runner.Handle(ctx, conn, name)
	}
}

// handleCheck runs the preflight for a migration to the host in ?to=, or without it for a checkpoint to disk.
func (ms *Service) handleCheck(r *http.Request) (any, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, err
	}
	defer ms.Host.checkSoon(id) // not earlier, because the two scans would slow each other down
	to := cmp.Or(r.URL.Query().Get("to"), ms.Host.Config.Name)
	wasBusy := ms.Host.Locks.Held(id, lock.Step)
	v, err := ms.check(r.Context(), id, to)
	if err == nil && len(v.Blockers) == 0 {
		return v, nil
	}

	// The scan takes no lock, so it may have met a sleep, a stop or a dump.
	wasBusy = wasBusy || ms.Host.Locks.Held(id, lock.Step)
	waiting, cancel := context.WithTimeout(r.Context(), stepPatience)
	defer cancel()
	if busy := ms.Host.Locks.Await(waiting, id, lock.Step); busy != nil {
		return nil, api.Errorf(api.CodeLocked, "try again in a moment", "container %d is busy with other work", id)
	}
	if st, unknown := ms.Inspector.Status(id); unknown == nil && !st.Running {
		return api.PreflightResult{}, nil // no process blocks anything
	}
	if wasBusy || err != nil {
		return ms.check(r.Context(), id, to)
	}
	return v, nil
}

// stepPatience is how long a preflight check waits for the work that may have disturbed it.
const stepPatience = 10 * time.Second

func (ms *Service) check(ctx context.Context, id int, to string) (api.PreflightResult, error) {
	v, err := ms.Preflight.Check(ctx, id, to)
	if err != nil {
		return v, err
	}
	u, err := ms.Stats.Usage(id)
	v.RAM = u.Own
	return v, err
}

func (ms *Service) handleSourceInfo(r *http.Request) (any, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	info, err := ms.Preflight.SourceInfo(id, r.URL.Query().Get("live") != "")
	ms.Host.recent.described(id, began, time.Now())
	return info, err
}

func (ms *Service) handleCheckTarget(r *http.Request) (any, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, err
	}
	var o migrate.SourceInfo
	if err := rpc.ReadJSON(r, &o); err != nil {
		return nil, err
	}
	c, err := ms.Store.Read(r.Context(), id)
	if err != nil {
		return nil, err
	}
	c = ms.Store.State().InStorage(c, o.Storage)
	return append([]migrate.Blocker{}, ms.Preflight.CheckTarget(r.Context(), c, o)...), nil
}

func (ms *Service) handleProgress(r *http.Request) (any, error) {
	if stages := ms.MoveProgress(r.PathValue("id")); stages != nil {
		return cluster.Progress{Stages: stages}, nil
	}
	return ms.Runner.Progress(r.PathValue("id")), nil
}

func (ms *Service) handleLog(r *http.Request) (any, error) {
	id := r.PathValue("id")
	if id != filepath.Base(id) { // checks only the syntax: the local state may not have the operation yet
		return map[string][]byte{}, nil
	}
	return ms.Runner.Logs(id)
}
