package agent

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/standby"
)

// replicated is a container with a volume and a ready standby.
type replicated struct {
	t              *testing.T
	id             int
	owner, standby *testHost
}

func (h *testHost) replicate(name string, rpo time.Duration) replicated {
	h.t.Helper()
	r, ms := replicated{t: h.t, id: h.withData(name).ID, owner: h}, rpo.Milliseconds()
	_, err := h.lab.leader().node().store.Commit(h.t.Context(), state.SetContainer{ID: r.id, RPOMS: &ms})
	must(h.t, err)
	r.waitFor("the standby is ready", func(c *cluster.Container) bool { return c.HA.Ready })
	r.standby = h.lab.named(r.record().HA.Standby)
	return r
}

func (l *testCluster) named(host string) *testHost {
	return l.hosts[slices.IndexFunc(l.hosts, func(h *testHost) bool { return h.cfg.Name == host })]
}

func (r replicated) record() *cluster.Container { return r.owner.node().store.State().Container(r.id) }

func (r replicated) waitFor(what string, cond func(*cluster.Container) bool) {
	r.t.Helper()
	eventually(r.t, what, func() error {
		if c := r.record(); c == nil || !cond(c) {
			return fmt.Errorf("got %+v", c)
		}
		return nil
	})
}

func (r replicated) copy() standby.Copy {
	return standby.Copy{Dir: filepath.Join(r.standby.cfg.ContainersDir(), runtime.Standbys, fmt.Sprint(r.id))}
}

func (r replicated) images(h *testHost) []string {
	return h.engine.ImagePaths(r.id, r.record().ReplicatedVolumes())
}

func (r replicated) copies() []string {
	return []string{r.copy().Image(""), r.copy().Image(r.record().ReplicatedVolumes()[0])}
}

// write puts a text at the start of each of the owner's images.
func (r replicated) write(text string) {
	r.t.Helper()
	r.writeTo(r.images(r.owner), text)
}

func (r replicated) writeTo(images []string, text string) {
	r.t.Helper()
	for _, image := range images {
		f, err := os.OpenFile(image, os.O_WRONLY, 0)
		must(r.t, err)
		_, err = f.WriteString(text + "\x00")
		must(r.t, errors.Join(err, f.Close()))
	}
}

func (r replicated) wantText(images []string, text string) {
	r.t.Helper()
	eventually(r.t, "the images contain "+text, func() error {
		for _, image := range images {
			if b, err := os.ReadFile(image); err != nil || !bytes.HasPrefix(b, []byte(text+"\x00")) {
				return errors.Join(err, fmt.Errorf("%s starts with %.20q", image, b))
			}
		}
		return nil
	})
}

// status returns what a host reports about the container.
func (r replicated) status(h *testHost) (s api.Replication) {
	r.t.Helper()
	var all []api.Replication
	route := api.RoutePeerReplication.Query(map[string][]string{"ct": {fmt.Sprint(r.id)}})
	must(r.t, r.standby.node().peers.Call(r.t.Context(), h.cfg.Name, route, nil, &all))
	if len(all) > 0 {
		s = all[0]
	}
	return s
}

func (r replicated) waitForStatus(h *testHost, what string, cond func(api.Replication) bool) {
	r.t.Helper()
	eventually(r.t, what, func() error {
		if s := r.status(h); !cond(s) {
			return fmt.Errorf("got %+v", s)
		}
		return nil
	})
}

func (r replicated) wantNoCopy() {
	r.t.Helper()
	eventually(r.t, "the copy is deleted", func() error {
		if _, err := os.Stat(r.copy().Dir); !errors.Is(err, fs.ErrNotExist) {
			return errors.New("it exists")
		}
		return nil
	})
}

// hello returns the standby's first reply to a host that claims to be the owner.
func (r replicated) hello(from *testHost, c *cluster.Container) string {
	r.t.Helper()
	header := http.Header{"Connection": {"Upgrade"}, "Upgrade": {"vzcluster-sync/1"}}
	res, err := from.node().peers.Do(r.t.Context(), r.standby.cfg.Name, api.RoutePeerStandby.With(r.id), header, nil)
	must(r.t, err)
	defer res.Body.Close()
	fmt.Fprintf(res.Body.(io.Writer), `{"created":%d,"generation":%d,"serial":%d,"layout":%q}`+"\n", c.Created.UnixNano(), c.Generation, c.HA.Serial, c.DiskLayout())
	line, err := bufio.NewReader(res.Body).ReadString('\n')
	must(r.t, err)
	return line
}

func TestStandbyFollowsTheOwner(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	r := hosts[0].replicate("web", time.Second)
	r.write("one")
	r.wantText(r.copies(), "one")
	if !r.standby.images.Has(r.record().Digest) {
		t.Error("the standby is ready without the template")
	}
	if r.owner.node().store.State().MayRemoveCopy(r.record().Digest, r.standby.cfg.Name) == nil {
		t.Error("the standby's template may be deleted")
	}

	r.standby.stop()
	r.waitFor("the lag is reported", func(c *cluster.Container) bool { return c.HA.Lagging })
	r.standby.start()
	r.write("two")
	r.wantText(r.copies(), "two")

	must(t, os.Rename(r.copy().Dir, filepath.Join(r.standby.cfg.DataDir, "away"))) // at once, because a sync may be writing
	if _, usable := r.standby.node().keeper.Describe(r.record()); usable {
		t.Error("a deleted copy is usable")
	}
	r.wantText(r.copies(), "two")
	r.waitForStatus(r.standby, "the new copy is usable", func(s api.Replication) bool { return s.Usable })

	r.owner.act("web", "stop", api.ActionRequest{})
	eventually(t, "the final sync", func() error {
		if st, err := r.copy().Status(); st.Final == "" {
			return errors.Join(err, errors.New("there is none"))
		}
		return nil
	})
	r.write("three") // like 'vzcluster cp'
	r.wantText(r.copies(), "three")

	layer := r.images(r.owner)[0]
	must(t, errors.Join(os.Remove(layer), os.RemoveAll(filepath.Join(filepath.Dir(layer), "layer"))))
	r.waitForStatus(r.owner, "the missing layer is reported", func(s api.Replication) bool { return strings.Contains(s.Error, "is missing on") })
	r.wantText(r.copies(), "three")

	off := int64(0)
	_, err := r.owner.node().store.Commit(t.Context(), state.SetContainer{ID: r.id, RPOMS: &off})
	must(t, err)
	r.wantNoCopy()
	r.standby.wantOrphans("web", "web-data") // it was the last copy of the layer
}

func TestSessionBlocksNoOperation(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	r := hosts[0].replicate("web", time.Hour)
	_, err := r.owner.Snapshot(t.Context(), "web", api.SnapshotRequest{Name: "s1"})
	must(t, err)
	_, err = r.owner.Reinstall(t.Context(), "web", api.ReinstallRequest{})
	must(t, err)
	r.owner.act("web", "start", api.ActionRequest{})
	r.write("last")
	r.owner.act("web", "stop", api.ActionRequest{})
	r.wantText(r.copies(), "last") // long before the next regular sync
}

func TestStandbyAcceptsOnlyTheOwner(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	r := hosts[0].replicate("web", time.Hour)
	c, older := r.record(), *r.record()
	older.HA.Serial--
	replies := make(chan string, 2)
	go func() { replies <- r.hello(r.standby, c) }()
	go func() { replies <- r.hello(r.owner, &older) }()
	for range 2 {
		if got := <-replies; !strings.Contains(got, "does not know") {
			t.Errorf("got the reply %s", got)
		}
	}
	if got := r.hello(r.owner, c); !strings.Contains(got, `"usable":true`) {
		t.Errorf("the owner got the reply %s", got)
	}
}

func TestPromotedCopyHasTheLastSync(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 2)
	r := hosts[1].replicate("web", time.Hour)
	r.write("synced")
	must(t, r.owner.node().syncer.SyncNow(t.Context(), r.id))
	c := r.record()
	images, owners := r.images(r.standby), r.images(r.owner)
	r.owner.stop()
	r.writeTo(owners, "lost") // after the stop, because one more sync can follow SyncNow

	st := l.leader().node().store
	eventually(t, "the failover", func() (err error) {
		if now := st.State().Container(r.id); now.Host != r.standby.cfg.Name {
			_, _ = st.Commit(t.Context(), state.BeginFailover{ID: r.id, Host: c.Host, Generation: c.Generation, Forced: true})
			_, err = st.Commit(t.Context(), state.CommitFailover{ID: r.id, Host: c.HA.Standby, Attempt: st.State().Container(r.id).HA.Attempts, At: time.Now()})
		}
		return err
	})
	for range 2 {
		must(t, r.standby.node().keeper.Promote(st.State().Container(r.id)))
		r.wantText(images, "synced")
	}
	must(t, r.standby.node().reconciler.Guard.Check(st.State().Container(r.id), 0))

	r.owner.start() // it becomes the standby, and starts from its orphans
	r.owner, r.standby = r.standby, r.owner
	r.waitFor("the new standby is ready", func(c *cluster.Container) bool { return c.HA.Ready })
	r.wantText(r.copies(), "synced")
	if sent := r.status(r.owner).Recent[0].Bytes; sent == 0 {
		t.Error("the lost writes were not overwritten")
	}
}

func TestCopyOfAForgottenContainerBecomesAnOrphan(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	r := hosts[1].replicate("web", time.Hour)
	r.write("kept")
	must(t, r.owner.node().syncer.SyncNow(t.Context(), r.id))
	r.owner.stop()
	r.standby.resetCluster()
	_, err := r.standby.Init(t.Context(), api.InitRequest{})
	must(t, err)
	r.wantNoCopy()
	images, _ := filepath.Glob(filepath.Join(r.standby.cfg.ContainersDir(), "orphans", "*", "data", "*.img"))
	if len(images) != 2 {
		t.Fatalf("the orphans have the images %v", images)
	}
	r.wantText(images, "kept")
}

// The owner is lost after its standby was replaced, and before the new standby has a copy.
func TestReplacedCopyStaysUntilTheNewOneIsReady(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 3)
	eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
	r := hosts[0].replicate("web", time.Hour)
	r.write("kept")
	must(t, r.owner.node().syncer.SyncNow(t.Context(), r.id))
	r.owner.act("web", "stop", api.ActionRequest{})
	c, next := r.record(), hosts[1]
	if next == r.standby {
		next = hosts[2]
	}
	r.owner.stop()
	eventually(t, "the standby is replaced", func() error {
		st := l.leader().node().store
		if r.standby.node().store.State().Container(r.id).HA.Standby == next.cfg.Name {
			return nil
		}
		_, err := st.Commit(t.Context(), state.AssignStandby{ID: r.id, Serial: c.HA.Serial, Host: next.cfg.Name})
		return errors.Join(err, errors.New("not yet"))
	})
	l.removeDeadHost(next, r.owner)
	r.wantNoCopy()
	images, _ := filepath.Glob(filepath.Join(r.standby.cfg.ContainersDir(), "orphans", "*", "data", "*.img"))
	if len(images) != 2 {
		t.Fatalf("the orphans have the images %v", images)
	}
	r.wantText(images, "kept")
}

func TestPromotionKeepsTheRestOfAnIncompleteCopy(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	r := hosts[0].replicate("web", time.Hour)
	r.write("kept")
	must(t, r.owner.node().syncer.SyncNow(t.Context(), r.id))
	r.wantText(r.copies(), "kept")
	c, st := r.record(), r.owner.node().store
	r.standby.stop()
	must(t, os.Remove(r.copy().Image("")))
	eventually(t, "the failover", func() error {
		if r.record().Host == c.HA.Standby {
			return nil
		}
		_, _ = st.Commit(t.Context(), state.BeginFailover{ID: r.id, Host: c.Host, Generation: c.Generation, Forced: true})
		_, err := st.Commit(t.Context(), state.CommitFailover{ID: r.id, Host: c.HA.Standby, Attempt: r.record().HA.Attempts, At: time.Now()})
		return err
	})
	r.standby.start()
	var images []string
	r.waitUntil("the volume is an orphan", func() bool {
		images, _ = filepath.Glob(filepath.Join(r.standby.cfg.ContainersDir(), "orphans", "*", "data", "*.img"))
		return len(images) == 1
	})
	r.wantText(images, "kept")
	r.waitFor("the missing data is reported", func(c *cluster.Container) bool { return strings.Contains(c.Detail, "is missing on") })
}

// The new standby cannot store its copy at first.
func TestPlansWaitForTheNewStandby(t *testing.T) {
	t.Parallel()
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}, firstSync: 500 * time.Millisecond}
	l.grow(3)
	h, ctx := l.hosts[0], t.Context()
	r := h.replicate("web", time.Hour)
	r.write("kept")
	must(t, h.node().syncer.SyncNow(ctx, r.id))
	next, from := r, r.standby.cfg.Name
	if next.standby = l.hosts[1]; next.standby == r.standby {
		next.standby = l.hosts[2]
	}
	blocker := next.copy().Dir
	must(t, errors.Join(os.MkdirAll(filepath.Dir(blocker), 0o700), os.WriteFile(blocker, nil, 0o600)))

	const want = "web cannot fail over"
	for range 2 { // the second drain has nothing to move
		op, err := h.Drain(ctx, from, api.PlanRequest{})
		if must(t, err); op.ID != "" {
			op = h.finished(op.ID)
		}
		if op.Status != cluster.OpFailed || !strings.Contains(op.Error, want) {
			t.Errorf("the drain is %s: %s", op.Status, op.Error)
		}
	}
	op, err := h.Maintain(ctx, api.PlanRequest{Hosts: []string{from}})
	must(t, err)
	r.waitUntil("the maintenance pauses", func() bool { return h.node().store.State().Operation(op.ID).Status == cluster.OpPaused })
	if paused := h.node().store.State().Operation(op.ID); paused.Maintenance.Stage != cluster.MaintenanceDrain {
		t.Errorf("the maintenance went on: %+v", paused)
	}
	r.wantText(r.copies(), "kept")

	must(t, os.Remove(blocker))
	r.waitFor("the new standby is ready", func(c *cluster.Container) bool { return c.HA.Ready && c.HA.Replaced == "" })
	r.wantNoCopy()
	r.standby.wantOrphans()
}

func TestLostCopyIsNeverDeleted(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	h, ctx := hosts[0], t.Context()
	r := hosts[1].replicate("web", time.Hour)
	r.write("kept")
	r.owner.act("web", "stop", api.ActionRequest{})
	must(t, r.owner.node().syncer.SyncNow(ctx, r.id))
	r.wantText(r.copies(), "kept")
	c, st := r.record(), h.node().store
	r.owner.stop()
	must(t, os.Remove(r.copy().Image(""))) // what is left must survive too
	_, err := st.Commit(ctx, state.ReportCopy{ID: c.ID, Host: c.HA.Standby, Generation: c.Generation, Serial: c.HA.Serial, Layout: c.DiskLayout()})
	must(t, err)
	if _, err = h.Set(ctx, "web", api.SetRequest{HA: new(false)}); api.CodeOf(err) != api.CodeConflict {
		t.Errorf("--ha=false while the owner is down: %v", err)
	}

	_, err = st.Commit(ctx, state.SetContainer{ID: r.id, RPOMS: new(int64)})
	must(t, err)
	h.lab.removeDeadHost(h, r.owner) // until then the rest waits for a proof
	r.wantNoCopy()
	images, _ := filepath.Glob(filepath.Join(h.cfg.ContainersDir(), "orphans", "*", "data", "*.img"))
	if len(images) != 1 {
		t.Fatalf("the orphans have the images %v", images)
	}
	r.wantText(images, "kept")
}

func TestDrainWithoutAHostForTheStandbyWarns(t *testing.T) {
	t.Parallel()
	for _, drained := range []string{"host1", "host2"} { // the owner, and the standby's host
		_, hosts := newCluster(t, 2)
		h := hosts[0]
		h.replicate("web", time.Hour)
		op, err := h.Drain(t.Context(), drained, api.PlanRequest{})
		must(t, err)
		if op = h.finished(op.ID); op.Status != cluster.OpDone || op.Error != "web has no standby until a host can take one" {
			t.Errorf("the drain of %s is %s: %s", drained, op.Status, op.Error)
		}
	}
}
