package storage

import (
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
)

func TestOrphanRemoveNeedsOneOrphanAndConsent(t *testing.T) {
	orphan := func(id, host string) api.Orphan {
		return api.Orphan{ID: id, Name: "web", Host: host}
	}
	f := newAgent(t, map[api.Route]any{
		api.RouteOrphanRemove: struct{}{},
		api.RouteOrphans: api.OrphanList{
			Orphans: []api.Orphan{orphan("web-1", "h1"), orphan("web-2", "h2")},
			Failed:  []api.HostFailure{{Host: "h3", Error: "host h3 is down"}},
		},
	})
	r := f.Run("orphan", "ls")
	if r.Code != 0 || !strings.Contains(r.Stdout, "web-2") || !strings.Contains(r.Stderr, "h3 is down") {
		t.Errorf("ls: %+v", r)
	}
	for says, args := range map[string][]string{
		"use -y": {"web-1"}, "web-1, web-2": {"-y", "web"}, `orphan "db" not found`: {"-y", "web-1", "db"},
	} {
		r := f.Run(append([]string{"orphan", "rm"}, args...)...)
		if r.Code == 0 || f.Deleted() || !strings.Contains(r.Stderr, says) {
			t.Errorf("rm %v: %+v, requests %v", args, r, f.Requests)
		}
	}
	if r := f.Run("orphan", "rm", "-y", "web-2"); r.Code != 0 ||
		!slices.Contains(f.Requests, "DELETE /v1/orphans/h2/web-2") {
		t.Errorf("rm: %+v, requests %v", r, f.Requests)
	}
}
