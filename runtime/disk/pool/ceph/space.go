package ceph

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// space is what 'ceph df' says about a pool, in bytes and without the replicas.
type space struct {
	Stored    int64 `json:"stored"`
	Available int64 `json:"max_avail"`
}

func (c client) measure(ctx context.Context) (space, error) {
	var df struct {
		Pools []struct {
			Name  string
			Stats space
		}
	}
	if err := c.query(ctx, &df, "ceph", "df"); err != nil {
		return space{}, err
	}
	for _, found := range df.Pools {
		if found.Name == c.pool && found.Stats != (space{}) {
			return found.Stats, nil
		}
	}
	return space{}, fmt.Errorf("'ceph df' shows no space for the pool %s; check that a ceph-mgr runs", c.pool)
}

// measureInterval is the least time between two runs of 'ceph df', which takes half a second of CPU time.
const measureInterval = time.Minute

// gauge repeats a measurement in the background. On a busy host, a wait for it would look like an outage.
type gauge struct {
	mu     sync.Mutex
	latest space
	next   time.Time
}

// read returns the latest space. Only until it has one does it wait for measure, and return its error.
func (g *gauge) read(ctx context.Context, measure func(context.Context) (space, error)) (s space, err error) {
	g.mu.Lock()
	s = g.latest
	isDue := time.Now().After(g.next)
	if isDue {
		g.next = time.Now().Add(measureInterval)
	}
	g.mu.Unlock()
	update := func(ctx context.Context) (space, error) {
		s, err := measure(ctx)
		if err == nil {
			g.mu.Lock()
			g.latest = s
			g.mu.Unlock()
		}
		return s, err
	}
	if s == (space{}) {
		return update(ctx)
	}
	if isDue {
		go update(context.WithoutCancel(ctx))
	}
	return s, nil
}
