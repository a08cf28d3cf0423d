package replica_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/compression"
)

// replicationOn returns what a host reports about the container.
func replicationOn(r agenttest.Replicated, h *agenttest.Host) (s api.Replication) {
	r.T.Helper()
	var all []api.Replication
	route := api.RoutePeerReplication.Query(map[string][]string{"ct": {fmt.Sprint(r.ID)}})
	agenttest.Must(r.T, r.Standby.Node().Peers.Call(r.T.Context(), h.Config.Name, route, nil, &all))
	if len(all) > 0 {
		s = all[0]
	}
	return s
}

func waitForStatus(r agenttest.Replicated, h *agenttest.Host, what string, cond func(api.Replication) bool) {
	r.T.Helper()
	agenttest.Eventually(r.T, what, func() error {
		if s := replicationOn(r, h); !cond(s) {
			return fmt.Errorf("got %+v", s)
		}
		return nil
	})
}

// hello returns the standby's first reply that contains want, to a host that claims to be the owner.
func hello(r agenttest.Replicated, from *agenttest.Host, c *cluster.Container, want string) string {
	r.T.Helper()
	header := http.Header{"Connection": {"Upgrade"}, "Upgrade": {"vzcluster-sync/1"}}
	res, err := from.Node().Peers.Do(r.T.Context(), r.Standby.Config.Name, api.RoutePeerStandby.With(r.ID), header, nil)
	agenttest.Must(r.T, err)
	defer res.Body.Close()
	const message = `{"created":%d,"generation":%d,"serial":%d,"layout":%q,"format":%d,"level":%d}` + "\n"
	fmt.Fprintf(res.Body.(io.Writer), message,
		c.Created.UnixNano(), c.Generation, c.HA.Serial, c.DiskLayout(), compression.Version, cluster.CurrentLevel)
	for replies := bufio.NewReader(res.Body); ; {
		line, err := replies.ReadString('\n')
		agenttest.Must(r.T, err)
		if strings.Contains(line, want) {
			return line
		}
	}
}

func TestCancelledSessionIsNoFailure(t *testing.T) {
	t.Parallel()
	r := agenttest.NewPair(t)
	// The owner reconnects, which cancels this session.
	if got := hello(r, r.Owner, r.Record(), `"error"`); !strings.Contains(got, `"ended":true`) {
		t.Errorf("the standby replies %s", got)
	}
	r.Sync("new")
}

func TestStandbyFollowsTheOwner(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	r := hosts[0].Replicate("web", time.Second)
	r.Write("one")
	r.WantText(r.Copies(), "one")
	if !r.Standby.TemplateStore.Has(r.Record().Digest) {
		t.Error("the standby is ready without the template")
	}
	if r.Owner.Node().Store.State().MayRemoveCopy(r.Record().Digest, r.Standby.Config.Name) == nil {
		t.Error("the standby's template may be deleted")
	}

	r.Standby.Stop()
	r.WaitFor("the lag is reported", func(c *cluster.Container) bool { return c.HA.Lagging })
	r.Standby.Start()
	r.Write("two")
	r.WantText(r.Copies(), "two")

	// At once, because a sync may be writing.
	agenttest.Must(t, os.Rename(r.Copy().Dir, filepath.Join(r.Standby.Config.DataDir, "away")))
	if _, usable := r.Standby.Node().Keeper.Describe(r.Record()); usable {
		t.Error("a deleted copy is usable")
	}
	r.WantText(r.Copies(), "two")
	waitForStatus(r, r.Standby, "the new copy is usable", func(s api.Replication) bool { return s.Usable })

	r.Owner.Act("web", "stop", api.ActionRequest{})
	agenttest.Eventually(t, "the final sync", func() error {
		if st, err := r.Copy().Status(); st.Final == "" {
			return errors.Join(err, errors.New("there is none"))
		}
		return nil
	})
	r.Write("three") // like 'vzcluster cp'
	r.WantText(r.Copies(), "three")

	layer := r.Images(r.Owner)[0]
	agenttest.Must(t, errors.Join(os.Remove(layer), os.RemoveAll(filepath.Join(filepath.Dir(layer), "layer"))))
	waitForStatus(r, r.Owner, "the missing layer is reported",
		func(s api.Replication) bool { return strings.Contains(s.Error, "is missing on") })
	r.WantText(r.Copies(), "three")

	off := int64(0)
	_, err := r.Owner.Node().Store.Commit(t.Context(),
		state.SetContainer{ID: r.ID, Values: cluster.Values{"rpo": cluster.Millis(off)}})
	agenttest.Must(t, err)
	r.WantNoCopy()
	r.Standby.WantOrphans("web", "web-data") // it was the last copy of the layer
}

func TestSessionBlocksNoOperation(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	r := hosts[0].Replicate("web", time.Hour)
	_, err := r.Owner.Snapshot(t.Context(), "web", api.SnapshotRequest{Name: "s1"})
	agenttest.Must(t, err)
	_, err = r.Owner.Reinstall(t.Context(), "web", api.ReinstallRequest{})
	agenttest.Must(t, err)
	r.Owner.Act("web", "start", api.ActionRequest{})
	r.Write("last")
	r.Owner.Act("web", "stop", api.ActionRequest{})
	r.WantText(r.Copies(), "last") // long before the next regular sync
}

func TestStandbyAcceptsOnlyTheOwner(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	r := hosts[0].Replicate("web", time.Hour)
	c, older := r.Record(), *r.Record()
	older.HA.Serial--
	replies := make(chan string, 2)
	go func() { replies <- hello(r, r.Standby, c, "") }()
	go func() { replies <- hello(r, r.Owner, &older, "") }()
	for range 2 {
		if got := <-replies; !strings.Contains(got, "does not know") {
			t.Errorf("got the reply %s", got)
		}
	}
	if got := hello(r, r.Owner, c, ""); !strings.Contains(got, `"usable":true`) {
		t.Errorf("the owner got the reply %s", got)
	}
}

func TestPromotedCopyHasTheLastSync(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	r := hosts[1].Replicate("web", time.Hour)
	r.Write("synced")
	agenttest.Must(t, r.Owner.Node().Syncer.SyncNow(t.Context(), r.ID))
	c := r.Record()
	images, owners := r.Images(r.Standby), r.Images(r.Owner)
	r.Owner.Stop()
	r.WriteImages(owners, "lost") // after the stop, because one more sync can follow SyncNow

	st := l.Leader().Node().Store
	agenttest.Eventually(t, "the failover", func() (err error) {
		if now := st.State().Container(r.ID); now.Host != r.Standby.Config.Name {
			_, _ = st.Commit(t.Context(),
				state.BeginFailover{ID: r.ID, Host: c.Host, Generation: c.Generation, Forced: true})
			_, err = st.Commit(t.Context(),
				state.CommitFailover{
					ID: r.ID, Host: c.HA.Standby, Attempt: st.State().Container(r.ID).HA.Attempts, At: time.Now(),
				})
		}
		return err
	})
	for range 2 {
		agenttest.Must(t, r.Standby.Node().Keeper.Promote(st.State().Container(r.ID)))
		r.WantText(images, "synced")
	}
	agenttest.Must(t, r.Standby.Node().Reconciler.Guard.Check(st.State().Container(r.ID), 0))

	r.Owner.Start() // it becomes the standby, and starts from its orphans
	r.Owner, r.Standby = r.Standby, r.Owner
	r.WaitFor("the new standby is ready", func(c *cluster.Container) bool { return c.HA.Ready })
	r.WantText(r.Copies(), "synced")
	if sent := replicationOn(r, r.Owner).Recent[0].Bytes; sent == 0 {
		t.Error("the lost writes were not overwritten")
	}
}

func TestCopyOfAForgottenContainerBecomesAnOrphan(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	r := hosts[1].Replicate("web", time.Hour)
	r.Write("kept")
	agenttest.Must(t, r.Owner.Node().Syncer.SyncNow(t.Context(), r.ID))
	r.Owner.Stop()
	r.Standby.ResetCluster()
	_, err := r.Standby.Init(t.Context(), api.InitRequest{})
	agenttest.Must(t, err)
	r.WantNoCopy()
	images, _ := filepath.Glob(filepath.Join(r.Standby.Config.ContainersDir(), "orphans", "*", "data", "*.img"))
	if len(images) != 2 {
		t.Fatalf("the orphans have the images %v", images)
	}
	r.WantText(images, "kept")
}

// The owner is lost after its standby was replaced, and before the new standby has a copy.
func TestReplacedCopyStaysUntilTheNewOneIsReady(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 3)
	hosts[0].WaitForThreeVoters()
	r := hosts[0].Replicate("web", time.Hour)
	r.Write("kept")
	agenttest.Must(t, r.Owner.Node().Syncer.SyncNow(t.Context(), r.ID))
	r.Owner.Act("web", "stop", api.ActionRequest{})
	c, next := r.Record(), hosts[1]
	if next == r.Standby {
		next = hosts[2]
	}
	r.Owner.Stop()
	agenttest.Eventually(t, "the standby is replaced", func() error {
		st := l.Leader().Node().Store
		if r.Standby.Node().Store.State().Container(r.ID).HA.Standby == next.Config.Name {
			return nil
		}
		_, err := st.Commit(t.Context(), state.AssignStandby{ID: r.ID, Serial: c.HA.Serial, Host: next.Config.Name})
		return errors.Join(err, errors.New("not yet"))
	})
	l.RemoveDeadHost(next, r.Owner)
	r.WantNoCopy()
	images, _ := filepath.Glob(filepath.Join(r.Standby.Config.ContainersDir(), "orphans", "*", "data", "*.img"))
	if len(images) != 2 {
		t.Fatalf("the orphans have the images %v", images)
	}
	r.WantText(images, "kept")
}

func TestPromotionKeepsTheRestOfAnIncompleteCopy(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	r := hosts[0].Replicate("web", time.Hour)
	r.Write("kept")
	agenttest.Must(t, r.Owner.Node().Syncer.SyncNow(t.Context(), r.ID))
	r.WantText(r.Copies(), "kept")
	c, st := r.Record(), r.Owner.Node().Store
	r.Standby.Stop()
	agenttest.Must(t, os.Remove(r.Copy().Image("")))
	agenttest.Eventually(t, "the failover", func() error {
		if r.Record().Host == c.HA.Standby {
			return nil
		}
		_, _ = st.Commit(t.Context(),
			state.BeginFailover{ID: r.ID, Host: c.Host, Generation: c.Generation, Forced: true})
		_, err := st.Commit(t.Context(),
			state.CommitFailover{ID: r.ID, Host: c.HA.Standby, Attempt: r.Record().HA.Attempts, At: time.Now()})
		return err
	})
	r.Standby.Start()
	var images []string
	agenttest.WaitUntil(t, "the volume is an orphan", func() bool {
		images, _ = filepath.Glob(filepath.Join(r.Standby.Config.ContainersDir(), "orphans", "*", "data", "*.img"))
		return len(images) == 1
	})
	r.WantText(images, "kept")
	r.WaitFor("the missing data is reported",
		func(c *cluster.Container) bool { return strings.Contains(c.Detail, "is missing on") })
}

func TestLostCopyIsNeverDeleted(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	h, ctx := hosts[0], t.Context()
	r := hosts[1].Replicate("web", time.Hour)
	r.Write("kept")
	r.Owner.Act("web", "stop", api.ActionRequest{})
	agenttest.Must(t, r.Owner.Node().Syncer.SyncNow(ctx, r.ID))
	r.WantText(r.Copies(), "kept")
	c, st := r.Record(), h.Node().Store
	r.Owner.Stop()
	agenttest.Must(t, os.Remove(r.Copy().Image(""))) // what is left must survive too
	_, err := st.Commit(ctx,
		state.ReportCopy{
			ID: c.ID, Host: c.HA.Standby, Generation: c.Generation, Serial: c.HA.Serial, Layout: c.DiskLayout(),
		})
	agenttest.Must(t, err)
	if _, err = h.Set(ctx, "web", api.SetRequest{"ha": false}); api.CodeOf(err) != api.CodeConflict {
		t.Errorf("--ha=false while the owner is down: %v", err)
	}

	_, err = st.Commit(ctx, state.SetContainer{ID: r.ID, Values: cluster.Values{"rpo": cluster.Millis(0)}})
	agenttest.Must(t, err)
	h.Cluster.RemoveDeadHost(h, r.Owner) // until then the rest waits for a proof
	r.WantNoCopy()
	images, _ := filepath.Glob(filepath.Join(h.Config.ContainersDir(), "orphans", "*", "data", "*.img"))
	if len(images) != 1 {
		t.Fatalf("the orphans have the images %v", images)
	}
	r.WantText(images, "kept")
}
