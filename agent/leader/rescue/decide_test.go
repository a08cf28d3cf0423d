package rescue

import (
	"fmt"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// newView returns a stranded container on a, whose standby is on b.
func newView() view {
	c := &cluster.Container{
		ID: 101, Spec: cluster.Spec{RPOMS: 5000}, HA: cluster.HA{Standby: "b", Ready: true},
		Status: cluster.Status{Host: "a", State: cluster.Running, Desired: cluster.WantRunning},
	}
	fault := cluster.NetworkFault{Reason: "x", Containers: []int{101}, Overdue: []int{101}}
	hosts := []*cluster.Host{{Name: "a", NetworkFault: fault}, {Name: "b"}, {Name: "c"}}
	return view{container: c, hosts: hosts, standbyAllowed: true, now: time.Unix(1e9, 0)}
}

func TestStranded(t *testing.T) {
	for name, change := range map[string]func(view){
		"stranded":     func(view) {},
		"short fault":  func(v view) { v.hosts[0].NetworkFault.Overdue = nil },
		"not affected": func(v view) { v.container.ID++ },
		"has moved":    func(v view) { v.container.Host = "b" },
		"without --ha": func(v view) { v.container.RPOMS = 0 },
		"suspended":    func(v view) { v.container.Desired = cluster.WantSuspended },
		"fault of the guest": func(v view) {
			v.hosts[0].NetworkFault = cluster.NetworkFault{}
			v.container.NetworkFault = "eth0 is down"
		},
	} {
		v := newView()
		change(v)
		if got := stranded(v.container, v.hosts[0]); got != (name == "stranded") {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestDecide(t *testing.T) {
	const all, migrate = "[migration failover near-live migration] ", "[migration near-live migration] "
	leftB := func(minutesAgo ...time.Duration) func(*view) {
		return func(v *view) {
			for _, ago := range minutesAgo {
				v.container.History = append(v.container.History,
					cluster.Event{At: v.now.Add(-ago * time.Minute), From: "b", Why: cluster.LeftNetworkFault})
			}
		}
	}
	for name, c := range map[string]struct {
		change func(*view)
		want   string
	}{
		"running":        {func(*view) {}, all + "[b c]"},
		"sleeping":       {func(v *view) { v.container.State = cluster.Sleeping }, "[migration failover] [b c]"},
		"failed":         {func(v *view) { v.container.State = cluster.Failed }, "[failover] [b c]"},
		"--stay":         {func(v *view) { v.container.Rules.Stay = true }, "[] []"},
		"--max-downtime": {func(v *view) { v.container.Rules.MaxDowntimeMS = 1 }, "[migration failover] [b c]"},
		"alone":          {func(v *view) { v.hosts = v.hosts[:1] }, "[] []"},
		"faulty standby": {func(v *view) { v.hosts[1].NetworkFault.Reason = "x" }, migrate + "[c]"},
		"first sync":     {func(v *view) { v.container.HA.Ready = false }, migrate + "[b c]"},
		"forbidden":      {func(v *view) { v.standbyAllowed = false }, migrate + "[b c]"},
		"shared mount":   {func(v *view) { v.container.Mounts = []cluster.Mount{{Shared: true}} }, migrate + "[b c]"},
		"just left":      {leftB(9), migrate + "[c]"},
		"left earlier":   {leftB(11), all + "[b c]"},
		"left twice":     {leftB(30, 11), migrate + "[c]"},
		"snapshots": {
			func(v *view) { v.container.Snapshots = []cluster.Snapshot{{}} },
			"[migration near-live migration failover] [b c]",
		},
	} {
		v := newView()
		c.change(&v)
		d := decide(v)
		if got := fmt.Sprint(d.methods, d.targets); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestFaultWithAFutureDateIsNotAvoided(t *testing.T) {
	now := time.Now()
	c := &cluster.Container{}
	c.History = append(c.History, cluster.Event{From: "a", Why: cluster.LeftNetworkFault, At: now.AddDate(1, 0, 0)})
	if avoids(c, "a", now) {
		t.Error("the host is avoided for a year")
	}
}
