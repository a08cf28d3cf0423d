package scheduler

import (
	"reflect"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

const gib = int64(1) << 30

// res returns resources from cores and GiB.
func res(cores, ram, disk float64) cluster.Resources {
	return cluster.Resources{
		MilliCPU: int64(cores * 1000), RAM: int64(ram * float64(gib)), Disk: int64(disk * float64(gib)),
	}
}

// many removes the container limit from a host's capacity.
func many(r cluster.Resources) cluster.Resources { r.Containers = 1 << 20; return r }

// ct returns a running container.
func ct(id int, name, host string, need cluster.Resources) cluster.Container {
	return cluster.Container{
		ID: id, Spec: cluster.Spec{
			Name:   name,
			Limits: cluster.Limits{MilliCPU: cluster.Millicores(need.MilliCPU), RAM: need.RAM, Disk: need.Disk},
		}, Status: cluster.Status{Host: host, State: cluster.Running, Desired: cluster.WantRunning},
	}
}

// snapshot returns active hosts of 4 cores, 8 GiB RAM and 100 GiB disk, with the containers' reservations.
func snapshot(names []string, cs ...cluster.Container) Snapshot {
	s := Snapshot{Containers: cs}
	for _, n := range names {
		h := HostView{Name: n, State: cluster.HostActive, Alive: true, Capacity: many(res(4, 8, 100))}
		h.Capacity.Cores = h.Capacity.MilliCPU
		h.Reserved = totalNeed(s.containersOn(n))
		s.Hosts = append(s.Hosts, h)
	}
	return s
}

var three = []string{"host1", "host2", "host3"}

func TestPlaceSpreads(t *testing.T) {
	s := snapshot(three, ct(101, "a", "host1", res(1, 2, 1)), ct(102, "b", "host2", res(1, 1, 1)))
	d := Place(s, Request{Need: res(1, 1, 1)})
	if d.Host != "host3" {
		t.Fatalf("placed on %q, want the empty host3: %s", d.Host, d.Why)
	}
	if want := "host3 has the most free capacity of 3 hosts: 75% of its cpu stays free, 0 containers"; d.Why != want {
		t.Errorf("why: %q, want %q", d.Why, want)
	}
	if len(d.Hosts) != 3 || d.Hosts[0].Reason != "50% of its cpu stays free, 1 container" {
		t.Errorf("hosts: %+v", d.Hosts)
	}
}

func TestPlaceTies(t *testing.T) {
	s := snapshot(three)
	if d := Place(s, Request{Need: res(1, 1, 1)}); d.Host != "host1" {
		t.Errorf("equal hosts: placed on %s, want the first name", d.Host)
	}
	// host1 and host2 reserve the same, host1 in more containers.
	s = snapshot([]string{"host1", "host2"}, ct(101, "a", "host1", res(1, 1, 0)), ct(102, "b", "host1", res(1, 1, 0)),
		ct(103, "c", "host2", res(2, 2, 0)))
	if d := Place(s, Request{Need: res(1, 1, 1)}); d.Host != "host2" {
		t.Errorf("equal capacity: placed on %s, want the host with fewer containers", d.Host)
	}
}

func TestPlaceTemplateBreaksNearTies(t *testing.T) {
	s := snapshot(three)
	s.Hosts[2].HasTemplate = true
	if d := Place(s, Request{Need: res(1, 1, 1)}); d.Host != "host3" {
		t.Errorf("placed on %s, want the host with the template", d.Host)
	}
	s.Hosts[2].Reserved = res(1, 0, 0)
	if d := Place(s, Request{Need: res(1, 1, 1)}); d.Host != "host1" {
		t.Errorf("placed on %s: a template must not outweigh capacity", d.Host)
	}
}

func TestPlaceExplainsNoFit(t *testing.T) {
	s := snapshot(three)
	s.Hosts[0].Reserved, s.Hosts[1].Reserved = res(0, 6, 0), res(0, 6, 0)
	s.Hosts[2].State = cluster.HostCordoned
	twoDown := snapshot(three, ct(101, "a", "host1", res(4, 1, 1)))
	twoDown.Hosts[1].Alive, twoDown.Hosts[2].Alive = false, false
	for _, c := range []struct {
		name string
		snap Snapshot
		req  Request
		want string
	}{
		{
			"memory", s,
			Request{Need: res(1, 64, 1)},
			"no host can take it: memory: needs 64G, 2G free on host1 and host2; host3 is cordoned",
		},
		{
			"cpu", twoDown,
			Request{Need: res(1, 1, 1)},
			"no host can take it: cpu: needs 1, 0 free on host1; host2 and host3 are down",
		},
		{
			"disk", snapshot(three),
			Request{Need: res(1, 1, 200)},
			"no host can take it: disk: needs 200G, 100G free on host1, host2 and host3",
		},
		{"pin unknown", s, Request{Pin: "moon"}, "no host can take it: there is no host named moon"},
		{"pin cordoned", s, Request{Pin: "host3"}, "no host can take it: host3 is cordoned"},
		{
			"pin is where it is", s,
			Request{Pin: "host1", Exclude: "host1"},
			"no host can take it: it is already on host1",
		},
		{
			"alone", snapshot([]string{"host1"}),
			Request{Exclude: "host1"},
			"no host can take it: there is no other host",
		},
		{"no hosts", Snapshot{}, Request{}, "no host can take it: the cluster has no hosts"},
	} {
		d := Place(c.snap, c.req)
		if d.Host != "" || d.Why != c.want {
			t.Errorf("%s: host %q, why\n  %q, want\n  %q", c.name, d.Host, d.Why, c.want)
		}
		for _, h := range d.Hosts {
			if h.Reason == "" || h.Fits {
				t.Errorf("%s: %s fits or has no reason: %+v", c.name, h.Host, h)
			}
		}
	}
}

func TestPlacePin(t *testing.T) {
	s := snapshot(three, ct(101, "a", "host2", res(1, 1, 1)))
	d := Place(s, Request{Need: res(1, 1, 1), Pin: "host2"})
	if d.Host != "host2" || d.Hosts[0].Reason != "another host was requested" {
		t.Errorf("got %+v", d)
	}
}

func TestPlaceOnOvercommittedHost(t *testing.T) {
	s := snapshot([]string{"host1"})
	s.Hosts[0].Reserved = res(9, 90, 900) // it came back smaller than it was
	if d := Place(s, Request{}); d.Host != "" {
		t.Errorf("placed on %q, which has less than nothing", d.Host)
	}
}

func TestPlaceNineOverThree(t *testing.T) {
	s := snapshot(three)
	got := map[string]int{}
	for id := 101; id <= 109; id++ {
		d := Place(s, Request{Need: res(0.5, 0.5, 2)})
		s = snapshot(three, append(s.Containers, ct(id, "x", d.Host, res(0.5, 0.5, 2)))...)
		got[d.Host]++
	}
	if want := map[string]int{"host1": 3, "host2": 3, "host3": 3}; !reflect.DeepEqual(got, want) {
		t.Errorf("spread %v, want %v", got, want)
	}
}

// A host with fewer cores than a container's CPU limit is never its target: not for placement, drain, consolidation or
// preemption, whatever the overcommit ratio.
func TestCoresOfOneContainer(t *testing.T) {
	wide := ct(101, "wide", "host1", res(8, 1, 1))
	s := snapshot(three, wide, ct(102, "low", "host2", res(1, 7, 1)))
	s.Policy.CPUPercent = 1000
	for i, cores := range []int64{8, 2, 16} {
		s.Hosts[i].Capacity.MilliCPU, s.Hosts[i].Capacity.Cores = cores*10_000, cores*1000
	}
	if d := Place(s, Request{Need: wide.Need(), Exclude: "host1"}); d.Host != "host3" ||
		d.Hosts[1].Reason != "cores: needs 8, the host has 2" {
		t.Errorf("placed on %q: %+v", d.Host, d.Hosts)
	}
	s.Hosts[2].State = cluster.HostCordoned
	if p := Drain(s, "host1"); len(p.Moves) > 0 || len(p.Unplaced) != 1 ||
		!strings.Contains(p.Unplaced[0].Why, "cores: needs 8, the host has 2") {
		t.Errorf("host1 is drained by %+v", p)
	}
	if p := Drain(s, "host1"); len(p.Kept) != 1 || p.Kept[0] != "wide stays on host1: "+p.Unplaced[0].Why {
		t.Errorf("the drain keeps %q", p.Kept)
	}
	if p := Preempt(s, Request{Need: wide.Need(), Rules: cluster.Rules{Priority: 5}, Exclude: "host1"}); p.Host != "" {
		t.Errorf("capacity is freed on %s", p.Host)
	}
	s.Hosts[0].Capacity.Cores = 2000 // it has lost some: the other one is as good
	if p := Drain(s, "host1"); len(p.Moves) != 1 {
		t.Errorf("it is immovable: %s", p.DescribeUnplaced())
	}
}

func TestNoFitNamesHostsOnce(t *testing.T) {
	for topic, want := range map[string]string{
		"it is pinned to host2":               "it is pinned to host2",
		"group web already has 1 on the host": "group web already has 1 on host1 and host3",
		"group web already has 1 in the zone": "group web already has 1 in the zone of host1 and host3",
	} {
		hosts := []HostReason{{Host: "host1", topic: topic}, {Host: "host3", topic: topic}}
		if got := explainNoFit(hosts, Request{}); got != "no host can take it: "+want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
