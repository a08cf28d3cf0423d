package client

import (
	"context"

	"github.com/vzcluster/vzcluster/agent/api"
)

// NotificationTargets lists the notification targets, sorted by name.
func (c *Client) NotificationTargets(ctx context.Context) ([]api.NotificationTarget, error) {
	return call[[]api.NotificationTarget](ctx, c, api.RouteNotificationTargets, nil)
}

// AddNotificationTarget adds a target, or replaces the settings of the one with that name. It sends nothing.
func (c *Client) AddNotificationTarget(
	ctx context.Context, r api.NotificationTargetRequest,
) (api.NotificationTarget, error) {
	return call[api.NotificationTarget](ctx, c, api.RouteNotificationTargetAdd, r)
}

// DeleteNotificationTarget removes a target.
func (c *Client) DeleteNotificationTarget(ctx context.Context, name string) error {
	return c.Call(ctx, api.RouteNotificationTargetDelete.With(name), nil, nil)
}

// TestNotificationTarget sends a test notification from a host, or from the leader if host is empty. It returns the
// sender once the target's server has accepted the notification.
func (c *Client) TestNotificationTarget(ctx context.Context, name, host string) (api.NotificationTest, error) {
	return call[api.NotificationTest](ctx, c, api.RouteNotificationTest.With(name), api.NotificationTest{Host: host})
}
