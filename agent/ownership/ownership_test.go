package ownership_test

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

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestRolledBackStateDeletesNothing(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 1)
	h, backup := hosts[0], filepath.Join(t.TempDir(), "raft")
	asleep := h.Run("asleep", 64<<20)
	h.Act("asleep", "stop", api.ActionRequest{})
	h.Stop()
	agenttest.Must(t, exec.Command("cp", "-a", h.DataPath("raft"), backup).Run())
	h.Start()
	l.Leader()
	h.Act("asleep", "start", api.ActionRequest{})
	h.Act("asleep", "suspend", api.ActionRequest{})
	old := h.RunWithData("web")
	h.Stop()
	agenttest.Must(t, errors.Join(os.RemoveAll(h.DataPath("raft")),
		exec.Command("cp", "-a", backup, h.DataPath("raft")).Run()))
	agenttest.Must(t, os.RemoveAll(filepath.Join(h.Config.RunDir, "containers"))) // the host reboots
	h.Start()
	h.RunRecovery() // the only voter does not lead with a log that went back
	l.Leader()
	agenttest.Eventually(t, "the memory that the state does not know is kept", func() error {
		c, err := h.Container(t.Context(), "asleep")
		if kept, _ := h.Engine.Suspension(asleep.ID); err == nil && (c.Desired != cluster.WantSuspended || kept == "") {
			err = fmt.Errorf("it is wanted %s, and its memory is %q", c.Desired, kept)
		}
		return err
	})
	orphan := h.WantOrphans("web", "web-data")[0]
	adoption, err := h.AdoptOrphan(t.Context(), orphan.Host, orphan.ID, cluster.AdoptOptions{})
	agenttest.Must(t, err)
	c := adoption.Container
	if c.ID != old.ID || c.UIDBase != old.UIDBase || !slices.Equal(c.Addresses, old.Addresses) ||
		len(adoption.Notes) > 0 {
		t.Errorf("adopted as %+v with the notes %q", c, adoption.Notes)
	}
	h.WantData(c, "web")
}

// The copies that a migration leaves behind are deleted, and so is a volume that a user removes.
func TestProvenCopiesAreDeleted(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	ctx, from, to := t.Context(), hosts[0], hosts[1]
	c := from.RunWithData("web")
	gone := func(h *agenttest.Host) {
		t.Helper()
		agenttest.Eventually(t, "the data on "+h.Config.Name+" is deleted", func() error {
			for _, dir := range h.DataDirs(&c) {
				if _, err := os.Stat(dir); err == nil {
					return errors.New(dir + " exists")
				}
			}
			return nil
		})
	}
	from.Act("web", "stop", api.ActionRequest{})
	op, err := from.Migrate(ctx, "web", api.MigrateRequest{To: "host2"})
	agenttest.Must(t, err)
	from.Finished(op.ID)
	gone(from)
	from.Act("web", "start", api.ActionRequest{})
	from.Act("web", "destroy", api.ActionRequest{Now: true})
	agenttest.Must(t, from.DeleteVolume(ctx, "web-data"))
	gone(to)
	from.WantOrphans()
}

func TestMissingDataFailsUntilItIsBack(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	_, hosts := agenttest.NewCluster(t, 1)
	ctx, h := t.Context(), hosts[0]
	c := h.RunWithData("web")
	layer, volume := h.DataDirs(&c)[0], h.DataDirs(&c)[1]
	aside := filepath.Join(h.Engine.Dir, "aside")
	for _, path := range []string{
		filepath.Dir(layer), layer, volume, filepath.Join(filepath.Dir(layer), "owner.json"),
	} {
		h.Act("web", "stop", api.ActionRequest{})
		agenttest.Must(t, os.Rename(path, aside))
		_, err := h.Action(ctx, "web", "start", api.ActionRequest{})
		agenttest.WantError(t, err, api.CodeFailed, path)
		if path != volume {
			_, err = h.Clone(ctx, "web", api.CloneRequest{MountDel: []string{"/srv"}})
			agenttest.WantError(t, err, api.CodeFailed, path)
		}
		if _, err := os.Stat(path); err == nil {
			t.Fatalf("%s was created", path)
		}
		agenttest.Must(t, os.Rename(aside, path))
		agenttest.Eventually(t, "it starts without being asked again", func() error {
			h.Node().Reconciler.EnqueueAll() // as the reconciler does periodically
			if !h.Engine.Runs(c.ID) {
				return errors.New("it does not run")
			}
			return nil
		})
		h.WantData(&c, "web")
	}

	h.Act("web", "stop", api.ActionRequest{})
	agenttest.Must(t, os.RemoveAll(filepath.Dir(layer)))
	_, err := h.Reinstall(ctx, "web", api.ReinstallRequest{Keep: []string{"/etc"}})
	agenttest.WantError(t, err, api.CodeFailed, layer)
	_, err = h.Reinstall(ctx, "web", api.ReinstallRequest{})
	agenttest.Must(t, err)
	h.Act("web", "start", api.ActionRequest{})
	h.WantOrphans()
}

func TestForeignCopyIsDeleted(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	c := hosts[0].Run("web", 64<<20)
	other := hosts[0]
	if c.Host == other.Config.Name {
		other = hosts[1]
	}
	other.Stop()
	var spec runtime.Spec
	for _, id := range []int{c.ID, 777} { // one that belongs to another host and one that is unknown
		spec.ID = id
		agenttest.Must(t, l.Host(other.Config.Name).Engine.Start(t.Context(), spec))
	}
	other.Start()
	agenttest.Eventually(t, "the copies are gone", func() error {
		if ids, _ := l.Host(other.Config.Name).Engine.List(); len(ids) > 0 {
			return fmt.Errorf("%v are still there", ids)
		}
		return nil
	})
	if !l.Host(c.Host).Engine.Runs(c.ID) {
		t.Error("the owner's container is gone too")
	}
}

// A volume's files are kept on its host. Leftovers on other hosts and the files of deleted volumes are removed.
func TestStrayVolumesAreDeleted(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	ctx := t.Context()
	hosts[0].Run("first", 64<<20)
	first, err := hosts[0].Container(ctx, "first")
	agenttest.Must(t, err)
	data, err := hosts[0].CreateVolume(ctx, api.VolumeRequest{Name: "data"})
	agenttest.Must(t, err)
	volumeDir := func(h *agenttest.Host) string { return filepath.Join(h.Engine.Dir, "volumes", data.Source) }
	agenttest.Must(t, os.MkdirAll(filepath.Join(volumeDir(hosts[0]), "lost"), 0o755))
	gone := func(h *agenttest.Host) {
		t.Helper()
		agenttest.Eventually(t, "deleted files on "+h.Config.Name, func() error {
			if _, err := os.Stat(volumeDir(h)); !errors.Is(err, os.ErrNotExist) {
				return fmt.Errorf("%s is there: %v", volumeDir(h), err)
			}
			return nil
		})
	}
	wants := api.CreateRequest{
		Spec: cluster.Spec{
			Name: "db", Template: first.Template, Limits: first.Limits, Addresses: []string{"none"},
			Mounts: []cluster.Mount{{Volume: "data", Path: "/srv"}},
		}, Host: hosts[1].Config.Name,
	}
	db, err := hosts[0].Create(ctx, wants)
	agenttest.Must(t, err)
	gone(hosts[0])
	// creates the volume's files and their ownership record
	_, err = hosts[0].Action(ctx, "db", "start", api.ActionRequest{})
	agenttest.Must(t, err)
	agenttest.Eventually(t, "the volume's files", func() error {
		_, err := os.Stat(volumeDir(hosts[1]))
		return err
	})
	_, err = hosts[0].Action(ctx, "db", "destroy", api.ActionRequest{Force: true, Now: true})
	agenttest.Must(t, err)
	wants.Name, wants.Host = "next", ""
	next, err := hosts[0].Create(ctx, wants)
	agenttest.Must(t, err)
	if _, err := os.Stat(volumeDir(hosts[1])); err != nil || next.Host != db.Host {
		t.Errorf("the next container with the volume is on %s, and its files: %v", next.Host, err)
	}
	_, err = hosts[0].Action(ctx, "next", "destroy", api.ActionRequest{Now: true})
	agenttest.Must(t, err)
	agenttest.Must(t, hosts[0].DeleteVolume(ctx, "data"))
	gone(hosts[1])
}

func TestRestoredOwnerFailsOverToTheNewerStandby(t *testing.T) {
	t.Parallel()
	for _, part := range []string{"", runtime.Volumes} {
		r := agenttest.NewPair(t)
		dir := r.Owner.Engine.Dir
		backup := filepath.Join(t.TempDir(), "backup")
		agenttest.Must(t, os.CopyFS(backup, os.DirFS(filepath.Join(dir, part))))
		r.Sync("new")
		r.Owner.Act("web", "stop", api.ActionRequest{})
		r.Owner.PowerOff()
		agenttest.Must(t, errors.Join(os.RemoveAll(filepath.Join(dir, part)),
			os.CopyFS(filepath.Join(dir, part), os.DirFS(backup))))
		r.Owner.Start()
		starts := r.Owner.Engine.StartCount()
		r.Standby.WaitForHA("web", "the sync is refused",
			func(ha api.HA) bool { return strings.Contains(ha.Error, "older than its standby") })
		_, _ = r.Standby.Action(t.Context(), "web", "start", api.ActionRequest{})
		if r = r.WaitForTakeover(); r.Standby.Engine.StartCount() != starts {
			t.Error("it ran on the restored disks")
		}
		r.WantText(r.Images(r.Owner), "new")
	}
}

func TestRestoredVolumeIsNoticedWithoutTheStandby(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewLeaseCluster(t, 3)
	r := hosts[0].Replicate("web", time.Second)
	r.Sync("old")
	file := filepath.Join(filepath.Dir(r.Images(r.Owner)[1]), "version")
	old, err := os.ReadFile(file)
	agenttest.Must(t, err)
	r.Sync("new")
	r.WaitFor("the new version is committed", func(c *cluster.Container) bool {
		return cluster.Version(old).Compare(c.HA.Synced.At(1)) == cluster.Older
	})
	r.Owner.Act("web", "stop", api.ActionRequest{})
	for _, h := range hosts { // so that the standby is not replaced
		_, err := l.Leader().Node().Store.Commit(t.Context(),
			state.SetHostState{Name: h.Config.Name, State: cluster.HostCordoned})
		agenttest.Must(t, err)
	}
	r.Standby.Stop()
	agenttest.Must(t, os.WriteFile(file, old, 0o600))
	l.Leader()
	r.Owner.WantRejected("web", "start", api.ActionRequest{}, api.CodeFailed, "older than its standby")
}
