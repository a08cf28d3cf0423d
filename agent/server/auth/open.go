package auth

import (
	"sync"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// What one user may have open on one host. Streams have their own bound, so that a user who has reached it can still
// look at a container and stop it.
const (
	maxStreams  = 32
	maxRequests = 128
)

// openRequests bounds the requests of each user that are in progress. Its zero value is ready to use.
type openRequests struct {
	mu     sync.Mutex
	counts map[openKey]int
}

type openKey struct {
	user   string
	stream bool
}

// add counts a request until done is called, which is never nil. Only the host that the user has called counts it. The
// administrators of the cluster have no bound.
func (o *openRequests) add(s sender, route api.RouteInfo) (done func(), err error) {
	clusterAdmin := s.Role == cluster.RoleAdmin && !s.Confined
	if s.Token == "" || s.forwarded || clusterAdmin {
		return func() {}, nil
	}
	_, upload := route.Request.(api.MediaType)
	_, download := route.Response.(api.MediaType)
	key := openKey{s.User, upload || download || route.Route == api.RouteExec}
	most := maxRequests
	what := "requests"
	if key.stream {
		most = maxStreams
		what = "sessions and streams"
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.counts[key] >= most {
		return func() {}, api.Errorf(api.CodeRateLimited, "end one, or wait for one to finish",
			"user %s already has %d open %s on this host", s.User, most, what)
	}
	if o.counts == nil {
		o.counts = map[openKey]int{}
	}
	o.counts[key]++
	return func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.counts[key]--
		if o.counts[key] == 0 {
			delete(o.counts, key)
		}
	}, nil
}
