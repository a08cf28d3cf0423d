package server

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
)

// operationAPI serves the routes of plans and other operations.
type operationAPI struct{ Services }

func (oa *operationAPI) handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RouteOperations:    rpc.JSON(oa.handleOperations),
		api.RouteOperation:     rpc.JSON(oa.handleOperation),
		api.RouteOperationLog:  oa.handleOperationLog,
		api.RouteDrain:         oa.drain(false),
		api.RouteLeave:         oa.drain(true),
		api.RouteConsolidate:   starts(oa.Planner.Consolidate),
		api.RouteSavings:       rpc.JSON(func(*http.Request) (any, error) { return oa.Planner.Savings(), nil }),
		api.RouteRebalance:     starts(oa.Planner.Rebalance),
		api.RouteMaintain:      starts(oa.Planner.Maintain),
		api.RoutePlanAction:    rpc.JSON(oa.handlePlanAction),
		api.RouteOperationStop: rpc.JSON(oa.handleStop),
	}
}

func (oa *operationAPI) drain(leave bool) http.HandlerFunc {
	return rpc.WithBody(func(r *http.Request, req api.PlanRequest) (any, error) {
		return toWire(api.NewOperation)(oa.Planner.Drain(r.Context(), r.PathValue("host"), leave, req))
	})
}

func (oa *operationAPI) handlePlanAction(r *http.Request) (any, error) {
	return toWire(api.NewOperation)(oa.Planner.Act(r.Context(), r.PathValue("id"), r.PathValue("action")))
}

// stoppedByUser is the error of an operation that was stopped.
const stoppedByUser = "a user stopped it"

// handleStop also accepts a container in place of its operation.
func (oa *operationAPI) handleStop(r *http.Request) (any, error) {
	ctx, cancel := context.WithTimeout(r.Context(), rpc.DefaultWait)
	defer cancel()
	id := r.PathValue("id")
	s := oa.Store.State()
	op := s.Operation(id)
	if c := s.FindIn(rpc.CallerOf(ctx).Project, id); op == nil && c != nil {
		op = s.Obstacle(operation.Removal(c.ID))
		if op == nil {
			return api.Operation{}, oa.Containers.Stopper().StopSaving(ctx, c, stoppedByUser)
		}
	}
	switch {
	case op == nil:
		return nil, rpc.NotFound("operation", id, "vzcluster operation ls")
	case op.IsPlan():
		return oa.stopPlan(ctx, op.ID, rpc.Flag(r, "now"))
	case op.Backup != nil:
		return toWire(api.NewOperation)(oa.Backups.Stop(ctx, op.ID))
	}
	return toWire(api.NewOperation)(oa.Containers.Stopper().Stop(ctx, op, stoppedByUser))
}

// stopPlan stops a plan, and with now also its migrations. It warns of each one that goes on.
func (oa *operationAPI) stopPlan(ctx context.Context, id string, now bool) (any, error) {
	if _, err := oa.Planner.Act(ctx, id, "stop"); err != nil {
		return nil, err
	}
	var warnings []string
	for _, step := range oa.Store.State().Operations() {
		if !now || step.Parent != id || step.Final() {
			continue
		}
		_, err := oa.Containers.Stopper().Stop(ctx, step, stoppedByUser)
		if err != nil && api.CodeOf(err) != api.CodeConflict {
			return nil, err
		}
		if err != nil {
			warnings = append(warnings, rpc.ToAPI(err).Message)
		}
	}
	plan := oa.Store.State().Operation(id)
	if plan == nil {
		return nil, rpc.NotFound("operation", id, "vzcluster operation ls")
	}
	v := api.NewOperation(plan)
	v.Warnings = warnings
	return v, nil
}

// maxWait limits how long one request waits for an operation. The client then repeats it.
const maxWait = 60 * time.Second

func (oa *operationAPI) handleOperations(r *http.Request) (any, error) {
	s := oa.Store.State()
	caller := rpc.CallerOf(r.Context())
	ops := slices.DeleteFunc(s.Operations(), func(op *cluster.Operation) bool { // a plan belongs to no project
		if op.Backup != nil {
			return caller.Project != "" && op.Backup.Project != caller.Project
		}
		c := s.Container(op.Container)
		seen := c != nil && caller.Sees(c.Project)
		return caller.Project != "" && !op.IsPlan() && !seen
	})
	return api.ConvertAll(ops, api.NewOperation), nil
}

// handleOperation returns an operation. With ?wait=SECONDS it first waits for the operation to finish. With ?progress=1
// it includes the progress.
func (oa *operationAPI) handleOperation(r *http.Request) (any, error) {
	id := r.PathValue("id")
	seconds, _ := strconv.ParseFloat(r.URL.Query().Get("wait"), 64)
	ctx, cancel := context.WithTimeout(r.Context(), min(time.Duration(seconds*float64(time.Second)), maxWait))
	defer cancel()
	op, err := oa.Store.WaitOperation(ctx, id)
	if op == nil {
		return nil, rpc.NotFound("operation", id, "vzcluster operation ls")
	}
	if err != nil && r.Context().Err() != nil {
		return nil, err
	}
	v := api.NewOperation(op)
	if rpc.Flag(r, "progress") && op.Backup != nil {
		v.Progress = oa.Backups.Progress(r.Context(), op)
	} else if rpc.Flag(r, "progress") && op.IsPlan() {
		v.Progress = oa.Planner.Progress(op.ID)
	} else if rpc.Flag(r, "progress") {
		v.Progress = oa.Migrations.Progress(r.Context(), op)
	}
	return v, nil
}

// handleOperationLog returns the CRIU logs of a failed migration from its source and target.
func (oa *operationAPI) handleOperationLog(w http.ResponseWriter, r *http.Request) {
	id := r.PathValue("id")
	op := oa.Store.State().Operation(id)
	if op == nil {
		rpc.Respond(w, nil, rpc.NotFound("operation", id, "vzcluster operation ls"))
		return
	}
	if op.Kind != cluster.OpMigrate {
		rpc.Respond(w, nil, api.Errorf(api.CodeConflict, "request the log of one of its migrations",
			"operation %s is a %s and has no log of its own", id, op.Kind))
		return
	}
	var text []byte
	for _, host := range []string{op.From, op.To} {
		logs := map[string][]byte{}
		if err := oa.Peers.Call(r.Context(), host, api.RoutePeerOperationLog.With(id), nil, &logs); err != nil {
			text = fmt.Appendf(text, "== failed to query %s: %v ==\n", host, err)
			continue
		}
		for _, name := range slices.Sorted(maps.Keys(logs)) {
			text = fmt.Appendf(text, "== %s: %s ==\n%s\n", host, name, logs[name])
		}
	}
	if len(text) == 0 {
		rpc.Respond(w, nil, api.Errorf(api.CodeNotFound, "logs are kept only for migrations in which CRIU failed",
			"operation %s has no log", id))
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = w.Write(text)
}
