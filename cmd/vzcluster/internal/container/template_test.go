package container

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestMissingTemplateIsNotBuilt(t *testing.T) {
	f := clitest.NewAgent(t, map[api.Route]any{
		api.RouteTemplates: []api.Template{},
		api.RouteCreate:    &api.Error{Code: api.CodeNotFound, Message: "template not found"},
		api.RouteWhoAmI:    api.Identity{User: "ann", Role: cluster.RoleOperator, Project: "shop"},
	}, Commands)
	for args, want := range map[string]string{
		"run web":                         "ask an administrator to run 'vzcluster template build debian-13'",
		"create web --template debian-13": "ann may not upload templates",
		"run web --template nosuch":       "template not found",
	} {
		if r := f.Run(strings.Fields(args)...); r.Code == 0 || !strings.Contains(r.Stderr, want) {
			t.Errorf("%s: %+v", args, r)
		}
	}
}

func TestDefaultTemplateCanMigrateToEveryHost(t *testing.T) {
	const old = "MAP_DROPPABLE,SO_PASSRIGHTS"
	for lacks, want := range map[[2]cluster.KernelFeatures]string{
		{"", "SO_PASSRIGHTS"}: "debian-13",
		{old, old}:            "debian-13",
		{"", old}:             "debian-12",
	} {
		f := clitest.NewAgent(t, map[api.Route]any{
			api.RouteTemplates: []api.Template{{Name: "debian-12"}, {Name: "debian-13"}},
			api.RouteCreate:    clitest.Web(),
			api.RouteHosts: []api.Host{
				{Alive: true, KernelLacks: lacks[0]},
				{Alive: true, KernelLacks: lacks[1]},
				{Alive: true, Witness: true},
			},
		}, Commands)
		if r := f.Run("create", "web"); !strings.Contains(f.LastBody(), want) {
			t.Errorf("with kernels that lack %q: %+v after %q", lacks, r, f.Requests)
		}
	}
}
