package placement

import (
	"fmt"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/scheduler"
)

// PlaceSeveral chooses the hosts of n containers like c, and passes them to commit. No other placement takes their
// capacity meanwhile. It fails with api.CodeNoFit unless all fit. A pin other than "" is the only candidate.
func (ps *Service) PlaceSeveral(
	c *cluster.Container, saved scheduler.Processes, pin string, n int, commit func([]scheduler.Decision) error,
) error {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	s := ps.Store.State()
	placer := scheduler.NewPlacer(ps.snapshotOf(s, ""))
	var all []scheduler.Decision
	for i := range n {
		request := requestFor(s, c, pin)
		request.Saved = saved
		d := placer.Place(request)
		if d.Host == "" {
			why := d.Why
			if n > 1 {
				why = fmt.Sprintf("only %d of %d containers fit, so none was created: %s", i, n, d.Why)
			}
			return api.Errorf(api.CodeNoFit, "see 'vzcluster host ls' for the free capacity", "%s", why)
		}
		placer.Put(d)
		all = append(all, d.Decision)
	}
	return commit(all)
}
