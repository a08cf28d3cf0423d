package migrator

import (
	"maps"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/runtime"
)

// checkLifetime is how soon after the leader's checks a migration must start to count as their sequel. The leader only
// has to ask the target and to commit the operation in between.
const checkLifetime = 2 * time.Second

// recentChecks remembers the checks that the leader has just requested from this host, for the migration that follows
// them. The zero value is ready to use.
type recentChecks struct {
	mu   sync.Mutex
	byID map[int]recentCheck
}

type recentCheck struct {
	migrate.Check
	ended   time.Time // of the latest request
	scanned time.Time
}

// described records a request for the description of a container. The leader sends one before every migration.
func (r *recentChecks) described(id int, began, now time.Time) {
	r.update(id, now, func(c *recentCheck) { c.Began = began })
}

// scanned records the latest scan of a container.
func (r *recentChecks) scanned(id int, scan runtime.Scan, now time.Time) {
	r.update(id, now, func(c *recentCheck) {
		c.Scan = &scan
		c.scanned = now
	})
}

func (r *recentChecks) update(id int, now time.Time, change func(*recentCheck)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byID == nil {
		r.byID = map[int]recentCheck{}
	}
	c := r.byID[id]
	maps.DeleteFunc(r.byID, func(_ int, old recentCheck) bool { return now.Sub(old.ended) > checkLifetime })
	change(&c)
	c.ended = now
	r.byID[id] = c
}

// take returns what is still recent, and forgets it.
func (r *recentChecks) take(id int, now time.Time) migrate.Check {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.byID[id]
	delete(r.byID, id)
	if c.Began.IsZero() || now.Sub(c.ended) > checkLifetime { // a periodic scan has no beginning
		return migrate.Check{}
	}
	if now.Sub(c.scanned) > checkLifetime {
		c.Scan = nil
	}
	return c.Check
}
