package notify

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/gossip"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// world is a healthy cluster with a highly available container on h1, whose standby is on h2.
type world struct {
	Version   int                       `json:"version"`
	Hosts     []*cluster.Host           `json:"hosts"`
	CTs       []*cluster.Container      `json:"containers"`
	Ops       []*cluster.Operation      `json:"operations"`
	Targets   []*cluster.BackupTarget   `json:"backup_targets"`
	Schedules []*cluster.BackupSchedule `json:"backup_schedules"`
	Settings  *cluster.Settings         `json:"settings"`

	down, sick string
	disks      map[string]DiskUsage
	short      []api.Shortage // of h3
	unsettled  string
}

func newWorld() *world {
	c := &cluster.Container{ID: 101, HA: cluster.HA{Standby: "h2", Ready: true}}
	c.Name, c.RPOMS, c.Host, c.State, c.Desired = "web", 5000, "h1", cluster.Running, cluster.WantRunning
	w := &world{Version: 1, CTs: []*cluster.Container{c}, disks: map[string]DiskUsage{}}
	for _, name := range []string{"h1", "h2", "h3"} {
		w.Hosts = append(w.Hosts, &cluster.Host{Name: name, State: cluster.HostActive})
		w.disks[name] = DiskUsage{Containers: map[int]Space{101: {}}}
	}
	return w
}

func (w *world) find(t *testing.T) []finding {
	text, _ := json.Marshal(w)
	s, err := state.ReadState(strings.NewReader(string(text)))
	if err != nil {
		t.Fatal(err)
	}
	return findProblems(observation{
		state: s, disks: w.disks, alive: func(h string) bool { return h != w.down },
		fault: func(h string) string { return map[string]string{w.sick: "its disk is full"}[h] },
		short: func(h string) ([]api.Shortage, bool) {
			return map[string][]api.Shortage{"h3": w.short}[h], h != w.unsettled
		},
	})
}

func TestFindProblems(t *testing.T) {
	type ct = cluster.Container
	for name, c := range map[string]struct {
		change func(*world, *ct)
		want   string // keys and their delays
		says   string
	}{
		"healthy":   {func(*world, *ct) {}, "", ""},
		"unhealthy": {func(w *world, _ *ct) { w.sick = "h3" }, "host/h3/unhealthy:0", "its disk is full"},
		"parked":    {func(w *world, _ *ct) { w.down, w.Hosts[2].State = "h3", cluster.HostParked }, "", ""},
		"short": {
			func(w *world, _ *ct) {
				w.short = []api.Shortage{
					{Resource: api.ShortOfMemory, Remedy: "add a host"}, {Resource: api.ShortOfDisk},
				}
			}, "host/h3/short-of-memory:1 host/h3/short-of-disk:1", "add a host",
		},
		"short of a disk that is nearly full": {
			func(w *world, _ *ct) {
				w.short = []api.Shortage{{Resource: api.ShortOfDisk}}
				w.disks["h3"] = DiskUsage{Host: Space{95, 5}}
			}, "host/h3/disk:0 host/h3/short-of-disk:-1", "nearly full",
		},
		"not reported yet": {
			func(w *world, _ *ct) { w.unsettled = "h3" }, "host/h3/short-of-memory:-1 host/h3/short-of-disk:-1", "",
		},
		"network fault": {
			func(w *world, _ *ct) {
				w.Hosts[0].NetworkFault = cluster.NetworkFault{Reason: "vzx7 is missing", Containers: []int{101}}
			},
			"host/h1/network:0", "web. vzx7 is missing",
		},
		"drained": {
			func(w *world, _ *ct) { w.down, w.Hosts[2].State = "h3", cluster.HostCordoned },
			"host/h3/down:20 host/h3/unhealthy:-1", "h3 is down",
		},
		"owner down": {
			func(w *world, c *ct) { w.down, c.HA.Failover = "h1", cluster.Failover{Attempt: 1, Blocked: "it lags"} },
			"host/h1/down:0 host/h1/unhealthy:-1 container/101/failover:0 container/101/standby:-1", "still on it: web",
		},
		"failed over": {
			func(w *world, c *ct) {
				w.down, c.Host, c.HA = "h1", "h2", cluster.HA{TakenOver: 2, Standby: "h3"}
				c.History = []cluster.Event{{What: cluster.EventFailedOver, From: "h1", To: "h2"}}
			},
			"host/h1/down:0 host/h1/unhealthy:-1 container/101/failover/2:0 container/101/standby:120",
			"no new standby yet: web",
		},
		"could not wake": {
			func(_ *world, c *ct) { c.Detail = cluster.WakeLostMemory + "criu failed" },
			"container/101/wake:0", "criu failed",
		},
		"no standby": {func(_ *world, c *ct) { c.HA = cluster.HA{} }, "container/101/standby:20", "No host can"},
		"stale":      {func(_ *world, c *ct) { c.HA.Stale = true }, "container/101/standby:20", "maximum lag"},
		"in the trash": {
			func(_ *world, c *ct) { c.HA, c.Backup.Error, c.Trashed = cluster.HA{}, "why", time.Now() }, "", "",
		},
		"backup": {func(_ *world, c *ct) { c.Backup.Error = "no\nspace" }, "container/101/backup:0", "no space"},
		"backup in a run": {
			func(w *world, c *ct) {
				c.Backup.Error = "why"
				w.Ops = append(w.Ops, &cluster.Operation{
					ID: "o", Kind: cluster.OpBackupMany, Status: cluster.OpRunning, Backup: &cluster.BackupJob{},
				})
			}, "container/101/backup:120", "",
		},
		"schedule": {
			func(w *world, _ *ct) {
				p := &cluster.BackupSchedule{}
				p.Name, p.Status = "n", cluster.ScheduleStatus{Error: "why", Overdue: true}
				w.Schedules = append(w.Schedules, p)
				w.Targets = append(w.Targets, &cluster.BackupTarget{Name: "nas", Damaged: time.Now()})
			}, "backup-target/nas:0 backup-schedule/n/failed:0 backup-schedule/n/overdue:0", "is overdue",
		},
		"disks": {
			func(w *world, _ *ct) {
				w.disks = map[string]DiskUsage{
					"h1": {Space{90, 10}, map[int]Space{101: {99, 1}}}, "h2": {Host: Space{87, 13}},
				}
			}, "host/h1/disk:0 host/h2/disk:-1 host/h3/disk:-1 container/101/disk:20", "90% is used",
		},
		"disk fault": {
			func(_ *world, c *ct) { c.State, c.DiskFault = cluster.Failed, &cluster.DiskFault{Reason: "I/O error"} },
			"container/101/disk-fault:0", "I/O error",
		},
		"addresses": {
			func(w *world, c *ct) {
				w.Settings = &cluster.Settings{Pool: "10.1.0.0/24", PoolFirst: "10.1.0.9", PoolLast: "10.1.0.9"}
				c.Addresses = []string{"10.1.0.9/24"}
			}, "limit/pool/10.1.0.0/24:0", "1 of 1 addresses",
		},
		"failed": {func(_ *world, c *ct) { c.State = cluster.Failed }, "container/101/failed:0", "has failed"},
	} {
		w := newWorld()
		c.change(w, w.CTs[0])
		found := w.find(t)
		var got []string
		for _, f := range found {
			got = append(got, fmt.Sprint(f.Key, ":", f.delay))
		}
		if strings.Join(got, " ") != c.want || !strings.Contains(fmt.Sprint(found), c.says) {
			t.Errorf("%s: got %q, want %q with %q\n%v", name, got, c.want, c.says, found)
		}
	}
}

func TestHostsWithoutQuorumTakeTurns(t *testing.T) {
	members := []gossip.Member{{Name: "h1"}, {Name: "h2", Alive: true}, {Name: "h3", Alive: true}}
	var fs findings
	fs.ofQuorum("h2", newWorld().Hosts, members)
	fs.ofQuorum("h3", newWorld().Hosts, members)
	members[1].Meta.Health.Leads = true
	fs.ofQuorum("h3", newWorld().Hosts, members)
	if got := []int{fs[0].delay, fs[1].delay, fs[2].delay}; !slices.Equal(got, []int{1, 3, uncertain}) ||
		!strings.Contains(fs[0].Detail, "cannot reach: h1.") {
		t.Errorf("got %+v", fs)
	}
}

func TestFullest(t *testing.T) {
	if s := Fullest("/does-not-exist", t.TempDir()); s.Available <= 0 || s.percent() > 100 {
		t.Errorf("got %+v", s)
	}
}
