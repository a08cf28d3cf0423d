package agent

import (
	"context"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// gather asks all of the hosts that are alive for what each of them alone knows, and puts their lists together. A host that does not
// answer is left out; the log then has the complaint.
func gather[T any](ctx context.Context, m *member, hosts []*cluster.Host, route api.Route, complaint string) []T {
	var all errgroup.Group
	found := make([][]T, len(hosts))
	for i, h := range hosts {
		if h == nil || h.Name != m.name && !m.alive(h.Name) {
			continue
		}
		all.Go(func() error {
			if err := m.peers.call(ctx, h.Name, route, nil, &found[i]); err != nil {
				m.log.Warn(complaint, "host", h.Name, "error", err)
			}
			return nil
		})
	}
	_ = all.Wait() // none fails
	return append([]T{}, slices.Concat(found...)...)
}
