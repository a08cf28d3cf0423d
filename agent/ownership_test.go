package agent

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// withData starts a container on a host with a volume of the same name. Both get a file "mark" that holds the name.
func (h *testHost) withData(name string) api.Container {
	h.t.Helper()
	_, err := h.CreateVolume(h.t.Context(), api.VolumeRequest{Name: name + "-data"})
	must(h.t, err)
	c, err := h.Create(h.t.Context(), api.CreateRequest{
		Name: name, Template: "tiny", Host: h.cfg.Name, Limits: cluster.Limits{RAM: 64 << 20}, Start: true,
		Mounts: []cluster.Mount{{Volume: name + "-data", Path: "/srv"}}, Labels: map[string]string{"tier": "gold"},
	})
	must(h.t, err)
	for _, dir := range h.dataOf(&c) {
		must(h.t, os.WriteFile(filepath.Join(dir, "mark"), []byte(name), 0o600))
	}
	return c
}

// dataOf returns the directories of a container's layer and first volume.
func (h *testHost) dataOf(c *api.Container) []string {
	return []string{
		filepath.Join(h.engine.dir, fmt.Sprint(c.ID), "layer"), filepath.Join(h.engine.dir, "volumes", c.Mounts[0].Source),
	}
}

func (h *testHost) wantData(c *api.Container, mark string) {
	h.t.Helper()
	for _, dir := range h.dataOf(c) {
		if got, err := os.ReadFile(filepath.Join(dir, "mark")); string(got) != mark {
			h.t.Errorf("%s has the mark %q, want %q: %v", dir, got, mark, err)
		}
	}
}

// wantOrphans waits until the cluster has exactly the orphans with these names, and returns them sorted by name.
func (h *testHost) wantOrphans(names ...string) (found []api.Orphan) {
	h.t.Helper()
	eventually(h.t, "the orphans", func() error {
		list, err := h.Orphans(h.t.Context())
		found = list.Orphans
		slices.SortFunc(found, func(a, b api.Orphan) int { return strings.Compare(a.Name, b.Name) })
		if err == nil && !slices.EqualFunc(found, names, func(o api.Orphan, name string) bool { return o.Name == name }) {
			err = fmt.Errorf("got %+v, want %v", list, names)
		}
		return err
	})
	return found
}

// resetCluster restarts the agent without its cluster's identity and state. Containers keep running.
func (h *testHost) resetCluster() {
	h.t.Helper()
	h.stop()
	must(h.t, errors.Join(os.RemoveAll(h.agentPath("raft")), os.RemoveAll(h.agentPath("identity"))))
	h.start()
}

func TestJoinKeepsContainersOfAnotherCluster(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 1)
	ctx, stays := t.Context(), hosts[0]
	taken := stays.create("web", 64<<20)

	comes := l.host("host2")
	_, err := comes.Init(ctx, api.InitRequest{})
	must(t, err)
	template, err := comes.PutTemplate(ctx, "tiny", nil, strings.NewReader("another root under the same name"))
	must(t, err)
	old := comes.withData("web")
	comes.resetCluster()
	status, err := comes.Join(ctx, api.JoinRequest{Address: stays.cfg.Advertise, Token: stays.token(time.Hour)})
	must(t, err)
	if status.Hosts[1].Orphans != 2 || comes.engine.runs(old.ID) {
		t.Errorf("after the join: %d orphans, container running: %v", status.Hosts[1].Orphans, comes.engine.runs(old.ID))
	}
	orphan := stays.wantOrphans("web", "web-data")[0]
	_, err = stays.TemplateGC(ctx, api.CollectRequest{})
	must(t, err)
	if !comes.images.Has(template.Digest) {
		t.Fatal("template gc deleted the template of an orphan")
	}

	_, err = stays.AdoptOrphan(ctx, orphan.Host, orphan.ID, cluster.AdoptOptions{})
	wantError(t, err, api.CodeConflict, `the name "web" is taken`, "--name")
	adoption, err := stays.AdoptOrphan(ctx, orphan.Host, orphan.ID, cluster.AdoptOptions{Name: "web2"})
	must(t, err)
	c := adoption.Container
	if c.ID == taken.ID || c.Digest != template.Digest || c.Labels["tier"] != "gold" || len(adoption.Notes) != 2 {
		t.Errorf("adopted as %+v with the notes %q", c, adoption.Notes)
	}
	comes.wantData(c, "web")
	if now := stays.act("web2", "start", api.ActionRequest{}); now.State != cluster.Running {
		t.Errorf("it is %s: %s", now.State, now.Detail)
	}
	stays.wantOrphans()
}

// A new cluster on the same host reuses the CTID. The new container does not get the old one's files or memory.
func TestInitKeepsOldContainers(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 1)
	ctx, h := t.Context(), hosts[0]
	old := h.withData("web")
	h.act("web", "suspend", api.ActionRequest{})
	h.resetCluster()
	_, err := h.Init(ctx, api.InitRequest{})
	must(t, err)
	_, err = h.PutTemplate(ctx, "tiny", nil, strings.NewReader("a tiny root"))
	must(t, err)
	must(t, h.Call(ctx, api.RouteTemplateDelete.With("tiny"), nil, nil))
	_, err = h.PutTemplate(ctx, "tiny", nil, strings.NewReader("a newer root"))
	must(t, err)
	starts := h.engine.startCount()
	if c := h.create("new", 64<<20); c.ID != old.ID || h.engine.startCount() != starts+1 {
		t.Fatalf("the new container has CTID %d and was started %d times", c.ID, h.engine.startCount()-starts)
	}
	h.act("new", "destroy", api.ActionRequest{Now: true})
	orphans := h.wantOrphans("web", "web-data")
	if !h.images.Has(old.Digest) {
		t.Error("template rm deleted the template of an orphan")
	}
	if mark, err := os.ReadFile(filepath.Join(orphans[0].Path, "layer", "mark")); string(mark) != "web" {
		t.Errorf("the orphan has the mark %q: %v", mark, err)
	}

	must(t, h.RemoveOrphan(ctx, "host1", orphans[1].ID))
	if _, err := os.Stat(filepath.Dir(orphans[1].Path)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the deleted orphan is still on disk: %v", err)
	}
	wantCode(t, h.RemoveOrphan(ctx, "host1", orphans[1].ID), api.CodeNotFound)
	_, err = h.AdoptOrphan(ctx, "host1", orphans[0].ID, cluster.AdoptOptions{})
	wantError(t, err, api.CodeNotFound, "the data of volume web-data is not on host host1", "--unbind /srv")
	options := cluster.AdoptOptions{Unbind: []string{"/srv"}}
	_, err = h.AdoptOrphan(ctx, "host1", orphans[0].ID, options)
	wantError(t, err, api.CodeConflict, "--discard-memory")
	options.DiscardMemory = true
	_, err = h.AdoptOrphan(ctx, "host1", orphans[0].ID, options)
	must(t, err)
	if kept, _ := h.engine.Suspension(old.ID); kept != "" {
		t.Error("the discarded memory is still there")
	}
}

func TestRolledBackStateDeletesNothing(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 1)
	h, backup := hosts[0], filepath.Join(t.TempDir(), "raft")
	asleep := h.create("asleep", 64<<20)
	h.act("asleep", "stop", api.ActionRequest{})
	h.stop()
	must(t, exec.Command("cp", "-a", h.agentPath("raft"), backup).Run())
	h.start()
	l.leader()
	h.act("asleep", "start", api.ActionRequest{})
	h.act("asleep", "suspend", api.ActionRequest{})
	old := h.withData("web")
	h.stop()
	must(t, errors.Join(os.RemoveAll(h.agentPath("raft")), exec.Command("cp", "-a", backup, h.agentPath("raft")).Run()))
	must(t, os.RemoveAll(filepath.Join(h.cfg.RunDir, "containers"))) // the host reboots
	h.start()
	h.recover() // the only voter does not lead with a log that went back
	l.leader()
	eventually(t, "the memory that the state does not know is kept", func() error {
		c, err := h.Container(t.Context(), "asleep")
		if kept, _ := h.engine.Suspension(asleep.ID); err == nil && (c.Desired != cluster.WantSuspended || kept == "") {
			err = fmt.Errorf("it is wanted %s, and its memory is %q", c.Desired, kept)
		}
		return err
	})
	orphan := h.wantOrphans("web", "web-data")[0]
	adoption, err := h.AdoptOrphan(t.Context(), orphan.Host, orphan.ID, cluster.AdoptOptions{})
	must(t, err)
	c := adoption.Container
	if c.ID != old.ID || c.UIDBase != old.UIDBase || !slices.Equal(c.Addresses, old.Addresses) || len(adoption.Notes) > 0 {
		t.Errorf("adopted as %+v with the notes %q", c, adoption.Notes)
	}
	h.wantData(c, "web")
}

func TestRemovedHostReturnsWithItsData(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 2)
	ctx, stays, dead := t.Context(), hosts[0], hosts[1]
	old := dead.withData("db")
	dead.stop()
	eventually(t, "the list of what would be lost", func() error {
		loss, err := stays.PreviewRemoveHost(ctx, "host2")
		if err == nil && (len(loss.Containers) != 1 || len(loss.Volumes) != 1) {
			t.Fatalf("it is %+v", loss)
		}
		return err
	})
	l.removeDeadHost(stays, dead)
	_, err := stays.Create(ctx, api.CreateRequest{Name: "db", Template: "tiny", Limits: old.Limits, Mounts: old.Mounts})
	wantError(t, err, api.CodeConflict, "the data of volume db-data was lost with host host2")

	dead.start()
	dead.waitUntilLeft()
	_, err = dead.Join(ctx, api.JoinRequest{Address: stays.cfg.Advertise, Token: stays.token(time.Hour)})
	must(t, err)
	orphan := stays.wantOrphans("db", "db-data")[0]
	adoption, err := stays.AdoptOrphan(ctx, orphan.Host, orphan.ID, cluster.AdoptOptions{})
	must(t, err)
	dead.wantData(adoption.Container, "db")
	stays.act("db", "start", api.ActionRequest{})
}

// The copies that a migration leaves behind are deleted, and so is a volume that a user removes.
func TestProvenCopiesAreDeleted(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	ctx, from, to := t.Context(), hosts[0], hosts[1]
	c := from.withData("web")
	gone := func(h *testHost) {
		t.Helper()
		eventually(t, "the data on "+h.cfg.Name+" is deleted", func() error {
			for _, dir := range h.dataOf(&c) {
				if _, err := os.Stat(dir); err == nil {
					return errors.New(dir + " exists")
				}
			}
			return nil
		})
	}
	from.act("web", "stop", api.ActionRequest{})
	op, err := from.Migrate(ctx, "web", api.MigrateRequest{To: "host2"})
	must(t, err)
	from.finished(op.ID)
	gone(from)
	from.act("web", "start", api.ActionRequest{})
	from.act("web", "destroy", api.ActionRequest{Now: true})
	must(t, from.DeleteVolume(ctx, "web-data"))
	gone(to)
	from.wantOrphans()
}

func TestMissingDataFailsUntilItIsBack(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	_, hosts := newCluster(t, 1)
	ctx, h := t.Context(), hosts[0]
	c := h.withData("web")
	layer, volume := h.dataOf(&c)[0], h.dataOf(&c)[1]
	aside := filepath.Join(h.engine.dir, "aside")
	for _, path := range []string{filepath.Dir(layer), layer, volume, filepath.Join(filepath.Dir(layer), "owner.json")} {
		h.act("web", "stop", api.ActionRequest{})
		must(t, os.Rename(path, aside))
		_, err := h.Action(ctx, "web", "start", api.ActionRequest{})
		wantError(t, err, api.CodeFailed, path)
		if path != volume {
			_, err = h.Clone(ctx, "web", api.CloneRequest{MountDel: []string{"/srv"}})
			wantError(t, err, api.CodeFailed, path)
		}
		if _, err := os.Stat(path); err == nil {
			t.Fatalf("%s was created", path)
		}
		must(t, os.Rename(aside, path))
		eventually(t, "it starts without being asked again", func() error {
			h.node().reconciler.EnqueueAll() // as the reconciler does periodically
			if !h.engine.runs(c.ID) {
				return errors.New("it does not run")
			}
			return nil
		})
		h.wantData(&c, "web")
	}

	h.act("web", "stop", api.ActionRequest{})
	must(t, os.RemoveAll(filepath.Dir(layer)))
	_, err := h.Reinstall(ctx, "web", api.ReinstallRequest{Keep: []string{"/etc"}})
	wantError(t, err, api.CodeFailed, layer)
	_, err = h.Reinstall(ctx, "web", api.ReinstallRequest{})
	must(t, err)
	h.act("web", "start", api.ActionRequest{})
	h.wantOrphans()
}

// A directory without a record is never deleted, and can be adopted with a template.
func TestDirectoryWithoutRecord(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 1)
	h := hosts[0]
	must(t, os.MkdirAll(filepath.Join(h.engine.dir, "101", "layer", "old"), 0o755))
	h.create("web", 64<<20)
	orphan := h.wantOrphans("ct101")[0]
	_, err := h.AdoptOrphan(t.Context(), orphan.Host, orphan.ID, cluster.AdoptOptions{})
	wantError(t, err, api.CodeUsage, "--template")
	adoption, err := h.AdoptOrphan(t.Context(), orphan.Host, orphan.ID, cluster.AdoptOptions{Template: "tiny"})
	must(t, err)
	h.act("ct101", "start", api.ActionRequest{})
	_, err = os.Stat(filepath.Join(h.engine.dir, fmt.Sprint(adoption.Container.ID), "layer", "old"))
	must(t, err)
}

// takeOver commits the failover of a container to h, and gives h the data that its standby would have.
func (h *testHost) takeOver(id int) {
	h.t.Helper()
	st, rpo, off := h.lab.leader().node().store, int64(5000), int64(0)
	eventually(h.t, "the failover", func() error { // the leader's own duties may interfere
		if c := st.State().Container(id); c.HA.CopyLost { // the standby has noticed that it has no copy
			_, _ = st.Commit(h.t.Context(), state.AssignStandby{ID: id, Serial: c.HA.Serial})
		}
		_, err := st.Commit(h.t.Context(), state.SetContainer{ID: id, RPOMS: &rpo, Labels: map[string]string{"to": h.cfg.Name}})
		for step := 0; err == nil && step < 4; step++ {
			s := st.State()
			c := s.Container(id)
			if step == 3 {
				moved := *c
				moved.Generation++
				record, volume := s.ContainerRecord(&moved), s.VolumeRecord(s.Volume(c.Mounts[0].Volume))
				volume.Generation++
				owners := ownership.Store{Dir: h.engine.dir}
				must(h.t, errors.Join(owners.Write(record), owners.Write(volume), h.engine.createData(runtime.Spec{ID: id, Mounts: spec.Mounts(c)})))
			}
			_, err = st.Commit(h.t.Context(), []state.Command{
				state.AssignStandby{ID: id, Host: h.cfg.Name, Serial: c.HA.Serial},
				state.ReportStandby{ID: id, Host: c.Host, Generation: c.Generation, Serial: c.HA.Serial, Layout: c.DiskLayout()},
				state.BeginFailover{ID: id, Host: c.Host, Generation: c.Generation, Forced: true},
				state.CommitFailover{ID: id, Host: h.cfg.Name, Attempt: c.HA.Attempts, At: time.Now()},
			}[step])
		}
		return err
	})
	_, err := st.Commit(h.t.Context(), state.SetContainer{ID: id, RPOMS: &off, Labels: map[string]string{"to": ""}})
	must(h.t, err)
}

func TestReturningHostKeepsItsOldCopy(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	ctx, stays, returns := t.Context(), hosts[0], hosts[1]
	web, db := returns.withData("web"), returns.withData("db")
	returns.stop()
	stays.stop() // it would take the data of the standby for an orphan
	stays.start()
	stays.takeOver(web.ID)
	stays.takeOver(db.ID)
	starts := returns.engine.startCount()
	returns.start()
	eventually(t, "the old copies are killed", func() error {
		if returns.engine.runs(web.ID) || returns.engine.runs(db.ID) || returns.engine.startCount() != starts {
			return errors.New("one of them runs")
		}
		return nil
	})
	var kept []api.Orphan
	eventually(t, "the orphans", func() error {
		list, err := stays.Orphans(ctx)
		kept = slices.DeleteFunc(list.Orphans, func(o api.Orphan) bool { return o.Host != "host2" })
		if err == nil && len(kept) != 4 {
			err = fmt.Errorf("got %+v", kept)
		}
		return err
	})
	for _, o := range kept {
		if left := time.Until(o.Expires); !strings.Contains(o.Reason, "failed over to host1") || left < 23*time.Hour || left > 25*time.Hour {
			t.Errorf("orphan %s has the reason %q and expires in %v", o.ID, o.Reason, left)
		}
	}
	sweeper := returns.node().orphans
	if seeds, err := sweeper.Guard.Seeds(ctx, sweeper.Store.State().Container(web.ID)); err != nil || len(seeds) != 2 || !strings.Contains(seeds[""], "/web-") {
		t.Errorf("the seeds are %v: %v", seeds, err)
	}
	i := slices.IndexFunc(kept, func(o api.Orphan) bool { return o.Name == "web" })
	adoption, err := stays.AdoptOrphan(ctx, "host2", kept[i].ID, cluster.AdoptOptions{Name: "web-old"})
	must(t, err)
	stays.act("web-old", "start", api.ActionRequest{})
	returns.wantData(adoption.Container, "web")

	expiry := *sweeper.Expiry
	expiry.Retention = 2 * time.Minute
	for _, want := range []int{2, 2, 0} {
		must(t, expiry.Tick(ctx))
		if ids, err := expiry.Guard.Store.OrphanIDs(); err != nil || len(ids) != want {
			t.Fatalf("the orphans are %v, want %d: %v", ids, want, err)
		}
	}
}
