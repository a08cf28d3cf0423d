package ownership_test

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// startOver deletes the raft logs of two hosts, and forms a new cluster of them.
func startOver(first, second *agenttest.Host) {
	t := first.T
	t.Helper()
	second.Stop()
	first.ResetCluster()
	second.ResetCluster()
	_, err := first.Init(t.Context(), api.InitRequest{})
	agenttest.Must(t, err)
	join := api.JoinRequest{Address: first.Config.Advertise, Token: first.JoinToken(time.Hour)}
	_, err = second.Join(t.Context(), join)
	agenttest.Must(t, err)
}

// liveCopy chooses among the orphans of one name by the rules in docs/recovery.md, which must leave no tie.
func liveCopy(t *testing.T, all []api.Orphan, name string) api.Orphan {
	t.Helper()
	candidates := slices.DeleteFunc(slices.Clone(all), func(o api.Orphan) bool {
		if o.Name != name {
			return true
		}
		isStandby := strings.HasPrefix(o.Reason, "a standby copy")
		isOld := strings.Contains(o.Reason, "failed over")
		return isStandby || isOld || o.Record.Incoming
	})
	if len(candidates) == 0 {
		t.Fatalf("the rules leave none of %+v", all)
	}

	newestFirst := func(a, b api.Orphan) int {
		return cmp.Or(b.Record.Created.Compare(a.Record.Created), cmp.Compare(b.Record.Generation, a.Record.Generation))
	}
	slices.SortFunc(candidates, newestFirst)
	if len(candidates) > 1 && newestFirst(candidates[0], candidates[1]) == 0 {
		t.Fatalf("the rules do not decide among %+v", candidates)
	}
	return candidates[0]
}

// failOver moves the container "web" to its standby.
func failOver(r agenttest.Replicated) agenttest.Replicated {
	r.T.Helper()
	_, err := r.Standby.Failover(r.T.Context(), "web", api.FailoverRequest{})
	agenttest.Must(r.T, err)
	return r.WaitForTakeover()
}

// Each case also has an earlier container of that name in the trash.
func TestRemedyForOrphansOfOneName(t *testing.T) {
	testenv.NeedLong(t)
	t.Parallel()
	for name, c := range map[string]struct {
		copies  int // of the later container
		history func(agenttest.Replicated) agenttest.Replicated
	}{
		"a standby": {2, func(r agenttest.Replicated) agenttest.Replicated { return r }},
		"an owner that missed the failover": {2, func(r agenttest.Replicated) agenttest.Replicated {
			r.Owner.PowerOff()
			return failOver(r)
		}},
		"old copies on both hosts": {4, func(r agenttest.Replicated) agenttest.Replicated {
			for range 2 {
				r = failOver(r)
				r.WaitFor("it has a new standby", func(c *cluster.Container) bool { return c.HA.Ready })
			}
			return r
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := &agenttest.Cluster{T: t, Lease: 3 * time.Second}
			l.Grow(2)
			h := l.Hosts[0]
			h.RunOn("host1", "web", 64<<20)
			h.Act("web", "destroy", api.ActionRequest{})
			r := l.Hosts[1].Replicate("web", time.Hour)
			r.Sync("old")
			r = c.history(r)
			r.Standby.Stop()
			r.Write("live")

			startOver(r.Owner, r.Standby)
			layers := slices.Repeat([]string{"web"}, c.copies+1)
			volumes := slices.Repeat([]string{"web-data"}, c.copies)
			live := liveCopy(t, h.WantOrphans(slices.Concat(layers, volumes)...), "web")
			adoption, err := h.AdoptOrphan(t.Context(), live.Host, live.ID, cluster.AdoptOptions{})
			agenttest.Must(t, err)
			h.Act("web", "start", api.ActionRequest{})
			r.ID = adoption.Container.ID
			r.Owner.WaitForState("web", cluster.Running, 0)
			r.WantText(r.Images(r.Owner), "live")
		})
	}
}
