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
	for mixed, want := range map[bool]string{false: "debian-13", true: "debian-12"} {
		f := clitest.NewAgent(t, map[api.Route]any{
			api.RouteTemplates: []api.Template{{Name: "debian-12"}, {Name: "debian-13"}},
			api.RouteCreate:    clitest.Web(),
			api.RouteStatus:    api.Status{MixedKernels: mixed},
		}, Commands)
		if r := f.Run("create", "web"); !strings.Contains(f.LastBody(), want) {
			t.Errorf("with mixed kernels %t: %+v after %q", mixed, r, f.Requests)
		}
	}
}
