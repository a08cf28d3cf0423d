package server_test

import (
	"sync"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// Concurrent requests that add to a size must all count.
func TestConcurrentDeltas(t *testing.T) {
	t.Parallel()
	const mib, requests = 1 << 20, 8
	l := &agenttest.Cluster{T: t}
	l.Grow(1)
	h, ctx := l.Hosts[0], t.Context()
	h.Run("web", 64*mib)
	inProject(h, "acme", cluster.QuotaChange{RAM: new(int64(64 * mib))})
	_, err := h.CreateVolume(ctx, api.VolumeRequest{Name: "data", Size: 64 * mib})
	agenttest.Must(t, err)
	check := func(_ any, err error) {
		if err != nil {
			t.Error(err)
		}
	}
	var all sync.WaitGroup
	for range requests {
		all.Go(func() {
			check(h.Set(ctx, "web", api.SetRequest{"delta": setting.Deltas{"ram": mib, "guarantee": mib}}))
		})
		all.Go(func() { check(h.ResizeVolumeBy(ctx, "data", mib)) })
		all.Go(func() { check(h.SetProject(ctx, "acme", api.QuotaRequest{RAMDelta: mib})) })
		all.Go(func() { check(h.SetHost(ctx, h.Config.Name, api.HostSetRequest{ReserveRAMDelta: mib})) })
	}
	all.Wait()
	for _, r := range []api.SetRequest{
		{"delta": setting.Deltas{"ram": -(64 + requests) * mib}}, // 0 would be no limit
		{"delta": setting.Deltas{"ram": mib, "swap": -mib}},
		{"delta": setting.Deltas{"read_rate": mib}}, // unlimited
		{"delta": setting.Deltas{"ram": mib}, "ram": 128 * mib},
	} {
		_, err := h.Set(ctx, "web", r)
		agenttest.WantError(t, err, api.CodeUsage)
	}
	_, err = h.ResizeVolumeBy(ctx, "data", -(64+requests)*mib)
	agenttest.WantError(t, err, api.CodeUsage)

	web, err := h.Container(ctx, "web")
	agenttest.Must(t, err)
	volumes, err := h.Volumes(ctx)
	agenttest.Must(t, err)
	acme, err := h.Project(ctx, "acme")
	agenttest.Must(t, err)
	hosts, err := h.Hosts(ctx)
	agenttest.Must(t, err)
	for what, added := range map[string]int64{
		"ram": web.Limits.RAM - 64*mib, "guarantee": web.Rules.Guarantee, "volume": volumes[0].Size - 64*mib,
		"quota": acme.RAM - 64*mib, "reserve": hosts[0].Reserve.RAM,
	} {
		if added != requests*mib {
			t.Errorf("%s grew by %s, want %dM", what, cluster.Bytes(added), requests)
		}
	}
}
