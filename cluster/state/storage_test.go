package state

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// addFast adds the storage pool fast, which has room for one container on each of the hosts.
func addFast(hosts ...string) AddStoragePool {
	c := AddStoragePool{
		Pool:  cluster.StoragePool{Name: "fast", ID: "1", Kind: cluster.StorageDir, Source: "/ssd"},
		Hosts: map[string]cluster.HostStorage{},
	}
	for _, h := range hosts {
		c.Hosts[h] = cluster.HostStorage{Capacity: 15 * gib}
	}
	return c
}

func inFast(id int, host string, disk int64) CreateContainer {
	c := create(id, host)
	c.Container.Storage, c.Container.Limits.Disk = "fast", disk
	return c
}

func TestStorageRefusals(t *testing.T) {
	fast, db := addFast("h1", "h2"), inFast(101, "h1", 10*gib)
	fault := ReportStorage{Host: "h2", ID: "1", Storage: cluster.HostStorage{Name: "fast", Fault: "x"}}
	full := func(host string) Command {
		own := cluster.HostStorage{Name: "fast", Capacity: 15 * gib, Full: true, Warning: "little is free"}
		return ReportStorage{Host: host, ID: "1", Storage: own}
	}
	volume := AddVolume{cluster.Volume{Name: "data", Source: "data.1", Size: 6 * gib, Storage: "fast"}}
	mount := func(id int, readOnly bool) Command {
		return SetContainer{ID: id, MountAdd: []cluster.Mount{{Volume: "data", Path: "/srv", ReadOnly: readOnly}}}
	}
	nested := addFast("h1")
	nested.Pool.Name, nested.Pool.Source = "other", "/ssd/other"
	drop := DropStoragePool{Name: "fast"}
	onlyFast := SetQuota{Rules: &cluster.ProjectRules{AllowedStorage: []string{"fast"}}}
	protect := SetContainer{ID: 101, Values: cluster.Values{"rpo": cluster.Millis(1000)}, Standby: new("h2")}
	testRefusals(t, []refused{
		{"unknown", nil, db, cluster.ErrNotFound, `storage pool "fast" not found`},
		{"nested", []Command{fast}, nested, cluster.ErrConflict, "storage pool fast uses /ssd"},
		{"full", []Command{fast, db}, inFast(102, "h1", 6*gib), cluster.ErrNoFit, "fast: needs 6G, 5G free"},
		{"no limit", []Command{fast}, inFast(101, "h3", 0), cluster.ErrNoFit, "storage pool fast is missing"},
		{"migration", []Command{fast, db}, begin("m", 101, "h1", "h3", 1), cluster.ErrNoFit, "is missing"},
		{"fault", []Command{fast, db, fault}, begin("m", 101, "h1", "h2", 1), cluster.ErrNoFit, "has a fault"},
		{"nearly full", []Command{fast, full("h1")}, db, cluster.ErrNoFit, "storage pool fast is nearly full"},
		{"full everywhere", []Command{fast, full("h1"), full("h2")}, volume, cluster.ErrNoFit, "takes no new disks"},
		{"standby", []Command{fast, db, protect}, inFast(102, "h2", 6*gib), cluster.ErrNoFit, "5G free"},
		{"volume", []Command{fast, db, volume}, mount(101, false), cluster.ErrNoFit, "storage pool fast: needs 6G"},
		{"reader", []Command{fast, create(101, "h3"), volume}, mount(101, true), cluster.ErrNoFit, "is missing"},
		{"not allowed", []Command{fast, onlyFast}, create(101, "h1"), cluster.ErrQuota, "may not use storage"},
		{"rm with container", []Command{fast, db}, drop, cluster.ErrConflict, "container ct101"},
		{"rm with volume", []Command{fast, volume}, drop, cluster.ErrConflict, "volume data"},
		{"rm with project", []Command{fast, onlyFast}, drop, cluster.ErrConflict, "project default"},
		{
			"rm with standby",
			[]Command{fast, db, protect},
			DropStoragePool{Name: "fast", Host: "h2"},
			cluster.ErrConflict, "the copy of ct101",
		},
	})
}

func TestStoragePoolsAreCountedApart(t *testing.T) {
	s := must(t, NewState(), append(threeHosts(), addFast("h1", "h2"), inFast(101, "h1", 10*gib), create(102, "h1"))...)
	s = reread(t, must(t, s, DropStoragePool{Name: "fast", Host: "h2"}))
	if free := s.Free("h1"); free.Disk != 90*gib || free.Pools != cluster.SpaceIn("fast", 5*gib) {
		t.Errorf("h1 has %+v free", free)
	}
	if used := s.Usage("").Disk; used/gib != 20 {
		t.Errorf("the quota counts %s", cluster.Bytes(used))
	}
	unchanged(t, s, ReportStorage{Host: "h2", ID: "1", Storage: cluster.HostStorage{Name: "fast"}})
	unchanged(t, s, ReportStorage{Host: "h1", ID: "earlier", Storage: cluster.HostStorage{Name: "fast"}})
}

func TestRestoreChoosesStoragePools(t *testing.T) {
	_, m := withWeb(t)
	web := *m.Container
	m.Container = &web
	web.Storage, m.Volumes[0].Storage = "fast", "fast"
	m.Projects[0].Storage, m.Projects[0].AllowedStorage = "fast", []string{"fast", "local"}
	for _, tc := range []struct {
		before      []Command
		named, want string
	}{{nil, "", ""}, {[]Command{addFast("h1")}, "", "fast"}, {[]Command{addFast("h1")}, "local", ""}} {
		s := must(t, must(t, NewState(), append(threeHosts(), addTarget())...), tc.before...)
		s = must(t, s, beginRestore("r", m, cluster.RestoreOptions{Host: "h1", Storage: tc.named}))
		if c := s.Find("acme/web"); c.Storage != tc.want || c.Mounts[0].Storage != tc.want {
			t.Errorf("%+v: the layer is in %q, and the volume in %q", tc, c.Storage, c.Mounts[0].Storage)
		}
	}
}

func TestNearlyFullPoolTakesTheContainerOfItsStandby(t *testing.T) {
	protect := SetContainer{ID: 101, Values: cluster.Values{"rpo": cluster.Millis(1000)}, Standby: new("h2")}
	own := cluster.HostStorage{Name: "fast", Capacity: 15 * gib, Full: true, Warning: "little is free"}
	s := must(t, must(t, NewState(), threeHosts()...), addFast("h1", "h2"), inFast(101, "h1", 10*gib), protect)
	must(t, s, ReportStorage{Host: "h2", ID: "1", Storage: own}, begin("m", 101, "h1", "h2", 1))
}
