package monitor

import (
	"context"
	"net/http"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/scheduler/load"
)

// hostTrack is the key of the track that holds the sum of the containers of this host. No container has this CTID.
const hostTrack = 0

// recordHost adds a point to the host's track if one is due. The caller holds ut.mu.
func (ut *UsageTracker) recordHost(now time.Time, running map[int]bool) {
	if ut.tracks[hostTrack] == nil {
		ut.tracks[hostTrack] = &trackEntry{Track: load.NewTrack()}
	}
	if host := ut.tracks[hostTrack]; host.Due(now) {
		var parts []*load.Track
		for id := range running {
			parts = append(parts, ut.tracks[id].Track)
		}
		host.RecordSum(now, parts)
	}
}

func (ut *UsageTracker) handleHostHistory(r *http.Request) (any, error) {
	switch host := r.PathValue("host"); {
	case host == ut.Host:
		t := ut.Track(hostTrack)
		return api.UsageHistory{Host: host, Minutes: points(t.Hour), Day: points(t.Day)}, nil
	case ut.Store.State().Host(host) == nil:
		return nil, rpc.NotFound("host", host, "vzcluster host ls")
	case !ut.Peers.Alive(host):
		return nil, rpc.ErrNeedsHost(host)
	default:
		ctx, cancel := context.WithTimeout(r.Context(), peer.QueryTimeout)
		defer cancel()
		var history api.UsageHistory
		err := ut.Peers.Call(ctx, host, api.RouteHostUsage.With(host), nil, &history)
		return history, err
	}
}
