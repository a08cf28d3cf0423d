package container

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestSelectors(t *testing.T) {
	all := []api.Container{clitest.Web(), clitest.DB()}
	migration := api.Operation{Operation: cluster.Operation{
		ID: "op1", Kind: cluster.OpMigrate, Status: cluster.OpDone,
		Migration: cluster.Migration{Result: clitest.MigrationResult()},
	}}
	for args, want := range map[string]string{
		"stop --all":                            "web db",
		"stop -l tier=front":                    "web",
		"snapshot create --all nightly":         "web db",
		"migrate -l tier host9":                 "web",
		"migrate -l tier " + clitest.Web().Host: "",
		"suspend -l tier":                       "web",
		"destroy -y -l tier=front -f":           "web",
		"restart -l tier=front -l tier":         "web",
	} {
		f := newAgent(t, map[api.Route]any{
			api.RouteAction: clitest.Web(), api.RouteContainers: all, api.RouteContainer: clitest.Web(),
			api.RouteSnapshotCreate: clitest.Web(), api.RouteMigrate: migration, api.RouteOperation: migration,
		})
		r := f.Run(strings.Fields(args)...)
		var names []string
		for _, line := range f.Requests {
			if p := strings.Split(line, "/"); strings.HasPrefix(line, "POST ") {
				names = append(names, p[3])
			}
		}
		if got := strings.Join(names, " "); r.Code != 0 || got != want {
			t.Errorf("%s acts on %q, want %q (%+v)", args, got, want, r)
		}
	}
	f := newAgent(t, map[api.Route]any{api.RouteAction: clitest.Web(), api.RouteContainers: all})
	for args, code := range map[string]int{
		"stop": 2, "migrate": 2, "migrate --all web host1": 2, "stop web --all": 2, "start -l none=x": 3,
	} {
		if r := f.Run(strings.Fields(args)...); r.Code != code || r.Stdout != "" {
			t.Errorf("%s: %+v", args, r)
		}
	}
}

func TestSetSeveral(t *testing.T) {
	refuse := func(w http.ResponseWriter, r *http.Request) {
		if r.PathValue("ct") == "db" {
			w.WriteHeader(api.CodeNoFit.HTTP())
			_ = json.NewEncoder(w).Encode(api.Errorf(api.CodeNoFit, "", "there is no room"))
			return
		}
		_ = json.NewEncoder(w).Encode(clitest.Web())
	}
	f := newAgent(t, map[api.Route]any{
		api.RouteSet: http.HandlerFunc(refuse), api.RouteContainers: []api.Container{clitest.Web(), clitest.DB()},
	})
	r := f.Run("set", "db", "web", "--ram", "2G", "-o", "name")
	if r.Code != 4 || r.Stdout != "web\n" ||
		r.Stderr != "vzcluster: db: there is no room\nchanged 1 of 2 containers\n" {
		t.Errorf("%+v", r)
	}
	if r := f.Run("set", "-l", "tier=front", "--ram", "2G", "-o", "name"); r != (clitest.Result{Stdout: "web\n"}) {
		t.Errorf("%+v", r)
	}
	for _, args := range []string{"set --all", "set --ram 1G", "set --all --name x", "set web --all --ram 1G"} {
		if r := f.Run(strings.Fields(args)...); r.Code != 2 {
			t.Errorf("%s: %+v", args, r)
		}
	}
}
