package backup

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

// Handlers returns the handlers of the routes that s serves.
func (s *Service) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerBackupProgress: rpc.JSON(s.handleProgress),
		api.RoutePeerBackupExport: func(w http.ResponseWriter, r *http.Request) {
			s.handleTransfer(w, r, cluster.OpBackup)
		},
		api.RoutePeerBackupImport: func(w http.ResponseWriter, r *http.Request) {
			s.handleTransfer(w, r, cluster.OpRestore)
		},
		api.RoutePeerBackupProbe: rpc.WithBody(func(r *http.Request, t cluster.BackupTarget) (any, error) {
			return nil, s.Repositories.Probe(r.Context(), &t)
		}),
	}
}

func (s *Service) handleProgress(r *http.Request) (any, error) {
	if j := s.job(r.PathValue("id")); j != nil {
		return j.read(), nil
	}
	return cluster.Progress{}, nil
}

// transferWait is how long a job waits for the request with its backup file, and for each read or write of it.
const transferWait = 2 * time.Minute

// transfer is the request that carries a backup file.
type transfer struct {
	ctx     context.Context // of the job
	w       http.ResponseWriter
	r       *http.Request
	control *http.ResponseController
	started bool // the response has begun
	done    chan error
}

func (t *transfer) setDeadline(at time.Time) {
	// Without deadlines, only the client can end a stall.
	_ = t.control.SetReadDeadline(at)
	_ = t.control.SetWriteDeadline(at)
}

func (t *transfer) Read(p []byte) (int, error) {
	t.setDeadline(time.Now().Add(transferWait))
	if err := t.ctx.Err(); err != nil {
		return 0, err
	}
	return t.r.Body.Read(p)
}

func (t *transfer) Write(p []byte) (int, error) {
	t.setDeadline(time.Now().Add(transferWait))
	if err := t.ctx.Err(); err != nil {
		return 0, err
	}
	if !t.started {
		t.started = true
		t.w.Header().Set("Content-Type", string(api.MediaBinary))
		t.w.Header().Set("Trailer", api.TrailerError)
	}
	n, err := t.w.Write(p)
	if err != nil {
		return n, fmt.Errorf("the download was interrupted (%w); export again", err)
	}
	return n, nil
}

// withTransfer waits for the request that carries the backup file, and answers it with the result of do.
func (j *job) withTransfer(ctx context.Context, do func(*transfer) error) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(transferWait):
		return errors.New(
			"the transfer of the backup file did not start, or the agent was restarted during it; try again",
		)
	case t := <-j.transfers:
		t.ctx = ctx
		interrupted := make(chan struct{})
		stop := context.AfterFunc(ctx, func() {
			defer close(interrupted)
			t.setDeadline(time.Unix(1, 0))
		})
		err := do(t)
		if !stop() {
			<-interrupted // the response must not be used after its handler has returned
		}
		t.setDeadline(time.Time{})
		t.done <- err
		return err
	}
}

// handleTransfer hands a request to the job of its operation. An error after the headers is sent in a trailer.
func (s *Service) handleTransfer(w http.ResponseWriter, r *http.Request, kind cluster.OperationKind) {
	t := &transfer{w: w, r: r, control: rpc.Interruptible(w, r), done: make(chan error, 1)}
	err := s.offer(r.Context(), r.PathValue("id"), kind, t)
	if err == nil {
		err = rpc.Explain(s.Repositories.Host, <-t.done)
	}
	switch {
	case !t.started:
		rpc.Respond(w, nil, err)
	case err != nil:
		w.Header().Set(api.TrailerError, api.OneLine(err.Error()))
	}
}

// offer waits until the job of an operation takes a transfer, or the operation ends.
func (s *Service) offer(ctx context.Context, operation string, kind cluster.OperationKind, t *transfer) error {
	transfersFile := func(op *cluster.Operation) bool {
		return op.Kind == kind && op.Backup.Target == "" && op.From == s.Repositories.Host
	}
	for asked := time.Now(); ctx.Err() == nil; {
		switch op := s.Store.State().Operation(operation); {
		case op == nil && time.Since(asked) < transferWait: // the replica may be behind
		case op == nil || !transfersFile(op):
			return api.Errorf(api.CodeNotFound, "", "operation %s transfers no backup file on %s", operation,
				s.Repositories.Host)
		case op.Error != "":
			return api.Errorf(api.CodeFailed, "", "%s", op.Error)
		case op.Status != cluster.OpRunning:
			return api.Errorf(api.CodeConflict, "", "operation %s has already transferred its backup file", operation)
		}
		var transfers chan *transfer // nil blocks
		if j := s.job(operation); j != nil && s.Store.State().Operation(operation).Kind == kind {
			transfers = j.transfers
		}
		select {
		case transfers <- t:
			return nil
		case <-time.After(20 * time.Millisecond):
		}
	}
	return ctx.Err()
}
