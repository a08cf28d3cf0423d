package state

import (
	"errors"
	"math"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func addProject(name string, q cluster.Quota) AddProject {
	return AddProject{cluster.Project{Name: name, Quota: q}}
}

// createIn creates a container with 1 core, 1G of memory, 10G of disk and one address on h1.
func createIn(project string, id int, name string, changes ...func(*cluster.Container)) CreateContainer {
	c := create(id, "h1")
	c.Container.Project, c.Container.Name = project, name
	for _, change := range changes {
		change(&c.Container)
	}
	return c
}

func taskOn(id int, kind cluster.OperationKind, task cluster.Task) BeginTask {
	return BeginTask{
		Operation: cluster.Operation{ID: "task", Kind: kind, Container: id, From: "h1", Generation: 1, Task: &task},
	}
}

func overlayIn(project, name, prefix string) AddNetwork {
	pool := cluster.AddressPool{Prefix: prefix + ".0/24", First: prefix + ".2", Last: prefix + ".9"}
	return AddNetwork{
		cluster.Network{Name: name, Project: project, Kind: cluster.NetworkOverlay, Pools: []cluster.AddressPool{pool}},
	}
}

func TestNamesPerProject(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), addProject("acme", cluster.Quota{}),
		addProject("beta", cluster.Quota{}),
		createIn("", 101, "web"), createIn("acme", 102, "web"))
	for _, tc := range []struct {
		selected, ref string
		want          int
	}{
		{"", "web", 101},
		{"", "default/web", 101},
		{"", "acme/web", 102},
		{"", "102", 102},
		{"", "beta/web", 0},
		{"", "/web", 0},
		{"acme", "web", 102},
		{"acme", "acme/web", 102},
		{"acme", "101", 0},
		{"acme", "default/web", 0},
		{"acme", "/web", 0},
		{"default", "web", 101},
		{"default", "102", 0},
		{"default", "acme/web", 0},
		{"default", "default/acme/web", 0},
		{"beta", "web", 0},
	} {
		got := 0
		if c := s.FindIn(tc.selected, tc.ref); c != nil {
			got = c.ID
		}
		if got != tc.want {
			t.Errorf("FindIn(%q, %q) = %d, want %d", tc.selected, tc.ref, got, tc.want)
		}
	}
}

func TestProjectRefusals(t *testing.T) {
	acme, web := addProject("acme", cluster.Quota{}), createIn("acme", 101, "web")
	volume := AddVolume{cluster.Volume{Name: "data", Project: "acme", Source: "data.1", Size: gib}}
	template := PutTemplate{cluster.Template{Name: "own", Project: "acme", Digest: digest("b")}}
	network := overlayIn("acme", "inner", "10.9.0")
	mount := func(name string) func(*cluster.Container) {
		return func(c *cluster.Container) { c.Mounts = []cluster.Mount{{Volume: name, Path: "/data"}} }
	}
	all := []Command{
		acme, addProject("beta", cluster.Quota{}), volume, template, network,
		AddVolume{cluster.Volume{Name: "common", Source: "common.1"}},
	}
	cases := []refused{
		{"twice", []Command{acme}, acme, cluster.ErrConflict, "already exists"},
		{"default", nil, addProject("default", cluster.Quota{}), cluster.ErrConflict, "already exists"},
		{"dot", nil, addProject("a.b", cluster.Quota{}), cluster.ErrInvalid, "not a valid project name"},
		{"negative quota", nil, addProject("a", cluster.Quota{RAM: -1}), cluster.ErrInvalid, "memory quota"},
		{"remove default", nil, DropProject{"default"}, cluster.ErrConflict, "cannot be removed"},
		{"same name", []Command{acme, web}, createIn("acme", 102, "web"), cluster.ErrConflict, "is taken"},
		{
			"remove with trash",
			[]Command{acme, web, TrashContainer{ID: 101, At: at(4)}},
			DropProject{"acme"},
			cluster.ErrConflict, "web (101) in the trash",
		},
		{"volume of default", all, createIn("acme", 0, "", mount("common")), cluster.ErrNotFound, "volume"},
		{
			"qualified volume of default", all, createIn("acme", 0, "", mount("default/common")), cluster.ErrNotFound,
			"volume",
		},
	}
	for name, object := range map[string]Command{
		"container web": web, "volume data": volume, "template own": template, "network inner": network,
		"user ann": AddUser{cluster.User{Name: "ann", Role: cluster.RoleViewer, Project: "acme"}},
	} {
		cases = append(cases, refused{
			name + " without its project", nil, object, cluster.ErrNotFound, `project "acme"`,
		},
			refused{"remove with " + name, []Command{acme, object}, DropProject{"acme"}, cluster.ErrConflict, name})
	}
	for _, from := range []string{"", "beta"} {
		for _, prefix := range []string{"", "acme/", "default/acme/", from + "/acme/"} {
			for what, use := range map[string]func(*cluster.Container){
				"volume":   mount(prefix + "data"),
				"template": func(c *cluster.Container) { c.Template = prefix + "own" },
				"digest":   func(c *cluster.Container) { c.Digest = digest("b") },
				"network":  func(c *cluster.Container) { c.Network = prefix + "inner" },
				"NIC": func(c *cluster.Container) {
					c.NICs = []cluster.NIC{{Name: "eth1", Network: prefix + "inner"}}
				},
			} {
				cases = append(cases, refused{
					from + " uses " + what + " " + prefix, all, createIn(from, 0, "", use), cluster.ErrNotFound,
					"not found",
				})
			}
		}
	}
	testRefusals(t, cases)
}

func TestQuotaRefusals(t *testing.T) {
	web, second := createIn("acme", 101, "web"), createIn("acme", 102, "db")
	with := func(q cluster.Quota, more ...Command) []Command {
		return append([]Command{addProject("acme", q), web}, more...)
	}
	limits := func(change func(*cluster.Limits)) SetContainer {
		l := web.Container.Limits
		l.CPUUnits = 1024
		change(&l)
		return SetContainer{ID: 101, Values: cluster.ValuesOf(l)}
	}
	volume := func(size int64) AddVolume {
		return AddVolume{cluster.Volume{Name: "data", Project: "acme", Source: "data.1", Size: size}}
	}
	one, disk, trash := cluster.Quota{Containers: 1}, cluster.Quota{Disk: 15 * gib}, TrashContainer{ID: 101, At: at(4)}
	clone := taskOn(101, cluster.OpClone, cluster.Task{})
	clone.Clone.Limits = web.Container.Limits
	snapshot := taskOn(101, cluster.OpSnapshot, cluster.Task{Snapshot: "a", Bytes: 3 * gib})
	testRefusals(t, []refused{
		{
			"containers", with(one), second, cluster.ErrQuota,
			"the container quota of project acme is 1: 1 in use, 1 more requested",
		},
		{
			"cpu", with(cluster.Quota{MilliCPU: 1500}), second, cluster.ErrQuota,
			"CPU quota of project acme is 1.5: 1 in use, 1 more",
		},
		{
			"memory", with(cluster.Quota{RAM: gib}), second, cluster.ErrQuota,
			"memory quota of project acme is 1G: 1G in use, 1G more",
		},
		{
			"swap", with(cluster.Quota{RAM: gib}), limits(func(l *cluster.Limits) { l.Swap = math.MaxInt64 }),
			cluster.ErrQuota, "memory quota",
		},
		{"disk", with(disk), second, cluster.ErrQuota, "disk quota"},
		{
			"raised limit", with(disk), limits(func(l *cluster.Limits) { l.Disk = 16 * gib }), cluster.ErrQuota,
			"10G in use, 6G more",
		},
		{
			"no cpu limit", with(cluster.Quota{MilliCPU: 4000}), limits(func(l *cluster.Limits) { l.MilliCPU = 0 }),
			cluster.ErrQuota, "--cpus",
		},
		{"no disk limit", with(disk), limits(func(l *cluster.Limits) { l.Disk = 0 }), cluster.ErrQuota, "--disk"},
		{
			"address", with(cluster.Quota{Addresses: 1}),
			SetContainer{ID: 101, IPAdd: []string{"auto"}},
			cluster.ErrQuota, "address quota",
		},
		{
			"NIC", with(cluster.Quota{Addresses: 1}),
			SetContainer{ID: 101, NICAdd: []cluster.NIC{{Name: "eth1"}}},
			cluster.ErrQuota, "address quota",
		},
		{"clone", with(one), clone, cluster.ErrQuota, "container quota"},
		{"volume", with(disk), volume(6 * gib), cluster.ErrQuota, "disk quota"},
		{"huge volume", with(disk), volume(math.MaxInt64), cluster.ErrQuota, "disk quota"},
		{"volume without a size", with(disk), volume(0), cluster.ErrQuota, "--size"},
		{
			"resize", with(disk, volume(gib)),
			ResizeVolume{"acme/data", 6 * gib},
			cluster.ErrQuota,
			"11G in use, 5G more",
		},
		{
			"shrink", with(disk, volume(gib),
				SetContainer{ID: 101, MountAdd: []cluster.Mount{{Volume: "data", Path: "/data"}}}),
			ResizeVolume{"acme/data", mib},
			cluster.ErrQuota, "cannot shrink",
		},
		{
			"template", with(disk),
			PutTemplate{cluster.Template{Name: "own", Project: "acme", Digest: digest("b"), Size: 6 * gib}},
			cluster.ErrQuota, "disk quota",
		},
		{"snapshot", with(disk, volume(3*gib)), snapshot, cluster.ErrQuota, "13G in use, 3G more"},
		{"during a snapshot", with(disk, snapshot), volume(3 * gib), cluster.ErrQuota, "13G in use"},
		{
			"after a large snapshot", with(disk, snapshot, EndTask{Operation: "task", Bytes: 9 * gib}), volume(mib),
			cluster.ErrQuota, "19G in use",
		},
		{"disk in the trash", with(disk, trash), second, cluster.ErrQuota, "trash empty"},
		{"restore", with(one, trash, second), RestoreContainer{ID: 101}, cluster.ErrQuota, "container quota"},
		{
			"adoption", with(one), AdoptOrphan{Orphan: cluster.Orphan{
				ID: "o", Name: "db", Host: "h1", Record: cluster.OwnerRecord{Settings: &second.Container},
			}}, cluster.ErrQuota, "container quota",
		},
	})

	s := must(t, must(t, NewState(), threeHosts()...), with(cluster.Quota{}, second,
		SetQuota{Project: "acme", Change: cluster.QuotaChange{Containers: new(int64(1)), RAM: new(mib)}})...)
	rollback := limits(func(*cluster.Limits) {})
	rollback.Rollback = true
	must(t, s, limits(func(l *cluster.Limits) { l.RAM, l.Disk = gib/2, 20*gib }), rollback,
		SetDesired{ID: 101, Desired: cluster.WantRunning}, trash)
}

// A part of a batch that exceeds a quota fails alone. Waiting containers count, however large their limits are.
func TestQuotaInBatch(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), addProject("acme", cluster.Quota{Containers: 3}),
		addProject("beta", cluster.Quota{RAM: gib}))
	huge := createIn("beta", 0, "", func(c *cluster.Container) { c.Limits.RAM = 1 << 62 }).Container
	s, created := apply[[]Created](t, s, CreateContainers{
		Specs: []cluster.Container{createIn("acme", 0, "").Container, huge},
		Items: append(slices.Repeat([]NewContainer{{Waits: true}}, 5),
			slices.Repeat([]NewContainer{{Spec: 1, Waits: true}}, 4)...),
		Parts: []int{2, 2, 1, 4},
	})
	for i, c := range created {
		if refused := i == 2 || i == 3 || i > 4; refused != errors.Is(c.Err, cluster.ErrQuota) {
			t.Errorf("container %d of the batch: %v", i, c.Err)
		}
	}
	if s.Count() != 3 {
		t.Errorf("%d containers were created, want 3", s.Count())
	}
	checkInvariants(t, s)
}

// A project's template or network hides that of the default project, but existing containers keep theirs.
func TestOwnTemplateAndNetworkWin(t *testing.T) {
	inner := func(c *cluster.Container) { c.Network = "inner" }
	s := must(t, must(t, NewState(), threeHosts()...), addProject("acme", cluster.Quota{}),
		overlayIn("", "inner", "10.8.0"), granting("inner"), createIn("acme", 101, "old", inner),
		overlayIn("acme", "inner", "10.9.0"),
		PutTemplate{cluster.Template{Name: "deb", Project: "acme", Digest: digest("b")}},
		createIn("acme", 102, "new", inner))
	clone := taskOn(101, cluster.OpClone, cluster.Task{})
	clone.Clone = cluster.Container{
		ID: 103, Spec: cluster.Spec{Limits: cluster.Limits{RAM: gib}, Network: s.Container(101).Network},
	}
	s = must(t, s, clone)
	for id, want := range map[int][2]string{
		101: {"inner", digest("a")}, 102: {"acme/inner", digest("b")}, 103: {"inner", digest("a")},
	} {
		if c := s.Container(id); c.Project != "acme" || [2]string{c.Network, c.Digest} != want {
			t.Errorf("container %s has network %s and template %s, want %v", c.Key(), c.Network, c.Digest, want)
		}
	}
}

// A project that imports the archive of another one cannot choose the init of the other's containers.
func TestSameArchiveInTwoProjects(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), addProject("acme", cluster.Quota{}), createIn("", 101, "web"),
		PutTemplate{cluster.Template{Name: "aaa", Project: "acme", Digest: digest("a"), Init: []string{"/bin/other"}}})
	if _, _, err := s.Apply(DropTemplate{Name: "deb"}); !errors.Is(err, cluster.ErrConflict) {
		t.Errorf("deleting a template in use: %v", err)
	}
	s = must(t, s, PutTemplate{cluster.Template{Name: "deb", Digest: digest("c")}})
	if got := s.TemplateOf(s.Container(101), digest("a")); got == nil || got.Init[0] != "/sbin/init" {
		t.Errorf("the container has the template %+v", got)
	}
	s = must(t, s, DropTemplate{Name: "acme/aaa"}, SetDesired{ID: 101, Desired: cluster.WantDestroyed},
		RemoveContainer{101, "h1", 1})
	if got := s.TemplateByDigest(digest("a")); got != nil {
		t.Errorf("the unused template %+v was kept", got)
	}
}

func TestGroupsAndVolumesPerProject(t *testing.T) {
	alike := func(c *cluster.Container) {
		c.Rules, c.Mounts = cluster.Rules{Group: "db", MaxPerHost: 1}, []cluster.Mount{{Volume: "data", Path: "/data"}}
	}
	s := must(t, must(t, NewState(), threeHosts()...), addProject("acme", cluster.Quota{}),
		AddVolume{cluster.Volume{Name: "data", Source: "data.1"}},
		AddVolume{cluster.Volume{Name: "data", Project: "acme", Source: "data.2"}},
		createIn("", 101, "db", alike), createIn("acme", 102, "db", alike))
	if got := s.Container(102).Mounts[0].Source; got != "data.2" {
		t.Errorf("the container mounts %s", got)
	}
	checkInvariants(t, s)
}

func TestAdoptionKeepsTheProject(t *testing.T) {
	empty := must(t, NewState(), threeHosts()...)
	s := must(t, empty, addProject("acme", cluster.Quota{}),
		PutTemplate{cluster.Template{Name: "deb", Project: "acme", Digest: digest("b")}},
		AddVolume{cluster.Volume{Name: "data", Project: "acme", Source: "data.1"}},
		createIn("acme", 101, "web",
			func(c *cluster.Container) { c.Mounts = []cluster.Mount{{Volume: "data", Path: "/data"}} }))
	adopt := AdoptOrphan{
		Orphan:  cluster.Orphan{ID: "o", Name: "web", Host: "h1", Record: s.ContainerRecord(s.Container(101))},
		Volumes: []cluster.Orphan{{ID: "v", Name: "data", Host: "h1", Record: s.VolumeRecord(s.Volume("acme/data"))}},
		Present: []string{digest("b")},
	}
	if _, _, err := empty.Apply(adopt); !errors.Is(err, cluster.ErrNotFound) {
		t.Errorf("without the project: %v", err)
	}
	s = must(t, empty, addProject("acme", cluster.Quota{}), createIn("", 102, "web"),
		AddVolume{cluster.Volume{Name: "data", Source: "data.2"}}, adopt)
	if s.Find("acme/web") == nil || s.Volume("acme/data") == nil || s.Template("acme/deb") == nil {
		t.Errorf("something is not in the project: %s", dump(t, s))
	}
	checkInvariants(t, s)
}

// BenchmarkCreateWithQuota shows that a create costs the same however many containers the project has.
func BenchmarkCreateWithQuota(b *testing.B) {
	for name, n := range map[string]int{"100": 100, "10000": 10000} {
		b.Run(name, func(b *testing.B) {
			batch := CreateContainers{
				Specs: []cluster.Container{createIn("acme", 0, "").Container},
				Items: []NewContainer{{Waits: true, IP: "none"}},
			}
			s := must(b, must(b, NewState(), threeHosts()...),
				addProject("acme", cluster.Quota{Containers: 20000, Disk: cluster.MaxCharge - 1}))
			for range n {
				s = must(b, s, batch)
			}
			for b.Loop() {
				must(b, s, batch)
			}
		})
	}
}
