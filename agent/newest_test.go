package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// newPair returns a container on host2 whose standby is never replaced. It is on host1, the only voter.
func newPair(t *testing.T) replicated {
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}, lease: 3 * time.Second}
	l.grow(2)
	r := l.hosts[1].replicate("web", time.Second)
	r.sync("old")
	return r
}

func (r replicated) sync(text string) {
	r.t.Helper()
	r.write(text)
	must(r.t, r.owner.node().syncer.SyncNow(r.t.Context(), r.id))
	r.wantText(r.copies(), text)
}

// jam makes the writes to the standby copy fail until the returned function is called.
func (r replicated) jam() (undo func()) {
	names := []string{filepath.Join(r.copy().Dir, "journal.part"), filepath.Join(r.copy().Dir, "probe")}
	for _, name := range names {
		eventually(r.t, "no sync is being received", func() error { return os.MkdirAll(filepath.Join(name, "jam"), 0o700) })
	}
	return func() { must(r.t, errors.Join(os.RemoveAll(names[0]), os.RemoveAll(names[1]))) }
}

func (h *testHost) wantEvent(kind cluster.EventType, says ...string) {
	h.t.Helper()
	eventually(h.t, "the event "+string(kind), func() error {
		events, err := h.Events(h.t.Context(), api.EventQuery{})
		if !slices.ContainsFunc(events, func(e api.Event) bool {
			return e.Type == kind && !slices.ContainsFunc(says, func(s string) bool { return !strings.Contains(e.Detail, s) })
		}) {
			return errors.Join(err, fmt.Errorf("there are only %+v", events))
		}
		return nil
	})
}

// saveContainers copies the containers of a host, and returns a function that puts the copy back while the host is off.
func (h *testHost) saveContainers() (restore func()) {
	dir := filepath.Join(h.t.TempDir(), "backup")
	eventually(h.t, "a backup", func() error { return errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(h.engine.dir))) })
	return func() {
		h.powerOff()
		must(h.t, errors.Join(os.RemoveAll(h.engine.dir), os.CopyFS(h.engine.dir, os.DirFS(dir))))
	}
}

func TestStaleStandbyWaitsForTheOwner(t *testing.T) {
	t.Parallel()
	r := newPair(t)
	h, ctx := r.standby, t.Context()
	_, err := h.Set(ctx, "web", api.SetRequest{MaxLagMS: new(int64(500))})
	wantError(t, err, api.CodeUsage, "below the RPO")
	_, err = h.Set(ctx, "web", api.SetRequest{MaxLagMS: new(int64(1000))})
	must(t, err)
	undo := r.jam()
	r.write("new")
	r.waitFor("the standby is stale", func(c *cluster.Container) bool { return c.HA.Stale })
	images := r.images(h)
	r.owner.powerOff()
	undo()
	h.waitForHA("web", "it waits", func(ha api.HA) bool {
		return strings.Contains(ha.Warning, "waits for its owner host2") && strings.Contains(ha.Warning, "failover --force web")
	})
	h.wantEvent(cluster.TypeFailoverBlocked, "more than the maximum lag of 1s")
	_, err = h.Failover(ctx, "web", api.FailoverRequest{})
	wantError(t, err, api.CodeRefused, "maximum lag")

	c, err := h.Failover(ctx, "web", api.FailoverRequest{Force: true})
	if must(t, err); c.Host != "host1" || c.HA.Left.LossMS < 1000 {
		t.Errorf("it is on %s, and has left %+v", c.Host, c.HA.Left)
	}
	r.wantText(images, "old")
	h.wantEvent(cluster.TypeFailoverDone, "of writes stayed behind in an orphan on host2", "24 hours")
	h.waitForHA("web", "the old copy is named", func(ha api.HA) bool { return strings.Contains(ha.OldCopy, "24 hours once it is back") })
	r.owner.start()
	h.waitForHA("web", "the orphan is named", func(ha api.HA) bool { return strings.Contains(ha.OldCopy, "has them until") })
}

func TestOwnerThatReturnsEndsTheWait(t *testing.T) {
	t.Parallel()
	r := newPair(t)
	undo := r.jam()
	r.write("new")
	r.owner.powerOff()
	r.standby.waitForHA("web", "the takeover is blocked", func(ha api.HA) bool { return ha.Failover.Blocked != "" })
	r.owner.start()
	r.waitUntil("it runs on its owner", func() bool { return r.owner.engine.sends(r.id) })
	undo()
	r.wantText(r.copies(), "new")
	r.standby.wantOrphans()
}

func TestRestoredOwnerFailsOverToTheNewerStandby(t *testing.T) {
	t.Parallel()
	for _, part := range []string{"", runtime.Volumes} {
		r := newPair(t)
		dir := r.owner.engine.dir
		backup := filepath.Join(t.TempDir(), "backup")
		must(t, os.CopyFS(backup, os.DirFS(filepath.Join(dir, part))))
		r.sync("new")
		r.owner.act("web", "stop", api.ActionRequest{})
		r.owner.powerOff()
		must(t, errors.Join(os.RemoveAll(filepath.Join(dir, part)), os.CopyFS(filepath.Join(dir, part), os.DirFS(backup))))
		r.owner.start()
		starts := r.owner.engine.startCount()
		r.standby.waitForHA("web", "the sync is refused", func(ha api.HA) bool { return strings.Contains(ha.Error, "older than its standby") })
		_, _ = r.standby.Action(t.Context(), "web", "start", api.ActionRequest{})
		if r = r.waitForTakeover(); r.standby.engine.startCount() != starts {
			t.Error("it ran on the restored disks")
		}
		r.wantText(r.images(r.owner), "new")
	}
}

func TestNewerStandbyBecomesAnOrphan(t *testing.T) {
	t.Parallel()
	r := newPair(t)
	restore := r.owner.saveContainers()
	r.sync("new")
	r.owner.act("web", "stop", api.ActionRequest{})
	restore()
	r.owner.start()
	eventually(t, "--ha=false", func() error {
		_, err := r.standby.Set(t.Context(), "web", api.SetRequest{HA: new(false)})
		return err
	})
	r.standby.wantOrphans("web", "web-data")
	r.standby.wantEvent(cluster.TypeStandbyDiverged, "writes that the copy on host2 lacks")
	images, _ := filepath.Glob(filepath.Join(r.standby.engine.dir, "orphans", "*", "data", "*.img"))
	r.wantText(images, "new")
	r.standby.act("web", "start", api.ActionRequest{})
	found := r.standby.wantOrphans("web", "web-data")
	adopted, err := r.standby.AdoptOrphan(t.Context(), "host1", found[0].ID, cluster.AdoptOptions{Name: "newer"})
	if must(t, err); len(adopted.Volumes) != 1 || adopted.Volumes[0].Name == "web-data" {
		t.Errorf("it was adopted with the volumes %+v", adopted.Volumes)
	}
}

func TestRestoredVolumeIsNoticedWithoutTheStandby(t *testing.T) {
	t.Parallel()
	l, hosts := newLeaseCluster(t, 3)
	r := hosts[0].replicate("web", time.Second)
	r.sync("old")
	file := filepath.Join(filepath.Dir(r.images(r.owner)[1]), "version")
	old, err := os.ReadFile(file)
	must(t, err)
	r.sync("new")
	r.waitFor("the new version is committed", func(c *cluster.Container) bool {
		return cluster.Version(old).Compare(c.HA.Synced.At(1)) == cluster.Older
	})
	r.owner.act("web", "stop", api.ActionRequest{})
	for _, h := range hosts { // so that the standby is not replaced
		_, err := l.leader().node().store.Commit(t.Context(), state.SetHostState{Name: h.cfg.Name, State: cluster.HostCordoned})
		must(t, err)
	}
	r.standby.stop()
	must(t, os.WriteFile(file, old, 0o600))
	l.leader()
	r.owner.wantRejected("web", "start", api.ActionRequest{}, api.CodeFailed, "older than its standby")
}

// A disk without a version cannot be ordered, so the owner goes on and the standby's copy is kept.
func TestDivergedStandbyIsNotOverwritten(t *testing.T) {
	t.Parallel()
	r := newPair(t)
	r.owner.act("web", "stop", api.ActionRequest{})
	owners, copies := r.images(r.owner), r.copies()
	r.owner.stop()
	must(t, os.Remove(filepath.Join(r.owner.engine.dir, fmt.Sprint(r.id), "version")))
	r.writeTo(owners, "other")
	r.owner.start()
	r.wantText(copies, "other")
	r.standby.wantOrphans("web", "web-data")
	images, _ := filepath.Glob(filepath.Join(r.standby.engine.dir, "orphans", "*", "data", "*.img"))
	r.wantText(images, "old")
}

func TestTrashKeepsTheStandbyOfADeadOwner(t *testing.T) {
	t.Parallel()
	r := newPair(t)
	h, ctx := r.standby, t.Context()
	r.owner.act("web", "stop", api.ActionRequest{})
	images := r.images(h)
	r.owner.powerOff()
	r.waitUntil("the owner is down", func() bool { return !h.node().peers.Alive("host2") })
	_, err := h.Set(ctx, "web", api.SetRequest{MountDel: []string{"/srv"}})
	wantError(t, err, api.CodeConflict, "must be kept")
	_, _ = h.Action(ctx, "web", "destroy", api.ActionRequest{})
	_, err = h.Restore(ctx, fmt.Sprint(r.id), api.RestoreRequest{})
	must(t, err)
	_, err = h.Failover(ctx, "web", api.FailoverRequest{})
	must(t, err)
	r.wantText(images, "old")
}

func TestTrashDropsTheStandbyOfALiveOwner(t *testing.T) {
	t.Parallel()
	r := newPair(t)
	r.owner.act("web", "destroy", api.ActionRequest{})
	r.wantNoCopy()
	r.standby.wantOrphans()
}

func TestFailedDisk(t *testing.T) {
	t.Parallel()
	r := newPair(t)
	plain := r.owner.withData("plain")
	r.write("unsynced")
	broken := r.owner
	broken.engine.set(func(e *fakeEngine) {
		e.diskFault = runtime.DiskFault{Reason: "the host's disk is full", ReadOnly: true}
	})
	r = r.waitForTakeover()
	r.wantText(r.images(r.owner), "unsynced") // the disk could still be read
	eventually(t, "the other container has failed", func() error {
		c, err := r.owner.Container(t.Context(), "plain")
		if c.State != cluster.Failed || !strings.Contains(c.Detail, "failed on host2: the host's disk is full") || broken.engine.runs(plain.ID) {
			return errors.Join(err, fmt.Errorf("it is %s: %s", c.State, c.Detail))
		}
		return nil
	})
	broken.engine.set(func(e *fakeEngine) { e.diskFault = runtime.DiskFault{} })
	r.owner.act("plain", "start", api.ActionRequest{})
}

func TestStandbyWhoseSyncsKeepFailingIsReplaced(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 3)
	r := hosts[0].replicate("web", time.Second)
	r.standby.engine.set(func(e *fakeEngine) { e.imageErr = syscall.ENOSPC })
	r.jam()
	r.write("new")
	r.waitFor("another standby is ready", func(c *cluster.Container) bool { return c.HA.Ready && c.HA.Standby != r.standby.cfg.Name })
}

// The failover's old copy has expired, but the new owner is down.
func TestOldCopyOutlastsItsTimeWhileTheOwnerIsDown(t *testing.T) {
	t.Parallel()
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}, lease: 3 * time.Second}
	l.grow(2)
	h := l.hosts[0]
	r := h.replicate("web", time.Hour)
	h.act("web", "stop", api.ActionRequest{})
	_, err := h.Failover(t.Context(), "web", api.FailoverRequest{})
	must(t, err)
	expiry := h.node().orphans.Expiry
	for _, o := range h.wantOrphans("web", "web-data") {
		must(t, expiry.Guard.Store.AddAge(o.ID, 25*time.Hour))
	}
	r.standby.stop()
	must(t, expiry.Tick(t.Context()))
	h.wantOrphans("web", "web-data")
	r.standby.start()
	r.waitUntil("the old copy expires", func() bool {
		left, _ := expiry.Guard.Store.OrphanIDs()
		return expiry.Tick(t.Context()) == nil && len(left) == 0
	})
}
