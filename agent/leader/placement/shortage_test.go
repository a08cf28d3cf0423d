package placement

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/scheduler"
)

// hostWith returns a state in which host1 runs two containers with these limits.
func hostWith(t *testing.T, limits cluster.Limits) *state.State {
	var containers []cluster.Container
	for id := 101; id <= 102; id++ {
		containers = append(containers, cluster.Container{
			ID: id, Spec: cluster.Spec{Name: fmt.Sprint("ct", id), Limits: limits},
			Status: cluster.Status{Host: "host1", State: cluster.Running, Desired: cluster.WantRunning},
		})
	}
	text, _ := json.Marshal(map[string]any{
		"version": 1, "hosts": []cluster.Host{{Name: "host1", State: cluster.HostActive}}, "containers": containers,
	})
	s, err := state.ReadState(bytes.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// warnings reports one percentage every ten seconds, for a host with 1 GiB of each resource. It returns what follows
// each report: the resources that it warns of, "?" if that is not settled, or "-".
func warnings(s *state.State, percents ...int64) string {
	var cache UsageCache
	var said []string
	now := time.Now()
	for _, percent := range percents {
		now = now.Add(10 * time.Second)
		fill := scheduler.Fill{Size: 1 << 30, Used: percent << 30 / 100}
		cache.Record(s, "host1", peer.UsageReport{Memory: fill, Disk: fill}, now)
		found, settled := cache.Shortages(s, "host1", now)
		text := ""
		for _, short := range found {
			text += string(short.Resource[0])
		}
		switch {
		case !settled:
			text += "?"
		case text == "":
			text = "-"
		}
		said = append(said, text)
	}
	return strings.Join(said, " ")
}

func TestShortages(t *testing.T) {
	const half, all = 512 << 20, 1 << 30
	for name, c := range map[string]struct {
		limits   cluster.Limits
		percents []int64
		want     string
	}{
		"lasting":       {cluster.Limits{RAM: all, Disk: all}, []int64{50, 92, 92, 92}, "- ? ? md"},
		"spikes":        {cluster.Limits{RAM: all, Disk: all}, []int64{95, 88, 95, 88, 88}, "? - ? - -"},
		"easing":        {cluster.Limits{RAM: all, Disk: all}, []int64{92, 92, 92, 87, 91, 84, 89}, "? ? md md md - -"},
		"limits fit":    {cluster.Limits{RAM: half, Disk: half}, []int64{99, 99, 99}, "- - -"},
		"thin disks":    {cluster.Limits{RAM: half}, []int64{99, 99, 99}, "? ? d"},
		"no ram limits": {cluster.Limits{Disk: half}, []int64{99, 99, 99}, "? ? m"},
	} {
		if got := warnings(hostWith(t, c.limits), c.percents...); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
	if _, settled := new(UsageCache).Shortages(hostWith(t, cluster.Limits{}), "host1", time.Now()); settled {
		t.Error("a new leader would report the end of a shortage before the host has reported")
	}
}
