package server_test

import (
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func wantText(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%s does not say %q", text, part)
		}
	}
}

func wantEmpty(t *testing.T, dir string) {
	t.Helper()
	if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
		t.Errorf("%s has %v, %v", dir, files, err)
	}
}

func TestLifeOfStoragePool(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	admin, first, second := hc.admin, hc.leader.Cluster.Hosts[0], hc.leader.Cluster.Hosts[1]
	const fast = `{"name":"fast","dir":"/ssd"}`
	hc.operator.Want(http.StatusForbidden, api.RouteStoragePoolCreate, fast)
	wantText(t, admin.Want(http.StatusNotFound, api.RouteStoragePoolCreate, fast), "no host has /ssd")

	// Both hosts see one directory.
	agenttest.Must(t, os.Mkdir(second.Path("ssd"), 0o700))
	agenttest.Must(t, os.Symlink(second.Path("ssd"), first.Path("ssd")))
	wantText(t, admin.Want(http.StatusConflict, api.RouteStoragePoolCreate, fast), "both see")
	wantEmpty(t, second.Path("ssd"))

	agenttest.Must(t, os.Remove(first.Path("ssd")))
	wantText(t, admin.Want(http.StatusOK, api.RouteStoragePoolCreate, fast), `"lacking":[{"host":"host1"`)
	admin.Want(http.StatusConflict, api.RouteStoragePoolCreate, fast)
	onFirst := small("x", `"storage":"fast","host":"host1"`)
	_, refusal := admin.Call(api.RouteCreate, onFirst)
	wantText(t, refusal, "storage pool fast is missing")
	wantText(t, admin.Want(http.StatusOK, api.RoutePlace, small("x", `"storage":"fast","disk":"16M"`)), "is missing")
	c := createIn(admin, "default", "db", `"storage":"fast","disk":"16M"`)
	if c.Host != "host2" || c.Storage != "fast" {
		t.Errorf("db is on %s in %q", c.Host, c.Storage)
	}

	// The disk is not mounted. A directory that appears on the other host is not used either.
	agenttest.Must(t, os.Rename(second.Path("ssd"), second.Path("unmounted")))
	for _, h := range []*agenttest.Host{first, second} {
		agenttest.Must(t, os.Mkdir(h.Path("ssd"), 0o700))
	}
	wantText(t, admin.Want(http.StatusOK, api.RouteStoragePools, ""), "mount its disk")
	hc.leader.WantEvent(cluster.TypeStorageFault, "mount its disk")
	_, refusal = admin.Call(api.RouteCreate, small("x", `"storage":"fast"`))
	wantText(t, refusal, "has a fault")
	wantEmpty(t, first.Path("ssd"))
	wantEmpty(t, second.Path("ssd"))

	remove := api.RouteStoragePoolDelete.With("fast")
	wantText(t, admin.Want(http.StatusConflict, remove, ""), "container db")
	hc.leader.Act("db", "destroy", api.ActionRequest{Now: true})
	wantText(t, admin.Want(http.StatusConflict, remove, ""), "--force")
	agenttest.Must(t, os.Remove(second.Path("ssd")))
	agenttest.Must(t, os.Rename(second.Path("unmounted"), second.Path("ssd")))

	wantText(t, admin.Want(http.StatusOK, api.RouteStoragePoolCreate, fast), `"hosts":[{"host":"host1"`)
	createIn(admin, "default", "late", `"storage":"fast","disk":"16M","host":"host1"`)
	hc.leader.Act("late", "destroy", api.ActionRequest{Now: true})
	admin.Want(http.StatusOK, remove, "")
	wantEmpty(t, first.Path("ssd"))
	wantEmpty(t, second.Path("ssd"))
}

func TestLostStoragePoolIsRemovedAndCreatedAgain(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	const fast = `{"name":"fast","dir":"/ssd"}`
	disk := hc.leader.Path("ssd")
	agenttest.Must(t, os.Mkdir(disk, 0o700))
	hc.admin.Want(http.StatusOK, api.RouteStoragePoolCreate, fast)
	agenttest.Must(t, os.Rename(disk, disk+".lost"))
	hc.admin.Want(http.StatusOK, api.RouteStoragePoolDelete.With("fast").Query(url.Values{"force": {"true"}}), "")
	agenttest.Must(t, os.Rename(disk+".lost", disk))
	hc.admin.Want(http.StatusOK, api.RouteStoragePoolCreate, fast)
}

func TestProjectsStayInTheirStoragePools(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	for _, name := range []string{"fast", "secret"} {
		agenttest.Must(t, os.Mkdir(hc.leader.Path("mnt-"+name), 0o700))
		hc.admin.Want(http.StatusOK, api.RouteStoragePoolCreate, `{"name":"`+name+`","dir":"/mnt-`+name+`"}`)
	}
	set := api.RouteProjectSet.With("acme")
	hc.admin.Want(http.StatusNotFound, set, `{"storage":"missing"}`)
	hc.admin.Want(http.StatusOK, set, `{"storage":"fast","allowed_storage":["local","fast"]}`)

	ann := hc.customer
	if text := ann.Want(http.StatusOK, api.RouteStoragePools, ""); !strings.Contains(text, "fast") ||
		strings.Contains(text, "secret") || strings.Contains(text, "mnt") || strings.Contains(text, "host1") {
		t.Errorf("a customer sees %s", text)
	}
	if c := createIn(ann, "acme", "web", `"disk":"16M"`); c.Storage != "fast" {
		t.Errorf("web is in %q, want the project's default", c.Storage)
	}
	if c := createIn(ann, "acme", "old", `"storage":"local"`); c.Storage != "" {
		t.Errorf("old is in %q, want local", c.Storage)
	}
	wantText(t, ann.Want(http.StatusOK, api.RouteVolumeCreate, `{"name":"v","size":16777216}`), `"storage":"fast"`)
	hc.admin.Want(http.StatusBadRequest, set, `{"storage_quotas":{"fast":"much"}}`)
	wantText(t, hc.admin.Want(http.StatusOK, set, `{"storage_quotas":{"fast":"40M"}}`), `"fast":33554432`)
	wantText(t, ann.Want(http.StatusForbidden, api.RouteVolumeCreate, `{"name":"w","size":16777216}`), "fast is 40M")
	hc.admin.Want(http.StatusOK, set, `{"storage_quotas":{"fast":""}}`)
	wantText(t, hc.admin.Want(http.StatusUnprocessableEntity, api.RouteVolumeCreate,
		`{"name":"huge","size":1099511627776,"storage":"fast"}`), "smaller than 1T on every host")
	for route, body := range map[api.Route]string{
		api.RouteCreate:            small("x", `"storage":"secret"`),
		api.RouteVolumeCreate:      `{"name":"x","size":16777216,"storage":"secret"}`,
		api.RouteClone.With("web"): `{"storage":"secret"}`,
	} {
		_, refusal := ann.Call(route, body)
		wantText(t, refusal, "may not use storage pool")
	}
}
