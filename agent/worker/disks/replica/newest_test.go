package replica_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// saveContainers copies the containers of a host, and returns a function that puts the copy back while the host is off.
func saveContainers(h *agenttest.Host) (restore func()) {
	dir := filepath.Join(h.T.TempDir(), "backup")
	agenttest.Eventually(h.T, "a backup",
		func() error { return errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(h.Engine.Dir))) })
	return func() {
		h.PowerOff()
		agenttest.Must(h.T, errors.Join(os.RemoveAll(h.Engine.Dir), os.CopyFS(h.Engine.Dir, os.DirFS(dir))))
	}
}

func TestNewerStandbyBecomesAnOrphan(t *testing.T) {
	t.Parallel()
	r := agenttest.NewPair(t)
	restore := saveContainers(r.Owner)
	r.Sync("new")
	r.Owner.Act("web", "stop", api.ActionRequest{})
	restore()
	r.Owner.Start()
	agenttest.Eventually(t, "--ha=false", func() error {
		_, err := r.Standby.Set(t.Context(), "web", api.SetRequest{"ha": false})
		return err
	})
	r.Standby.WantOrphans("web", "web-data")
	r.Standby.WantEvent(cluster.TypeStandbyDiverged, "writes that the copy on host2 lacks")
	images, _ := filepath.Glob(filepath.Join(r.Standby.Engine.Dir, "orphans", "*", "data", "*.img"))
	r.WantText(images, "new")
	r.Standby.Act("web", "start", api.ActionRequest{})
	found := r.Standby.WantOrphans("web", "web-data")
	adopted, err := r.Standby.AdoptOrphan(t.Context(), "host1", found[0].ID, cluster.AdoptOptions{Name: "newer"})
	if agenttest.Must(t, err); len(adopted.Volumes) != 1 || adopted.Volumes[0].Name == "web-data" {
		t.Errorf("it was adopted with the volumes %+v", adopted.Volumes)
	}
}

// A disk without a version cannot be ordered, so the owner goes on and the standby's copy is kept.
func TestDivergedStandbyIsNotOverwritten(t *testing.T) {
	t.Parallel()
	r := agenttest.NewPair(t)
	r.Owner.Act("web", "stop", api.ActionRequest{})
	owners, copies := r.Images(r.Owner), r.Copies()
	r.Owner.Stop()
	agenttest.Must(t, os.Remove(filepath.Join(r.Owner.Engine.Dir, fmt.Sprint(r.ID), "version")))
	r.WriteImages(owners, "other")
	r.Owner.Start()
	r.WantText(copies, "other")
	r.Standby.WantOrphans("web", "web-data")
	images, _ := filepath.Glob(filepath.Join(r.Standby.Engine.Dir, "orphans", "*", "data", "*.img"))
	r.WantText(images, "old")
}

func TestTrashKeepsTheStandbyOfADeadOwner(t *testing.T) {
	t.Parallel()
	r := agenttest.NewPair(t)
	h, ctx := r.Standby, t.Context()
	r.Owner.Act("web", "stop", api.ActionRequest{})
	images := r.Images(h)
	r.Owner.PowerOff()
	agenttest.WaitUntil(t, "the owner is down", func() bool { return !h.Node().Peers.Alive("host2") })
	_, err := h.Set(ctx, "web", api.SetRequest{"unbind": []string{"/srv"}})
	agenttest.WantError(t, err, api.CodeConflict, "must be kept")
	_, _ = h.Action(ctx, "web", "destroy", api.ActionRequest{})
	_, err = h.Restore(ctx, fmt.Sprint(r.ID), api.RestoreRequest{})
	agenttest.Must(t, err)
	_, err = h.Failover(ctx, "web", api.FailoverRequest{})
	agenttest.Must(t, err)
	r.WantText(images, "old")
}

func TestTrashDropsTheStandbyOfALiveOwner(t *testing.T) {
	t.Parallel()
	r := agenttest.NewPair(t)
	r.Owner.Act("web", "destroy", api.ActionRequest{})
	r.WantNoCopy()
	r.Standby.WantOrphans()
}

func TestLostCopyOfADeadOwner(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t, Lease: 3 * time.Second}
	l.Grow(2)
	r := l.Hosts[1].Replicate("web", time.Second)
	r.Write("synced")
	r.Owner.Act("web", "stop", api.ActionRequest{})
	agenttest.Must(t, r.Owner.Node().Syncer.SyncNow(t.Context(), r.ID))
	c, images, dir, st := r.Record(), r.Images(r.Standby), r.Copy().Dir, r.Standby.Node().Store
	r.Owner.Stop()
	agenttest.Must(t, os.Rename(dir, dir+".away"))
	// The loss may be reported first.
	_, _ = st.Commit(t.Context(), state.BeginFailover{ID: r.ID, Host: c.Host, Generation: c.Generation})
	agenttest.WaitUntil(t, "the loss is reported", func() bool { return st.State().Container(r.ID).HA.CopyLost })
	if now := st.State().Container(r.ID); now.HA.Ready || now.HA.Failover.Pending() ||
		now.History[len(now.History)-1].What != cluster.EventCopyLost {
		t.Errorf("after the loss it has %+v and the history %+v", now.HA, now.History)
	}
	agenttest.Must(t, st.State().CheckNoneCanFailOver(c.Host))

	agenttest.Must(t, os.Rename(dir+".away", dir))
	agenttest.WaitUntil(t, "the standby is ready again", func() bool { return st.State().Container(r.ID).HA.Ready })
	_, err := r.Standby.Failover(t.Context(), "web", api.FailoverRequest{})
	agenttest.Must(t, err)
	r.WantText(images, "synced")
}

func waitForFinalSync(r agenttest.Replicated) {
	agenttest.WaitUntil(r.T, "the final sync", func() bool { st, _ := r.Copy().Status(); return st.Final != "" })
}

// The version stays in the data directory, and only the image of one disk goes back.
func TestRestoredPoolDoesNotOverwriteTheStandby(t *testing.T) {
	t.Parallel()
	for disk, name := range []string{"layer", "volume"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := agenttest.NewPair(t)
			r.Owner.Act("web", "stop", api.ActionRequest{})
			r.Sync("new")
			restored, images := r.Images(r.Owner)[disk], r.Images(r.Standby)
			r.Owner.Stop()
			r.WriteImages([]string{restored}, "old")
			r.Owner.Engine.Integrity.Store(restored, runtime.RolledBack)
			r.Owner.Start()
			r.Standby.WaitForHA("web", "the sync is refused",
				func(ha api.HA) bool { return strings.Contains(ha.Error, "older than its standby") })
			_, _ = r.Standby.Action(t.Context(), "web", "start", api.ActionRequest{}) // it fails on the owner
			r.WaitForTakeover()
			r.WantText(images, "new")
		})
	}
}

func TestRestoredPoolCoversNoOtherCopy(t *testing.T) {
	t.Parallel()
	r := agenttest.NewPair(t)
	r.Owner.Act("web", "stop", api.ActionRequest{})
	r.Sync("new")
	waitForFinalSync(r)
	r.Owner.Engine.Integrity.Store(r.Images(r.Owner)[0], runtime.RolledBack)
	_, err := r.Standby.Set(t.Context(), "web", api.SetRequest{"ha": false})
	agenttest.Must(t, err)
	r.Standby.WantOrphans("web", "web-data")
}

func TestAlteredStandbyTakesOverOnlyWithForce(t *testing.T) {
	t.Parallel()
	r := agenttest.NewPair(t)
	r.Owner.Act("web", "stop", api.ActionRequest{})
	r.Sync("new")
	changed := r.Copies()[1]
	r.Owner.PowerOff()
	r.Standby.Engine.Integrity.Store(changed, runtime.Changed)
	_, err := r.Standby.Failover(t.Context(), "web", api.FailoverRequest{})
	agenttest.WantError(t, err, api.CodeRefused, "was changed by another program")
	_, err = r.Standby.Failover(t.Context(), "web", api.FailoverRequest{Force: true})
	agenttest.Must(t, err)
}

func TestLastSyncRepairsTheAlteredStandbyOfAStoppedContainer(t *testing.T) {
	t.Parallel()
	r := agenttest.NewPair(t)
	r.Owner.Act("web", "stop", api.ActionRequest{})
	waitForFinalSync(r)
	images := r.Images(r.Standby)
	r.WriteImages(r.Copies()[:1], "damaged")
	r.Standby.Engine.Integrity.Store(r.Copies()[0], runtime.Changed)
	_, err := r.Standby.Failover(t.Context(), "web", api.FailoverRequest{})
	agenttest.Must(t, err)
	r.WantText(images, "old")
	r.Standby.WantEvent(cluster.TypeStorageMismatch, "is compared")
}

func TestSavedMemoryDoesNotRunOnRestoredDisks(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
	layer := h.Engine.ImagePaths(c.ID, nil)[0]
	h.Engine.Integrity.Store(layer, runtime.Unproven) // a mark removes that
	h.Act("web", "suspend", api.ActionRequest{})
	if _, isUnmarked := h.Engine.Integrity.Load(layer); isUnmarked {
		t.Error("the suspend has not marked the disk")
	}
	h.Engine.Integrity.Store(layer, runtime.RolledBack)
	h.WantRejected("web", "resume", api.ActionRequest{}, api.CodeFailed, "older than that memory", "stop --force web")
	h.Engine.Integrity.Store(layer, runtime.Diverged)
	h.WantRejected("web", "resume", api.ActionRequest{}, api.CodeFailed, "has mounted its disks", "stop --force web")
	h.Act("web", "stop", api.ActionRequest{Force: true})
	h.Act("web", "start", api.ActionRequest{})

	h.Act("web", "sleep", api.ActionRequest{})
	h.Engine.Integrity.Store(layer, runtime.RolledBack)
	h.Engine.SendPacket(c.ID, "hello")
	h.WaitForState("web", cluster.Running, 1)
}

func TestDiskThatWasMountedByHandDoesNotOverwriteTheStandby(t *testing.T) {
	t.Parallel()
	r := agenttest.NewPair(t)
	r.Owner.Act("web", "stop", api.ActionRequest{})
	r.Sync("new")
	waitForFinalSync(r)
	r.Owner.Engine.Integrity.Store(r.Images(r.Owner)[0], runtime.Diverged)
	r.WriteImages(r.Images(r.Owner)[:1], "old")
	r.Owner.Act("web", "start", api.ActionRequest{})
	r.Standby.WantOrphans("web", "web-data")
}
