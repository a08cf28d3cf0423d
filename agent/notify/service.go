package notify

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// ticksPerUnit is how often the problems are determined within Service.Unit.
const ticksPerUnit = 10

// Service serves the routes of notifications, and holds what the senders of a host need.
type Service struct {
	Host  string
	Store *store.Store
	Peers *peer.Client
	Log   *slog.Logger
	Unit  time.Duration    // config.Timing.Notify
	Disks func() DiskUsage // measures this host
}

// Handlers returns the handlers of the targets, and of the leader's calls.
func (s *Service) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RouteNotificationTargets: rpc.JSON(func(*http.Request) (any, error) {
			return api.ConvertAll(s.Store.State().NotificationTargets(), api.NewNotificationTarget), nil
		}),
		api.RouteNotificationTargetAdd: rpc.WithBody(s.handleAdd),
		api.RouteNotificationTargetDelete: rpc.JSON(func(r *http.Request) (any, error) {
			return s.Store.Commit(r.Context(), state.DropNotificationTarget{Name: r.PathValue("name")})
		}),
		api.RouteNotificationTest: rpc.WithBody(s.handleTest),
		api.RoutePeerNotificationTest: rpc.WithBody(func(r *http.Request, t cluster.NotificationTarget) (any, error) {
			return nil, s.sendTest(r.Context(), &t)
		}),
		api.RoutePeerDiskUsage: rpc.JSON(func(*http.Request) (any, error) { return s.Disks(), nil }),
	}
}

func (s *Service) handleAdd(r *http.Request, req api.NotificationTargetRequest) (any, error) {
	t, err := newTarget(req, s.Store.Date())
	if err != nil {
		return nil, err
	}
	stored, err := store.CommitAs[*cluster.NotificationTarget](r.Context(), s.Store,
		state.PutNotificationTarget{Target: t})
	if err != nil {
		return nil, err
	}
	return api.NewNotificationTarget(stored), nil
}

func (s *Service) handleTest(r *http.Request, req api.NotificationTest) (any, error) {
	t, err := s.Store.State().NotificationTarget(r.PathValue("name"))
	if err != nil {
		return nil, err
	}
	if req.Host = cmp.Or(req.Host, s.Host); req.Host == s.Host {
		return req, s.sendTest(r.Context(), t)
	}
	if _, err := s.Store.FindHost(req.Host); err != nil {
		return nil, err
	}
	settings := *t // that host's replica may not have them yet
	settings.Status = cluster.DeliveryStatus{}
	return req, s.Peers.Call(r.Context(), req.Host, api.RoutePeerNotificationTest, settings, nil)
}

func (s *Service) sendTest(ctx context.Context, t *cluster.NotificationTarget) error {
	if _, err := deliver(ctx, t, testMessage(s.origin(), time.Now())); err != nil {
		return api.Errorf(api.CodeFailed, "to correct the target's settings, add it again",
			"failed to notify %s from %s: %v", t.Name, s.Host, err)
	}
	return nil
}

func (s *Service) origin() origin {
	from := origin{host: s.Host}
	if settings := s.Store.State().Settings(); settings != nil {
		from.cluster = settings.ID
	}
	return from
}
