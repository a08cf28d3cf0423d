package server

import (
	"cmp"
	"net/http"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// scheduleAPI serves the schedules of backups and of snapshots.
type scheduleAPI struct{ store *store.Store }

func (sa scheduleAPI) handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RouteBackupSchedules: rpc.JSON(func(r *http.Request) (any, error) {
			all := api.ConvertAll(sa.store.State().Backups().Schedules(), api.NewBackupSchedule)
			return slices.DeleteFunc(all, func(s api.BackupSchedule) bool { return !seesSchedule(r, s.Schedule) }), nil
		}),
		api.RouteBackupScheduleAdd: rpc.WithBody(sa.handleAddForBackups),
		api.RouteBackupScheduleDelete: rpc.JSON(func(r *http.Request) (any, error) {
			return sa.store.Commit(r.Context(), state.DropBackupSchedule{Name: r.PathValue("name")})
		}),
		api.RouteSnapshotSchedules: rpc.JSON(func(r *http.Request) (any, error) {
			all := api.ConvertAll(sa.store.State().SnapshotSchedules(), api.NewSnapshotSchedule)
			return slices.DeleteFunc(all, func(s api.Schedule) bool { return !seesSchedule(r, s) }), nil
		}),
		api.RouteSnapshotScheduleAdd: rpc.WithBody(sa.handleAddForSnapshots),
		api.RouteSnapshotScheduleDelete: rpc.JSON(func(r *http.Request) (any, error) {
			return sa.store.Commit(r.Context(), state.DropSnapshotSchedule{Name: r.PathValue("name")})
		}),
	}
}

// seesSchedule reports whether a schedule may cover the containers of the selected project.
func seesSchedule(r *http.Request, s api.Schedule) bool {
	return s.Project == "" || rpc.CallerOf(r.Context()).Sees(s.Project)
}

func (sa scheduleAPI) handleAddForBackups(r *http.Request, req api.BackupScheduleRequest) (any, error) {
	p, err := sa.newSchedule(r, req.ScheduleRequest)
	if err != nil {
		return nil, err
	}
	return toWire(api.NewBackupSchedule)(store.CommitAs[*cluster.BackupSchedule](r.Context(), sa.store,
		state.AddBackupSchedule{Schedule: cluster.BackupSchedule{Schedule: p, Target: req.Target}}))
}

func (sa scheduleAPI) handleAddForSnapshots(r *http.Request, req api.ScheduleRequest) (any, error) {
	p, err := sa.newSchedule(r, req)
	if err != nil {
		return nil, err
	}
	return toWire(api.NewSnapshotSchedule)(store.CommitAs[*cluster.SnapshotSchedule](r.Context(), sa.store,
		state.AddSnapshotSchedule{Schedule: p}))
}

func (sa *scheduleAPI) newSchedule(r *http.Request, req api.ScheduleRequest) (cluster.Schedule, error) {
	caller := rpc.CallerOf(r.Context())
	_, _, err := caller.NewName(req.Project, "")
	return cluster.Schedule{
		Name: req.Name, Selector: cluster.Selector{Project: cmp.Or(req.Project, caller.Project), Labels: req.Labels},
		EveryMS: cmp.Or(req.EveryMS, (24 * time.Hour).Milliseconds()), At: req.At, Keep: req.Keep,
		Created: sa.store.Date(),
	}, err
}
