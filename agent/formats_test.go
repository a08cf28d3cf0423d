package agent_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent"
	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion/formattest"
	"github.com/vzcluster/vzcluster/runtime/template"
)

// An agent starts on the data directory of each release, finds everything in it, and leaves its version alone.
func TestFixtureHost(t *testing.T) {
	t.Parallel()
	replace := func(t *testing.T, from, to string) {
		agenttest.Must(t, errors.Join(os.RemoveAll(to), exec.Command("cp", "-a", from, to).Run()))
	}
	formattest.Fixture(t, "host", func(dir string) {
		_, hosts := agenttest.NewCluster(t, 1)
		h, ctx := hosts[0], t.Context()
		h.RunWithData("earlier")
		h.PowerOff()
		h.ResetCluster() // its container and volume become orphans
		_, err := h.Init(ctx, api.InitRequest{})
		agenttest.Must(t, err)
		h.WantOrphans("earlier", "earlier-data")
		_, err = h.PutTemplate(ctx, "tiny", nil, strings.NewReader("a tiny root"))
		agenttest.Must(t, err)
		h.RunWithData("web")
		_, err = h.Snapshot(ctx, "web", api.SnapshotRequest{Name: "first", Memory: true})
		agenttest.Must(t, errors.Join(err, h.Node().Store.Raft.(*raftstore.Store).Snapshot()))
		h.Run("trashed", 16<<20)
		h.Act("trashed", "destroy", api.ActionRequest{Force: true})
		_, err = h.CreateUser(ctx, api.UserRequest{Name: "operator", Role: cluster.RoleOperator})
		agenttest.Must(t, err)
		h.PowerOff()
		replace(t, h.Config.DataDir, filepath.Join(dir, "data"))
	}, func(t *testing.T, dir string) any {
		h := (&agenttest.Cluster{T: t}).AddHost("host1")
		h.Stop()
		replace(t, filepath.Join(dir, "data"), h.Config.DataDir)
		version, err := os.ReadFile(h.DataPath(formatversion.DataDir.File()))
		agenttest.Must(t, err)
		disk := ownership.Store{Dir: h.Config.ContainersDir()}
		record, err := disk.Record(cluster.FirstCTID)
		agenttest.Must(t, err)
		// The template is only in memory.
		_, err = h.TemplateStore.Import(t.Context(), strings.NewReader("a tiny root"), template.ImportOptions{})
		agenttest.Must(t, err)
		h.Start()

		agenttest.WaitUntil(t, "web runs", func() (runs bool) {
			h.Engine.With(func(e *agenttest.Engine) { runs = e.Starts > 0 })
			return runs
		})
		web, err := h.Container(t.Context(), "web")
		agenttest.Must(t, err)
		h.WantData(&web, "web")
		h.WantOrphans("earlier", "earlier-data")
		orphans, err := disk.Orphans()
		agenttest.Must(t, err)
		s, found := h.Node().Store.State(), map[string]any{}
		for _, c := range s.Containers() {
			found[c.Name] = []any{c.ID, c.Spec, c.Desired, c.Snapshots, c.Generation}
		}
		found["users"], found["volumes"], found["record"], found["orphans"] = s.Users(), s.Volumes(), record, orphans
		found["connection"], _ = agent.Connection(h.Config)

		h.Stop()
		if _, err := os.Stat(h.DataPath("raft-replaced")); err == nil {
			t.Error("the agent has set its raft log aside")
		}
		for _, file := range []string{h.DataPath("format"), filepath.Join(h.Config.RunDir, "format")} {
			if now, err := os.ReadFile(file); string(now) != string(version) && string(now) != "1\n" {
				t.Errorf("the start has changed the version in %s from %q to %q: %v", file, version, now, err)
			}
		}
		return found
	})
}
