package client

import (
	"context"
	"net/url"

	"github.com/vzcluster/vzcluster/agent/api"
)

// Usage returns the usage records of a month such as "2026-12", or of the current month if that is empty. It fails with
// api.CodeNotFound for a month that has no records.
func (c *Client) Usage(ctx context.Context, month string) (api.UsageReport, error) {
	q := url.Values{}
	if month != "" {
		q.Set("month", month)
	}
	return call[api.UsageReport](ctx, c, api.RouteUsage.Query(q), nil)
}
