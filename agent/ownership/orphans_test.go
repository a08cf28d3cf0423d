package ownership_test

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
)

func TestJoinKeepsContainersOfAnotherCluster(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 1)
	ctx, stays := t.Context(), hosts[0]
	taken := stays.Run("web", 64<<20)

	comes := l.AddHost("host2")
	_, err := comes.Init(ctx, api.InitRequest{})
	agenttest.Must(t, err)
	template, err := comes.PutTemplate(ctx, "tiny", nil, strings.NewReader("another root under the same name"))
	agenttest.Must(t, err)
	old := comes.RunWithData("web")
	comes.ResetCluster()
	status, err := comes.Join(ctx, api.JoinRequest{Address: stays.Config.Advertise, Token: stays.JoinToken(time.Hour)})
	agenttest.Must(t, err)
	if status.Hosts[1].Orphans != 2 || comes.Engine.Runs(old.ID) {
		t.Errorf("after the join: %d orphans, container running: %v", status.Hosts[1].Orphans,
			comes.Engine.Runs(old.ID))
	}
	orphan := stays.WantOrphans("web", "web-data")[0]
	_, err = stays.TemplateGC(ctx, api.CollectRequest{})
	agenttest.Must(t, err)
	if !comes.TemplateStore.Has(template.Digest) {
		t.Fatal("template gc deleted the template of an orphan")
	}

	_, err = stays.AdoptOrphan(ctx, orphan.Host, orphan.ID, cluster.AdoptOptions{})
	agenttest.WantError(t, err, api.CodeConflict, `the name "web" is taken`, "--name")
	_, err = stays.CreateVolume(ctx, api.VolumeRequest{Name: "web-data"})
	agenttest.Must(t, err)
	_, err = stays.AdoptOrphan(ctx, orphan.Host, orphan.ID, cluster.AdoptOptions{Name: "web2"})
	agenttest.WantError(t, err, api.CodeConflict, "adopt this one first")
	volume := stays.WantOrphans("web", "web-data")[1]
	_, err = stays.AdoptOrphan(ctx, volume.Host, volume.ID, cluster.AdoptOptions{Name: "old-data"})
	agenttest.Must(t, err)
	adoption, err := stays.AdoptOrphan(ctx, orphan.Host, orphan.ID, cluster.AdoptOptions{Name: "web2"})
	agenttest.Must(t, err)
	c := adoption.Container
	if c.ID == taken.ID || c.Digest != template.Digest || c.Labels["tier"] != "gold" || len(adoption.Notes) != 2 {
		t.Errorf("adopted as %+v with the notes %q", c, adoption.Notes)
	}
	comes.WantData(c, "web")
	if now := stays.Act("web2", "start", api.ActionRequest{}); now.State != cluster.Running {
		t.Errorf("it is %s: %s", now.State, now.Detail)
	}
	stays.WantOrphans()
}

// A new cluster on the same host reuses the CTID. The new container does not get the old one's files or memory.
func TestInitKeepsOldContainers(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	ctx, h := t.Context(), hosts[0]
	old := h.RunWithData("web")
	_, err := h.Set(ctx, "web", api.SetRequest{"rm": true, "expires": cluster.MomentOf(time.Now().Add(time.Hour))})
	agenttest.Must(t, err)
	h.Act("web", "suspend", api.ActionRequest{})
	h.ResetCluster()
	_, err = h.Init(ctx, api.InitRequest{})
	agenttest.Must(t, err)
	_, err = h.PutTemplate(ctx, "tiny", nil, strings.NewReader("a tiny root"))
	agenttest.Must(t, err)
	agenttest.Must(t, h.Call(ctx, api.RouteTemplateDelete.With("tiny"), nil, nil))
	_, err = h.PutTemplate(ctx, "tiny", nil, strings.NewReader("a newer root"))
	agenttest.Must(t, err)
	starts := h.Engine.StartCount()
	if c := h.Run("new", 64<<20); c.ID != old.ID || h.Engine.StartCount() != starts+1 {
		t.Fatalf("the new container has CTID %d and was started %d times", c.ID, h.Engine.StartCount()-starts)
	}
	h.Act("new", "destroy", api.ActionRequest{Now: true})
	orphans := h.WantOrphans("web", "web-data")
	if !h.TemplateStore.Has(old.Digest) {
		t.Error("template rm deleted the template of an orphan")
	}
	if mark, err := os.ReadFile(filepath.Join(orphans[0].Path, "layer", "mark")); string(mark) != "web" {
		t.Errorf("the orphan has the mark %q: %v", mark, err)
	}

	agenttest.Must(t, h.RemoveOrphan(ctx, "host1", orphans[1].ID))
	if _, err := os.Stat(filepath.Dir(orphans[1].Path)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the deleted orphan is still on disk: %v", err)
	}
	agenttest.WantError(t, h.RemoveOrphan(ctx, "host1", orphans[1].ID), api.CodeNotFound)
	_, err = h.AdoptOrphan(ctx, "host1", orphans[0].ID, cluster.AdoptOptions{})
	agenttest.WantError(t, err, api.CodeNotFound, "the data of volume web-data is not on host host1", "--unbind /srv")
	options := cluster.AdoptOptions{Unbind: []string{"/srv"}}
	_, err = h.AdoptOrphan(ctx, "host1", orphans[0].ID, options)
	agenttest.WantError(t, err, api.CodeConflict, "--discard-memory")
	options.DiscardMemory = true
	_, err = h.AdoptOrphan(ctx, "host1", orphans[0].ID, options)
	agenttest.Must(t, err)
	if kept, _ := h.Engine.Suspension(old.ID); kept != "" {
		t.Error("the discarded memory is still there")
	}
	if c, err := h.Container(ctx, "web"); err != nil || c.Remove || c.Expires != "" {
		t.Errorf("the adopted container would be deleted again: %+v, %v", c, err)
	}
}

func TestRemovedHostReturnsWithItsData(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	ctx, stays, dead := t.Context(), hosts[0], hosts[1]
	old := dead.RunWithData("db")
	dead.Stop()
	agenttest.Eventually(t, "the list of what would be lost", func() error {
		loss, err := stays.PreviewRemoveHost(ctx, "host2")
		if err == nil && (len(loss.Containers) != 1 || len(loss.Volumes) != 1) {
			t.Fatalf("it is %+v", loss)
		}
		return err
	})
	l.RemoveDeadHost(stays, dead)
	_, err := stays.Create(ctx,
		api.CreateRequest{Spec: cluster.Spec{Name: "db", Template: "tiny", Limits: old.Limits, Mounts: old.Mounts}})
	agenttest.WantError(t, err, api.CodeConflict, "the data of volume db-data was lost with host host2")

	dead.Start()
	dead.WaitUntilLeft()
	_, err = dead.Join(ctx, api.JoinRequest{Address: stays.Config.Advertise, Token: stays.JoinToken(time.Hour)})
	agenttest.Must(t, err)
	orphan := stays.WantOrphans("db", "db-data")[0]
	adoption, err := stays.AdoptOrphan(ctx, orphan.Host, orphan.ID, cluster.AdoptOptions{})
	agenttest.Must(t, err)
	dead.WantData(adoption.Container, "db")
	stays.Act("db", "start", api.ActionRequest{})
}

// A directory without a record is never deleted, and can be adopted with a template.
func TestDirectoryWithoutRecord(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	h := hosts[0]
	agenttest.Must(t, os.MkdirAll(filepath.Join(h.Engine.Dir, "101", "layer", "old"), 0o755))
	h.Run("web", 64<<20)
	orphan := h.WantOrphans("ct101")[0]
	_, err := h.AdoptOrphan(t.Context(), orphan.Host, orphan.ID, cluster.AdoptOptions{})
	agenttest.WantError(t, err, api.CodeUsage, "--template")
	adoption, err := h.AdoptOrphan(t.Context(), orphan.Host, orphan.ID, cluster.AdoptOptions{Template: "tiny"})
	agenttest.Must(t, err)
	h.Act("ct101", "start", api.ActionRequest{})
	_, err = os.Stat(filepath.Join(h.Engine.Dir, fmt.Sprint(adoption.Container.ID), "layer", "old"))
	agenttest.Must(t, err)
}

func TestRemedyForAnOrphanWithoutItsNetwork(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	ctx, h := t.Context(), hosts[0]
	inner := api.Network{
		Name: "inner", Kind: cluster.NetworkOverlay, Pools: []cluster.AddressPool{{Prefix: "10.9.0.0/24"}},
	}
	_, err := h.CreateNetwork(ctx, inner)
	agenttest.Must(t, err)
	request := agenttest.Request("app", 0, 64<<20)
	request.Network = "inner"
	request.Start = true
	_, err = h.Create(ctx, request)
	agenttest.Must(t, err)
	h.ResetCluster()
	_, err = h.Init(ctx, api.InitRequest{})
	agenttest.Must(t, err)

	orphan := h.WantOrphans("app")[0]
	_, err = h.AdoptOrphan(ctx, orphan.Host, orphan.ID, cluster.AdoptOptions{})
	agenttest.WantError(t, err, api.CodeNotFound, "inner")
	_, err = h.CreateNetwork(ctx, inner)
	agenttest.Must(t, err)
	_, err = h.AdoptOrphan(ctx, orphan.Host, orphan.ID, cluster.AdoptOptions{})
	agenttest.Must(t, err)
	h.Act("app", "start", api.ActionRequest{})
}

func TestRemedyForATemplateOfALostHost(t *testing.T) {
	t.Parallel()
	tc, hosts := agenttest.NewCluster(t, 2)
	stays, lost := hosts[0], hosts[1]
	importOn := func(h *agenttest.Host) {
		_, err := h.PutTemplate(t.Context(), "rare", nil, strings.NewReader("a rare root"))
		agenttest.Must(t, err)
	}
	importOn(lost)
	lost.PowerOff()
	tc.RemoveDeadHost(stays, lost)
	importOn(stays)
	request := agenttest.Request("again", 0, 64<<20)
	request.Template = "rare"
	request.Start = true
	_, err := stays.Create(t.Context(), request)
	agenttest.Must(t, err)
	stays.WaitForState("again", cluster.Running, 0)
}
