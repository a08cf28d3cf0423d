package ownership_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// takeOver commits the failover of a container to h, and gives h the data that its standby would have.
func takeOver(h *agenttest.Host, id int) {
	h.T.Helper()
	st, rpo, off := h.Cluster.Leader().Node().Store, int64(5000), int64(0)
	agenttest.Eventually(h.T, "the failover", func() error { // the leader's own duties may interfere
		if c := st.State().Container(id); c.HA.CopyLost { // the standby has noticed that it has no copy
			_, _ = st.Commit(h.T.Context(), state.AssignStandby{ID: id, Serial: c.HA.Serial})
		}
		_, err := st.Commit(h.T.Context(),
			state.SetContainer{
				ID: id, Labels: map[string]string{"to": h.Config.Name},
				Values: cluster.Values{"rpo": cluster.Millis(rpo)},
			})
		for step := 0; err == nil && step < 4; step++ {
			s := st.State()
			c := s.Container(id)
			if step == 3 {
				moved := *c
				moved.Generation++
				record, volume := s.ContainerRecord(&moved), s.VolumeRecord(s.Volume(c.Mounts[0].Volume))
				volume.Generation++
				owners := ownership.Store{Dir: h.Engine.Dir}
				agenttest.Must(h.T, errors.Join(owners.Write(record), owners.Write(volume),
					h.Engine.CreateData(runtime.Spec{ID: id, Mounts: spec.Mounts(c)})))
			}
			_, err = st.Commit(h.T.Context(), []state.Command{
				state.AssignStandby{ID: id, Host: h.Config.Name, Serial: c.HA.Serial},
				state.ReportStandby{
					ID: id, Host: c.Host, Generation: c.Generation, Serial: c.HA.Serial, Layout: c.DiskLayout(),
				},
				state.BeginFailover{ID: id, Host: c.Host, Generation: c.Generation, Forced: true},
				state.CommitFailover{ID: id, Host: h.Config.Name, Attempt: c.HA.Attempts, At: time.Now()},
			}[step])
		}
		return err
	})
	_, err := st.Commit(h.T.Context(),
		state.SetContainer{
			ID: id, Labels: map[string]string{"to": ""}, Values: cluster.Values{"rpo": cluster.Millis(off)},
		})
	agenttest.Must(h.T, err)
}

func TestReturningHostKeepsItsOldCopy(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	ctx, stays, returns := t.Context(), hosts[0], hosts[1]
	web, db := returns.RunWithData("web"), returns.RunWithData("db")
	returns.Stop()
	stays.Stop() // it would take the data of the standby for an orphan
	stays.Start()
	takeOver(stays, web.ID)
	takeOver(stays, db.ID)
	starts := returns.Engine.StartCount()
	returns.Start()
	agenttest.Eventually(t, "the old copies are killed", func() error {
		if returns.Engine.Runs(web.ID) || returns.Engine.Runs(db.ID) || returns.Engine.StartCount() != starts {
			return errors.New("one of them runs")
		}
		return nil
	})
	var kept []api.Orphan
	agenttest.Eventually(t, "the orphans", func() error {
		list, err := stays.Orphans(ctx)
		kept = slices.DeleteFunc(list.Orphans, func(o api.Orphan) bool { return o.Host != "host2" })
		if err == nil && len(kept) != 4 {
			err = fmt.Errorf("got %+v", kept)
		}
		return err
	})
	for _, o := range kept {
		if left := time.Until(o.Expires); !strings.Contains(o.Reason, "failed over to host1") || left < 23*time.Hour ||
			left > 25*time.Hour {
			t.Errorf("orphan %s has the reason %q and expires in %v", o.ID, o.Reason, left)
		}
	}
	sweeper := returns.Node().Orphans
	if seeds, err := sweeper.Guard.Seeds(ctx, sweeper.Store.State().Container(web.ID)); err != nil || len(seeds) != 2 ||
		!strings.Contains(seeds[""], "/web-") {
		t.Errorf("the seeds are %v: %v", seeds, err)
	}
	i := slices.IndexFunc(kept, func(o api.Orphan) bool { return o.Name == "web" })
	adoption, err := stays.AdoptOrphan(ctx, "host2", kept[i].ID, cluster.AdoptOptions{Name: "web-old"})
	agenttest.Must(t, err)
	stays.Act("web-old", "start", api.ActionRequest{})
	returns.WantData(adoption.Container, "web")

	expiry := *sweeper.Expiry
	expiry.Retention = 2 * time.Minute
	tick := func(want int) error {
		agenttest.Must(t, expiry.Tick(ctx))
		if ids, err := expiry.Guard.Store.OrphanIDs(); err != nil || len(ids) != want {
			return fmt.Errorf("the orphans are %v, want %d: %v", ids, want, err)
		}
		return nil
	}
	agenttest.Must(t, errors.Join(tick(2), tick(2)))
	// An expired orphan stays until the new owner has proven its copy.
	agenttest.Eventually(t, "the old copy expires", func() error { return tick(0) })
}

// The failover's old copy has expired, but the new owner is down.
func TestOldCopyOutlastsItsTimeWhileTheOwnerIsDown(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t, Lease: 3 * time.Second}
	l.Grow(2)
	h := l.Hosts[0]
	r := h.Replicate("web", time.Hour)
	h.Act("web", "stop", api.ActionRequest{})
	_, err := h.Failover(t.Context(), "web", api.FailoverRequest{})
	agenttest.Must(t, err)
	expiry := h.Node().Orphans.Expiry
	for _, o := range h.WantOrphans("web", "web-data") {
		agenttest.Must(t, expiry.Guard.Store.AddAge(o.ID, 25*time.Hour))
	}
	r.Standby.Stop()
	agenttest.Must(t, expiry.Tick(t.Context()))
	h.WantOrphans("web", "web-data")
	r.Standby.Start()
	agenttest.WaitUntil(t, "the old copy expires", func() bool {
		left, _ := expiry.Guard.Store.OrphanIDs()
		return expiry.Tick(t.Context()) == nil && len(left) == 0
	})
}
