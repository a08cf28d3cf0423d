package auth

import (
	"context"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// scrapeCheckTimeout is how long a request for metrics waits for the leader to check its API token.
const scrapeCheckTimeout = time.Second

// forRoute returns the membership that checks the API tokens of a route. Metrics matter most when there is no leader,
// so their route, and no other, falls back to the replica. A revoked token can therefore read the metrics of a host
// until that host learns of the revocation, or the token expires.
func (m *membership) forRoute(route api.Route) *membership {
	if m == nil || route != api.RouteMetrics {
		return m
	}
	lenient := *m
	lenient.Cluster = replicaFallback{m.Cluster}
	return &lenient
}

// replicaFallback reads API tokens from the replica if the leader does not answer.
type replicaFallback struct{ Cluster }

// ReadCredential implements Cluster.
func (f replicaFallback) ReadCredential(ctx context.Context, id string) (cluster.Credential, error) {
	if leader, _ := f.Leader(); leader != "" {
		ctx, cancel := context.WithTimeout(ctx, scrapeCheckTimeout)
		defer cancel()
		if c, err := f.Cluster.ReadCredential(ctx, id); err == nil {
			return c, nil
		}
	}
	return f.State().Credential(id), nil
}
