package standbys

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// addOldCopies says what the last failovers of cs have left behind. It asks the former owners for their orphans.
func (as *Assigner) addOldCopies(ctx context.Context, s *state.State, cs []api.Container) {
	asked := slices.DeleteFunc(s.Hosts(), func(h *cluster.Host) bool {
		return h.Orphans == 0 ||
			!slices.ContainsFunc(cs, func(c api.Container) bool { return c.HA.Left.Host == h.Name })
	})
	ctx, cancel := context.WithTimeout(ctx, peer.QueryTimeout)
	defer cancel()
	orphans := peer.FanOut[peer.Orphan](ctx, as.Peers, asked, api.RoutePeerOrphans)
	for i, c := range cs {
		if left := c.HA.Left; s.Host(left.Host) != nil {
			cs[i].HA.OldCopy = describeOldCopy(c, orphans, as.Peers.Alive(left.Host), as.Retention)
		}
	}
}

// describeOldCopy returns "" if the old copy is gone. It gets all orphans of the former owner, if that is up.
func describeOldCopy(c api.Container, orphans []peer.Orphan, up bool, retention time.Duration) string {
	left := c.HA.Left
	text := fmt.Sprintf("up to %s of writes stayed behind on %s at the failover of %s",
		cluster.Seconds(time.Duration(left.LossMS)*time.Millisecond), left.Host, left.At.UTC().Format(time.RFC3339))
	i := slices.IndexFunc(orphans,
		func(o peer.Orphan) bool { return o.Record.Container == c.ID && o.FailedOver.Equal(left.At) })
	switch {
	case i >= 0 && !orphans[i].Expires.IsZero():
		return fmt.Sprintf("%s; orphan %s has them until %s", text, orphans[i].ID,
			orphans[i].Expires.Format(time.RFC3339))
	case !up:
		return fmt.Sprintf("%s; it keeps them for %.0f hours once it is back", text, retention.Hours())
	}
	return ""
}
