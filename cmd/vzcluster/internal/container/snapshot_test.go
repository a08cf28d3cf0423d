package container

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestSnapshotCommands(t *testing.T) {
	c := clitest.Web()
	c.Snapshots = []api.Snapshot{{Name: "before", Created: clitest.At(1), Bytes: 3 << 20, Memory: true}}
	f := newAgent(t, map[api.Route]any{
		api.RouteSnapshotCreate: c, api.RouteSnapshotSwitch: c, api.RouteSnapshotDelete: c,
		api.RouteClone: clitest.DB(), api.RouteReinstall: c, api.RouteContainer: c,
	})
	for args, want := range map[string]string{
		"snapshot create web before --memory": `POST /v1/containers/web/snapshots ` +
			`{"timeout":"10m0s","name":"before","memory":true}`,
		"snapshot create web --description x": `POST /v1/containers/web/snapshots ` +
			`{"timeout":"10m0s","description":"x"}`,
		"snapshot switch -y web before --timeout 1m": `POST /v1/containers/web/snapshots/before/switch ` +
			`{"timeout":"1m0s"}`,
		"snapshot rm web before": `DELETE /v1/containers/web/snapshots/before`,
		"clone web web2 --start --ip none": `POST /v1/containers/web/clone ` +
			`{"timeout":"10m0s","name":"web2","ip":"none","start":true}`,
		"clone db db2 --volume data:/srv:ro --unbind /x": `POST /v1/containers/db/clone ` +
			`{"timeout":"10m0s","name":"db2","volume":[{"volume":"data","source":"","path":"/srv","read_only":true}],"unbind":["/x"]}`,
		"clone web 105 --snapshot before": `POST /v1/containers/web/clone ` +
			`{"timeout":"10m0s","id":105,"snapshot":"before"}`,
		"reinstall -y web --keep /srv --keep /etc/x": `POST /v1/containers/web/reinstall ` +
			`{"timeout":"10m0s","keep":["/srv","/etc/x"]}`,
	} {
		r := f.Run(strings.Fields(args)...)
		if sent := f.Requests[len(f.Requests)-1]; r.Code != 0 || sent != want {
			t.Errorf("%s sends %s, want %s (%+v)", args, sent, want, r)
		}
	}
	want := "NAME    CREATED               SIZE  MEMORY  VOLUMES  DESCRIPTION\n" +
		"before  2026-03-01T12:00:01Z  3M    yes     -        -\n"
	if r := f.Run("snapshot", "ls", "web"); r.Stdout != want {
		t.Errorf("%+v, want\n%s", r, want)
	}
	for _, args := range []string{"snapshot switch web before", "reinstall web"} {
		f.Requests = nil
		if r := f.Run(strings.Fields(args)...); r.Code != 2 || len(f.Requests) != 0 {
			t.Errorf("%s without a terminal: %+v after %v", args, r, f.Requests)
		}
		if r := f.RunWith(clitest.OnTerminal, "n\n", strings.Fields(args)...); r.Code != 1 || len(f.Requests) != 1 {
			t.Errorf("%s, answered with no: %+v after %v", args, r, f.Requests)
		}
	}
}

func TestSnapshotsWarnAboutMounts(t *testing.T) {
	c := clitest.Web()
	c.Mounts = []cluster.Mount{
		{Volume: "data", Path: "/data"},
		{Source: "/srv", Path: "/srv"},
		{Volume: "docs", Path: "/docs", ReadOnly: true},
		{Volume: "saved", Path: "/saved"},
	}
	c.Snapshots = []api.Snapshot{{Name: "s", Volumes: []string{"saved"}}}
	f := newAgent(t, map[api.Route]any{api.RouteSnapshotCreate: c, api.RouteSnapshotSwitch: c})
	for args, what := range map[string]string{
		"snapshot create web": "is not in the snapshot", "snapshot switch -y web s": "was not restored",
	} {
		want := "web: the host directory at /srv " + what + "\nweb: volume data at /data " + what + "\n"
		if r := f.Run(strings.Fields(args)...); r.Code != 0 || r.Stderr != want {
			t.Errorf("%s: %+v, want %q", args, r, want)
		}
	}
}
