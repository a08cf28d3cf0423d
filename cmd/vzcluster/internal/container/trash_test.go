package container

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestTrash(t *testing.T) {
	gone := clitest.Web()
	gone.Trashed = clitest.At(5)
	f := newAgent(t, map[api.Route]any{
		api.RouteTrash: []api.Container{gone}, api.RouteTrashRestore: clitest.Web(), api.RouteAction: gone,
	})
	if r := f.Run("trash", "ls"); r.Code != 0 || !strings.Contains(r.Stdout, "2026-03-01T12:00:05Z") {
		t.Errorf("%+v", r)
	}
	for args, want := range map[string]string{
		"trash restore web":        `POST /v1/trash/web/restore {}`,
		"undelete 101 --name back": `POST /v1/trash/101/restore {"name":"back"}`,
		"trash empty -y": `POST /v1/containers/101/destroy ` +
			`{"timeout":"1m0s","force":false,"now":true,"if_trashed":true}`,
	} {
		r := f.Run(strings.Fields(args)...)
		if sent := f.Requests[len(f.Requests)-1]; r.Code != 0 || sent != want {
			t.Errorf("%s sends %s, want %s (%+v)", args, sent, want, r)
		}
	}
	if r := f.Run("destroy", "-y", "web"); r.Stdout != "destroyed web (101); moved to the trash\n" {
		t.Errorf("%+v", r)
	}
	f.Requests = nil
	if r := f.Run("trash", "empty"); r.Code != 2 || len(f.Requests) != 1 {
		t.Errorf("without a terminal: %+v after %v", r, f.Requests)
	}
	if r := f.Run("trash", "empty", "-y", "102"); r.Code != 3 {
		t.Errorf("what is not there: %+v", r)
	}
}

func TestRenameAndLabel(t *testing.T) {
	f := newAgent(t, map[api.Route]any{api.RouteContainer: clitest.Web(), api.RouteSet: clitest.Web()})
	for args, want := range map[string]string{
		"rename web www":          `PATCH /v1/containers/web {"name":"www"}`,
		"label web a- b=c-":       `PATCH /v1/containers/web {"labels":{"a":"","b":"c-"}}`,
		"label web a=b c=":        `PATCH /v1/containers/web {"labels":{"a":"b","c":""}}`,
		"set web --description=x": `PATCH /v1/containers/web {"description":"x"}`,
	} {
		r := f.Run(strings.Fields(args)...)
		if sent := f.Requests[len(f.Requests)-1]; r.Code != 0 || sent != want {
			t.Errorf("%s sends %s, want %s (%+v)", args, sent, want, r)
		}
	}
	if r := f.Run("label", "web", "nonsense"); r.Code != 2 {
		t.Errorf("%+v", r)
	}
}
