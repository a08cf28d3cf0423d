package server_test

import (
	"io"
	"math/rand/v2"
	"net/http"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/testenv"
	"github.com/vzcluster/vzcluster/runtime/testenv/mutate"
)

// customerSettings are valid for a customer, both in a new container and as a change.
var customerSettings = []string{
	`"swap":"8M","ram_soft":"8M","cpuunits":500,"pids":100,"inodes":9000,"disk_soft":"64M","open_files_soft":90`,
	`"publish":["8080:80","5300:53/udp"]`,
	`"firewall":["allow tcp/80-90 10.0.0.0/8","deny out udp/53","deny else"]`,
	`"nameserver":["10.0.0.53"],"searchdomain":["example.org"],"hostname":"www.example.org"`,
	`"labels":{"tier":"web"},"description":"a shop"`,
	`"env":{"A":"1"},"entrypoint":["/bin/sh"],"command":["-c"],"user":"1:1","workdir":"/a","stop_signal":"SIGTERM"`,
	`"restart":"always","sleep_after":"10m","wake_every":"1h","wake_on":["tcp/80"]`,
	`"volume":["data:/srv:ro"]`,
	`"ip":"auto"`,
}

// The agents run in this process, so a panic of a leader's duty or of a worker ends the test.
func TestVariantsOfCustomersRequestsStopNoAgent(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	hc.customer.Want(http.StatusOK, api.RouteVolumeCreate, `{"name":"data","size":67108864}`)
	r := rand.New(rand.NewPCG(testenv.Seed(t), 0))
	rounds := 2
	if testenv.Long() {
		rounds = 150
	}
	send := func(route api.Route, valid string) {
		body := string(mutate.JSON(r, []byte(valid)))
		if status, text := hc.customer.Call(route, body); status == http.StatusInternalServerError {
			t.Errorf("%s %s: %s", route, body, text)
		}
	}
	destroyAll := func() {
		agenttest.WaitUntil(t, "the containers are destroyed", func() bool {
			left := hc.leader.Node().Store.State().Containers()
			for _, c := range left {
				hc.admin.Call(api.RouteAction.With(c.ID, "destroy"), `{"force":true,"now":true}`)
			}
			return len(left) == 0
		})
	}

	for _, settings := range customerSettings {
		createIn(hc.customer, "acme", "valid", settings)
		destroyAll()
	}
	for range rounds {
		createIn(hc.customer, "acme", "web", `"state":"running"`)
		for _, settings := range customerSettings {
			send(api.RouteSet.With("web"), "{"+settings+"}")
			send(api.RouteCreate, small("", settings+`,"state":"running"`))
		}
		send(api.RouteSnapshotCreate.With("web"), `{"name":"s1","description":"before"}`)
		send(api.RouteClone.With("web"), `{"id":500,"name":"copy","hostname":"copy","labels":{"a":"b"},"start":true}`)
		send(api.RouteVolumeResize.With("data"), `{"size":68157440}`)
		for _, route := range []api.Route{api.RouteStatus, api.RouteContainers, api.RouteStats, api.RouteMetrics} {
			res := hc.admin.Open(route, "")
			_, err := io.Copy(io.Discard, res.Body)
			if res.Body.Close(); err != nil || res.StatusCode != http.StatusOK {
				t.Errorf("%s: status %d, %v", route, res.StatusCode, err)
			}
		}
		hc.admin.Want(http.StatusOK, api.RouteRebalance, `{"dry_run":true}`)
		destroyAll()
	}
}
