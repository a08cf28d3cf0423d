package support

import (
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestBundle(t *testing.T) {
	secret := strings.Repeat("5ec2e7", 11)
	hosts := []api.Host{
		{Name: "up", Labels: map[string]string{"name": "hush"}, Power: cluster.Power{User: "hush"}}, {Name: "down"},
	}
	web := api.Container{
		Spec: cluster.Spec{
			Application: cluster.Application{Env: map[string]string{"name": "hush"}, Command: []string{"hush"}},
			Name:        "web", Text: "hush", Labels: map[string]string{"hush": "hush"},
		}, Scripts: cluster.Scripts{"start": {Text: "hush"}},
		Status:    cluster.Status{Detail: "the start script failed" + api.OutputMarker + "hush\nhush"},
		Snapshots: []api.Snapshot{{Name: "monday", Text: "hush"}},
	}
	agent := clitest.NewAgent(t, map[api.Route]any{
		api.RouteStatus: api.Status{Host: "up", Joined: true, Hosts: hosts, Containers: []api.Container{web}},
		api.RouteHosts:  hosts, api.RouteContainers: []api.Container{web},
		api.RouteTemplates: []api.Template{{Name: "tiny", Init: []string{"env", "KEY=hush"}}},
		api.RouteSettings: map[string]any{
			"a_future_field": "hush", "a_future_list": []string{"hush"}, "a_future_number": 4711,
		},
		api.RouteOperations: []api.Operation{
			{Operation: cluster.Operation{
				ID: "bad", Kind: cluster.OpMigrate, Status: cluster.OpAborted, Task: &cluster.Task{Text: "hush"},
			}},
			{Operation: cluster.Operation{ID: "good", Kind: cluster.OpMigrate, Status: cluster.OpDone}},
		},
		api.RouteOperationLog: "Error (criu/cr-dump.c)",
		api.RouteEvents: clitest.Sequence(
			api.EventPage{Events: []api.Event{{Message: "first page"}}, Next: 1, More: true},
			api.EventPage{Events: []api.Event{{Message: "last page -----BEGIN PRIVATE KEY-----\nhush"}}},
		),
		api.RouteDiagnostics.With("down"): api.Errorf(api.CodeFailed, "", "no route to host"),
		api.RouteDiagnostics.With("up"): api.Diagnostics{
			Config: map[string]any{
				"listen": ":7443", "labels": map[string]any{"name": "hush"}, "power_command": "hush",
			},
			Log: "a" + api.OutputMarker + "hush\nvzu_hush vz1.hush.hush " + secret + "\nthe last line\n",
		},
	}, func() []*cli.Command {
		return Commands(func(*cli.Context) (*api.Diagnostics, []error) { return &api.Diagnostics{}, nil })
	})
	path := filepath.Join(t.TempDir(), "bundle.tar.gz")
	if r := agent.Run("support-bundle", path); r.Code != 0 || r.Stdout != path+"\n" ||
		!strings.Contains(r.Stderr, "hosts/down") {
		t.Fatalf("got %+v", r)
	}
	if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
		t.Errorf("got %v, %v", info, err)
	}
	if r := agent.Run("support-bundle", path); r.Code == 0 || !strings.Contains(r.Stderr, "already exists") {
		t.Errorf("the second bundle: %+v", r)
	}
	archive := unpack(t, path)
	for _, want := range []string{
		"monday", "the start script failed", "tiny", "4711", "criu/bad.log", "cr-dump.c", "first page", "last page",
		":7443", "the last line",
		"hosts/down: no route to host",
	} {
		if !strings.Contains(archive, want) {
			t.Errorf("the bundle lacks %q", want)
		}
	}
	for _, unwanted := range []string{"hush", "5ec2e7", "criu/good.log", "this-machine"} {
		if i := strings.Index(archive, unwanted); i >= 0 {
			t.Errorf("the bundle contains %q after %q", unwanted, archive[max(0, i-100):i])
		}
	}
}

func TestNoFileRemainsAfterAFailure(t *testing.T) {
	path := filepath.Join(t.TempDir(), "bundle")
	if err := create(path, func(*os.File) error { return io.ErrShortWrite }); err == nil {
		t.Error("got no error")
	}
	if _, err := os.Stat(path); err == nil {
		t.Error("the file exists")
	}
}

// unpack returns the uncompressed archive, in which names and contents are plain text.
func unpack(t *testing.T, path string) string {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	r, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
