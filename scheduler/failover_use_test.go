package scheduler

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// threefold returns hosts that offer three times their 8 GiB of memory and their 100 GiB of disk space. The containers
// use what uses says.
func threefold(hosts []string, uses map[int]Use, cs ...cluster.Container) Snapshot {
	s := snapshot(hosts, cs...)
	s.Policy = cluster.Policy{RAMPercent: 300, DiskPercent: 300}
	s.Uses = uses
	for i := range s.Hosts {
		h := &s.Hosts[i]
		h.Memory.Size = h.Capacity.RAM
		h.Disk.Size = h.Capacity.Disk
		h.Capacity.RAM *= 3
		h.Capacity.Disk *= 3
		for _, c := range cs {
			if c.Host == h.Name {
				h.Memory.Used += uses[c.ID].Memory
				h.Disk.Used += uses[c.ID].Disk
			}
			if c.HA.Standby == h.Name {
				h.Reserved = h.Reserved.Add(c.Need())
			}
		}
	}
	return s
}

func TestCapacityWeighsUse(t *testing.T) {
	for name, c := range map[string]struct {
		use                  Use // of the container on host1, which has limits of 8 GiB and 100 GiB
		now, afterLoss, idle int
	}{
		"unmeasured":           {Use{}, 20, 8, 20},
		"a quarter is in use":  {Use{Memory: 2 * gib}, 20, 8, 20},
		"half of the memory":   {Use{Memory: 4 * gib}, 8, 2, 20},
		"the host is short":    {Use{Memory: 15 * gib / 2}, 3, 0, 12},
		"most of the disk":     {Use{Disk: 80 * gib}, 6, 1, 20},
		"nothing but its disk": {Use{Disk: 100 * gib}, 4, 0, 20},
	} {
		s := threefold(three[:2], map[int]Use{101: c.use}, ct(101, "a", "host1", res(0, 8, 100)))
		got := Capacity(s, Request{Need: res(0, 2, 25)})
		if got.Now != c.now || got.AfterAny != c.afterLoss || got.Idle != c.idle {
			t.Errorf("%s: got %+v, want %+v", name, got, c)
		}
	}
}

func TestWhatIfWeighsUse(t *testing.T) {
	for name, c := range map[string]struct {
		use  Use // of the container on host1; that on host2 uses 4 GiB and 50 GiB
		fits bool
	}{
		"little":             {Use{Memory: gib}, true},
		"above the headroom": {Use{Memory: 3 * gib}, true},
		"too much memory":    {Use{Memory: 5 * gib}, false},
		"too much disk":      {Use{Disk: 60 * gib}, false},
	} {
		s := threefold(three[:2], map[int]Use{101: c.use, 102: {Memory: 4 * gib, Disk: 50 * gib}},
			ct(101, "a", "host1", res(1, 8, 100)), ct(102, "b", "host2", res(1, 8, 100)))
		if loss, moves := WhatIf(s, "host1"); (len(moves) == 1) != c.fits || (len(loss.Unplaced) == 0) != c.fits {
			t.Errorf("%s: %s", name, loss)
		}
	}
}

// A standby reserves memory, but uses it only after its failover.
func TestWhatIfCountsTheMemoryOfFailovers(t *testing.T) {
	db := ct(101, "db", "host1", res(1, 8, 1))
	db.RPOMS = 1000
	db.HA.Standby = "host2"
	uses := map[int]Use{101: {Memory: gib}, 102: {Memory: 4 * gib}, 103: {Memory: gib}}
	whatIf := func() Loss {
		loss, _ := WhatIf(threefold(three[:2], uses, db, ct(102, "b", "host2", res(1, 8, 1)),
			ct(103, "c", "host1", res(1, 2, 1))), "host1")
		return loss
	}
	if loss := whatIf(); len(loss.Short)+len(loss.Unplaced) > 0 {
		t.Errorf("everything fits: %+v", loss)
	}
	uses[101] = Use{Memory: 6 * gib}
	loss := whatIf()
	if len(loss.Short) != 1 || !strings.HasPrefix(loss.Short[0], "host2 would be short of memory: 125%") {
		t.Errorf("the warnings are %q", loss.Short)
	}
	if len(loss.Unplaced) != 1 || !strings.Contains(loss.Unplaced[0].Why, "it uses 1G of memory") {
		t.Errorf("the failover leaves no memory for c: %+v", loss.Unplaced)
	}
}
