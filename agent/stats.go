package agent

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/scheduler"
	"github.com/vzcluster/vzcluster/scheduler/load"
)

// handleOwnerStats measures the running containers of this host.
func (m *member) handleOwnerStats(http.ResponseWriter, *http.Request) (any, error) {
	out := []api.Stats{}
	for _, c := range m.store.State().On(m.name) {
		if c.State != cluster.Running {
			continue
		}
		u, err := m.deps.Engine.Usage(c.ID)
		if err != nil {
			continue // it has just ended
		}
		traffic, err := m.deps.Engine.Traffic(c.ID)
		if err != nil {
			return nil, err
		}
		use := useOf(m.usage.known(c.ID))
		out = append(out, api.Stats{
			ID: c.ID, Name: c.Name, Host: m.name, At: time.Now().UTC(), CPUUsec: u.CPUUsec, MilliCPU: c.Limits.MilliCPU,
			RAM: u.RAM, RAMLimit: c.Limits.RAM, PIDs: u.PIDs, OOMKills: u.OOMKills,
			Read: u.Read, Written: u.Written, Received: u.Received, Sent: u.Sent, Waited: (*api.Waited)(u.Pressure),
			UsualCPU: use.Mean, PeakCPU: use.Peak, PeakRAM: use.PeakRAM,
			Traffic: c.Traffic.Plus(cluster.Traffic(traffic)),
		})
	}
	return out, nil
}

// handleStats gathers what containers use on all hosts that answer.
func (m *member) handleStats(_ http.ResponseWriter, r *http.Request) (any, error) {
	ctx, cancel := context.WithTimeout(r.Context(), progressTime)
	defer cancel()
	out := gather[api.Stats](ctx, m, m.store.State().Hosts(), api.RoutePeerStats, "a host does not say what its containers use")
	slices.SortFunc(out, func(a, b api.Stats) int { return cmp.Compare(a.ID, b.ID) })
	return out, nil
}

// useOf is what to expect of a container.
func useOf(t *load.Track) (u scheduler.Use) {
	u.Mean, u.Peak, u.PeakRAM = t.Use()
	u.Steady = t.Steady()
	return u
}

// handleHistory passes on to the owner, which measures.
func (m *member) handleHistory(w http.ResponseWriter, r *http.Request) {
	c, err := m.find(r.PathValue("ct"))
	if err != nil {
		respond(w, nil, err)
		return
	}
	m.passToOwner(c, api.RoutePeerUsageHistory, w, r)
}

func (m *member) handleOwnerHistory(_ http.ResponseWriter, r *http.Request) (any, error) {
	id, err := strconv.Atoi(r.PathValue("id"))
	if err != nil {
		return nil, api.Errorf(api.CodeUsage, "", "%q is not a CTID", r.PathValue("id"))
	}
	if c := m.store.State().Container(id); c != nil && c.Host == m.name && c.State == cluster.Running {
		m.usage.track(r.Context(), c, time.Now()) // it may have come only now: then what it brings is fetched
	}
	t := m.usage.known(id)
	return api.UsageHistory{Host: m.name, Minutes: points(t.Hour), Day: points(t.Day)}, nil
}

func points(ps []load.Point) []api.UsagePoint {
	out := make([]api.UsagePoint, len(ps))
	for i, p := range ps {
		out[i] = api.UsagePoint{
			End: time.Unix(int64(p.End), 0).UTC(), Seconds: int64(p.Seconds), MilliCPU: int64(p.CPU), RAM: int64(p.RAM) << 10,
			Read: int64(p.Read), Written: int64(p.Written), Received: int64(p.Received), Sent: int64(p.Sent),
		}
		if w := p.Waited; w[0] >= 0 {
			out[i].Pressure = &api.Pressure{CPU: float64(w[0]) / 10, RAM: float64(w[1]) / 10, IO: float64(w[2]) / 10}
		}
	}
	return out
}
