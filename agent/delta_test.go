package agent

import (
	"sync"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Concurrent requests that add to a size must all count.
func TestConcurrentDeltas(t *testing.T) {
	t.Parallel()
	const mib, requests = 1 << 20, 8
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}}
	l.grow(1)
	h, ctx := l.hosts[0], t.Context()
	h.create("web", 64*mib)
	h.inProject("acme", cluster.QuotaChange{RAM: new(int64(64 * mib))})
	_, err := h.CreateVolume(ctx, api.VolumeRequest{Name: "data", Size: 64 * mib})
	must(t, err)
	check := func(_ any, err error) {
		if err != nil {
			t.Error(err)
		}
	}
	var all sync.WaitGroup
	for range requests {
		all.Go(func() { check(h.Set(ctx, "web", api.SetRequest{Delta: api.SizeDeltas{RAM: mib, Guarantee: mib}})) })
		all.Go(func() { check(h.ResizeVolumeBy(ctx, "data", mib)) })
		all.Go(func() { check(h.SetProject(ctx, "acme", api.QuotaRequest{RAMDelta: mib})) })
		all.Go(func() { check(h.SetHost(ctx, h.cfg.Name, api.HostSetRequest{ReserveRAMDelta: mib})) })
	}
	all.Wait()
	for _, r := range []api.SetRequest{
		{Delta: api.SizeDeltas{RAM: -(64 + requests) * mib}}, // 0 would be no limit
		{Delta: api.SizeDeltas{RAM: mib, Swap: -mib}},
		{Delta: api.SizeDeltas{ReadRate: mib}}, // unlimited
		{Delta: api.SizeDeltas{RAM: mib}, RAM: new(int64(128 * mib))},
	} {
		_, err := h.Set(ctx, "web", r)
		wantCode(t, err, api.CodeUsage)
	}
	_, err = h.ResizeVolumeBy(ctx, "data", -(64+requests)*mib)
	wantCode(t, err, api.CodeUsage)

	web, err := h.Container(ctx, "web")
	must(t, err)
	volumes, err := h.Volumes(ctx)
	must(t, err)
	acme, err := h.Project(ctx, "acme")
	must(t, err)
	hosts, err := h.Hosts(ctx)
	must(t, err)
	for what, added := range map[string]int64{
		"ram": web.Limits.RAM - 64*mib, "guarantee": web.Rules.Guarantee, "volume": volumes[0].Size - 64*mib,
		"quota": acme.RAM - 64*mib, "reserve": hosts[0].Reserve.RAM,
	} {
		if added != requests*mib {
			t.Errorf("%s grew by %s, want %dM", what, cluster.Bytes(added), requests)
		}
	}
}
