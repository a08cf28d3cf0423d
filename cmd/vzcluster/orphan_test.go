package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
)

func deletes(f *fake) bool {
	return slices.ContainsFunc(f.asked, func(request string) bool { return strings.HasPrefix(request, "DELETE") })
}

func TestOrphanRemoveNeedsOneOrphanAndConsent(t *testing.T) {
	orphan := func(id, host string) api.Orphan {
		return api.Orphan{ID: id, Name: "web", Host: host}
	}
	f := newFake(t, map[api.Route]any{
		api.RouteOrphanRemove: struct{}{},
		api.RouteOrphans: api.OrphanList{
			Orphans: []api.Orphan{orphan("web-1", "h1"), orphan("web-2", "h2")},
			Failed:  []api.HostFailure{{Host: "h3", Error: "host h3 is down"}},
		},
	})
	r := f.run("orphan", "ls")
	if r.code != 0 || !strings.Contains(r.stdout, "web-2") || !strings.Contains(r.stderr, "h3 is down") {
		t.Errorf("ls: %+v", r)
	}
	for says, args := range map[string][]string{
		"use -y": {"web-1"}, "web-1, web-2": {"-y", "web"}, `orphan "db" not found`: {"-y", "web-1", "db"},
	} {
		r := f.run(append([]string{"orphan", "rm"}, args...)...)
		if r.code == 0 || deletes(f) || !strings.Contains(r.stderr, says) {
			t.Errorf("rm %v: %+v, requests %v", args, r, f.asked)
		}
	}
	if r := f.run("orphan", "rm", "-y", "web-2"); r.code != 0 || !slices.Contains(f.asked, "DELETE /v1/orphans/h2/web-2") {
		t.Errorf("rm: %+v, requests %v", r, f.asked)
	}
}

func TestForcedLeaveListsAndAsks(t *testing.T) {
	loss := api.RemovedHost{
		Containers: []api.Container{{ID: 101, Name: "db"}, {ID: 102, Name: "old", Trashed: at(5)}},
		Volumes:    []api.Volume{{Name: "pgdata"}},
	}
	f := newFake(t, map[api.Route]any{api.RouteHostRemovePreview: loss, api.RouteHostRemove: loss})
	for _, flags := range [][]string{{}, {"--dry-run"}} {
		r := f.run(append([]string{"host", "leave", "h1", "--force"}, flags...)...)
		if (r.code == 0) != (len(flags) > 0) || deletes(f) {
			t.Errorf("with %v: %+v, requests %v", flags, r, f.asked)
		}
		for _, word := range []string{"db", "in the trash", "pgdata", "powered off"} {
			if !strings.Contains(r.stdout+r.stderr, word) {
				t.Errorf("with %v, %q is not mentioned: %+v", flags, word, r)
			}
		}
	}
	if r := f.run("host", "leave", "h1", "--force", "--yes"); r.code != 0 || !deletes(f) {
		t.Errorf("with --yes: %+v, requests %v", r, f.asked)
	}
}
