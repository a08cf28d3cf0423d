package storage

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

func TestVolumes(t *testing.T) {
	user := api.Container{
		ID: 101, Spec: cluster.Spec{Name: "db", Mounts: []cluster.Mount{{Volume: "data", Path: "/srv"}}},
	}
	f := newAgent(t, map[api.Route]any{
		api.RouteVolumes: []api.Volume{
			{Name: "data", Source: "/srv/data", Host: "host1"},
			{Name: "own", Source: "own.1", Size: 16 << 20, Host: "host2"},
			{Name: "new", Source: "new.1"},
			{Name: "site", Source: "/mnt/site"},
		},
		api.RouteContainers:   []api.Container{user},
		api.RouteVolumeCreate: api.Volume{Name: "big", Source: "big.1"},
	})
	want := `NAME  SIZE  DIRECTORY                    HOST   CONTAINERS
data  -     /srv/data                    host1  db
own   16M   migrates with its container  host2  -
new   -     migrates with its container  -      -
site  -     /mnt/site                    all    -
`
	if r := f.Run("volume", "ls"); r.Code != 0 || r.Stdout != want {
		t.Errorf("%+v\nwant\n%s", r, want)
	}
	if r := f.Run("volume", "create", "x", "/srv/x"); r.Code != 2 {
		t.Errorf("without a host: %+v", r)
	}
	if r := f.Run("volume", "create", "big", "--size", "2G"); r.Code != 0 ||
		f.LastBody() != `{"name":"big","size":2147483648}` {
		t.Errorf("%s asks for %s", r.Stderr, f.LastBody())
	}
	if r := f.Run("volume", "create", "x", "--on", "host1"); r.Code != 2 {
		t.Errorf("on a host without a directory: %+v", r)
	}
	for word, good := range map[string]bool{
		"data:/srv": true, "data:/srv:ro": true, "data": false, "/a:/b": false, "data:/srv:rw": true,
		"data:/srv:z": false, ":/srv": false, "data::ro": false,
	} {
		if _, err := setting.ParseVolumes([]string{word}); (err == nil) != good {
			t.Errorf("%s: %v", word, err)
		}
	}
}
