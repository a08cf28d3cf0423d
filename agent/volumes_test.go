package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// A container is placed on the host of its volume without an explicit constraint.
func TestVolumeDecidesTheHost(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	hosts[0].create("first", 64<<20)
	first, err := hosts[0].Container(t.Context(), "first")
	must(t, err)
	_, err = hosts[0].CreateVolume(t.Context(), api.VolumeRequest{Name: "data", Source: "/srv/data", Host: first.Host}) // that host now has less free capacity
	must(t, err)
	c, err := hosts[0].Create(t.Context(), api.CreateRequest{
		Name: "db", Template: first.Template, Limits: first.Limits, IP: "none", Mounts: []cluster.Mount{{Volume: "data", Path: "/srv"}},
	})
	must(t, err)
	if c.Host != first.Host || c.Mounts[0].Source != "/srv/data" {
		t.Errorf("it is on %s with %+v, its volume on %s", c.Host, c.Mounts, first.Host)
	}
}

// A clone must not become a second writer unless the volume allows several.
func TestCloneWithVolumes(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	h, c := oneHost(t)
	for _, v := range []api.VolumeRequest{{Name: "data", Source: "/srv/data"}, {Name: "copy", Source: "/srv/copy"}, {Name: "logs", Source: "/srv/logs", MultiWriter: true}} {
		_, err := h.CreateVolume(t.Context(), v)
		must(t, err)
	}
	_, err := h.Set(t.Context(), c.Name, api.SetRequest{MountAdd: []cluster.Mount{{Volume: "data", Path: "/data"}, {Volume: "logs", Path: "/logs"}}})
	must(t, err)
	_, err = h.Clone(t.Context(), c.Name, api.CloneRequest{Name: "second"})
	wantError(t, err, api.CodeConflict, "web (101) writes to volume data", "--volume data:/data:ro", "--unbind /data")
	_, err = h.Clone(t.Context(), c.Name, api.CloneRequest{Name: "second", MountDel: []string{"/none"}})
	wantError(t, err, api.CodeUsage, "no directory mounted")
	for want, r := range map[string]api.CloneRequest{
		"[logs:/logs]":               {Name: "without", MountDel: []string{"/data"}},
		"[logs:/logs data:/data:ro]": {Name: "reader", MountAdd: []cluster.Mount{{Volume: "data", Path: "/data", ReadOnly: true}}},
		"[logs:/logs copy:/data]":    {Name: "other", MountAdd: []cluster.Mount{{Volume: "copy", Path: "/data"}}},
	} {
		clone, err := h.Clone(t.Context(), c.Name, r)
		must(t, err)
		if got := fmt.Sprint(clone.Mounts); got != want {
			t.Errorf("%s has %s, want %s", r.Name, got, want)
		}
	}
}

// A volume's files are kept on its host. Leftovers on other hosts and the files of deleted volumes are removed.
func TestStrayVolumesAreDeleted(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	ctx := t.Context()
	hosts[0].create("first", 64<<20)
	first, err := hosts[0].Container(ctx, "first")
	must(t, err)
	data, err := hosts[0].CreateVolume(ctx, api.VolumeRequest{Name: "data"})
	must(t, err)
	volumeDir := func(h *testHost) string { return filepath.Join(h.engine.dir, "volumes", data.Source) }
	must(t, os.MkdirAll(filepath.Join(volumeDir(hosts[0]), "lost"), 0o755))
	gone := func(h *testHost) {
		t.Helper()
		eventually(t, "deleted files on "+h.cfg.Name, func() error {
			if _, err := os.Stat(volumeDir(h)); !errors.Is(err, os.ErrNotExist) {
				return fmt.Errorf("%s is there: %v", volumeDir(h), err)
			}
			return nil
		})
	}
	wants := api.CreateRequest{
		Name: "db", Template: first.Template, Limits: first.Limits, IP: "none", Host: hosts[1].cfg.Name, Mounts: []cluster.Mount{{Volume: "data", Path: "/srv"}},
	}
	db, err := hosts[0].Create(ctx, wants)
	must(t, err)
	gone(hosts[0])
	_, err = hosts[0].Action(ctx, "db", "start", api.ActionRequest{}) // creates the volume's files and their ownership record
	must(t, err)
	eventually(t, "the volume's files", func() error {
		_, err := os.Stat(volumeDir(hosts[1]))
		return err
	})
	_, err = hosts[0].Action(ctx, "db", "destroy", api.ActionRequest{Force: true, Now: true})
	must(t, err)
	wants.Name, wants.Host = "next", ""
	next, err := hosts[0].Create(ctx, wants)
	must(t, err)
	if _, err := os.Stat(volumeDir(hosts[1])); err != nil || next.Host != db.Host {
		t.Errorf("the next container with the volume is on %s, and its files: %v", next.Host, err)
	}
	_, err = hosts[0].Action(ctx, "next", "destroy", api.ActionRequest{Now: true})
	must(t, err)
	must(t, hosts[0].DeleteVolume(ctx, "data"))
	gone(hosts[1])
}
