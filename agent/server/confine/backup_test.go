package confine

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestRestoreGivesNoMoreThanCreate(t *testing.T) {
	p := &policy{
		state: state.NewState, caller: rpc.Caller{
			User: "ann", Role: cluster.RoleAdmin, Project: "acme", Confined: true,
		},
	}
	type restore = state.BeginRestore
	volume := func(b *restore, c *cluster.Container, v cluster.Volume) {
		c.Mounts, b.Manifest.Volumes = []cluster.Mount{{Volume: "v", Source: "v.1", Path: "/mnt"}}, []cluster.Volume{v}
	}
	for want, change := range map[string]func(*restore, *cluster.Container){
		"": func(b *restore, c *cluster.Container) {
			volume(b, c, cluster.Volume{Name: "v", Source: "v.1", Size: 1 << 30})
		},
		"directory of a host": func(b *restore, c *cluster.Container) {
			volume(b, c, cluster.Volume{Name: "v", Source: "/srv"})
		},
		"without a size": func(b *restore, c *cluster.Container) {
			volume(b, c, cluster.Volume{Name: "v", Source: "v.1"})
		},
		"mount a directory": func(_ *restore, c *cluster.Container) {
			c.Mounts = []cluster.Mount{{Source: "/srv", Path: "/mnt"}}
		},
		"action scripts": func(_ *restore, c *cluster.Container) {
			c.Scripts = cluster.Scripts{"mount": {Text: "true"}}
		},
		"device":            func(_ *restore, c *cluster.Container) { c.Features = cluster.Features{"/dev/sda"} },
		"feature nesting":   func(_ *restore, c *cluster.Container) { c.Features = cluster.Features{"nesting"} },
		"placement rules":   func(_ *restore, c *cluster.Container) { c.Rules.Priority = 9 },
		"high availability": func(_ *restore, c *cluster.Container) { c.RPOMS = 1000 },
		"CPU mask":          func(_ *restore, c *cluster.Container) { c.Limits.CPUMask = "0" },
		"process limit":     func(_ *restore, c *cluster.Container) { c.Limits.PIDs = 1 << 22 },
		"publish port":      func(_ *restore, c *cluster.Container) { c.Ports = []cluster.PublishedPort{{Host: 443}} },
		"choose a host":     func(b *restore, _ *cluster.Container) { b.Options.Host = "host1" },
	} {
		c := &cluster.Container{Spec: cluster.Spec{Name: "web", Limits: setting.Defaults().Limits}, Project: "acme"}
		b := &restore{
			Operation: cluster.Operation{Backup: &cluster.BackupJob{}},
			Manifest:  cluster.Manifest{Container: c, Template: &cluster.Template{}},
		}
		change(b, c)
		if err := p.CheckRequest(b); (err == nil) != (want == "") ||
			err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestReplacedContainerDoesNotDoubleGrants(t *testing.T) {
	s, digest := state.NewState(), "sha256:"+strings.Repeat("a", 64)
	create := func(name string, features ...string) state.Command {
		return state.CreateContainer{Container: cluster.Container{
			Spec:   cluster.Spec{Name: name, Template: "tiny", Limits: setting.Defaults().Limits, Features: features},
			Status: cluster.Status{Host: "host1", Digest: digest},
		}}
	}
	for _, c := range []state.Command{
		state.InitCluster{
			Settings: cluster.Settings{
				ID: "c", Pool: "10.77.0.0/16", PoolFirst: "10.77.1.1", PoolLast: "10.77.1.9", CACert: []byte("c"),
				CAKey: []byte("k"), GossipKey: make([]byte, 32),
			},
			Host: cluster.Host{
				Name: "host1", Address: "192.0.2.1:7443", Gossip: "192.0.2.1:7946", Key: "1", State: cluster.HostActive,
				Capacity: cluster.Resources{MilliCPU: 64000, RAM: 1 << 40, Disk: 1 << 40},
			},
		},
		state.PutTemplate{
			Template: cluster.Template{Name: "tiny", Digest: digest, Init: []string{"/init"}, Hosts: []string{"host1"}},
		},
		create("plain"), create("granted", "nesting"),
	} {
		var err error
		if s, _, err = s.Apply(c); err != nil {
			t.Fatal(err)
		}
	}
	p := &policy{
		state:  func() *state.State { return s },
		caller: rpc.Caller{User: "ann", Role: cluster.RoleAdmin, Project: "default", Confined: true},
	}
	for restore, allowed := range map[state.RestoreContainer]bool{
		{ID: 101, Replaced: true}: true, {ID: 102}: true, {ID: 102, Replaced: true}: false,
	} {
		if err := p.CheckRequest(&restore); (err == nil) != allowed {
			t.Errorf("%+v: %v", restore, err)
		}
	}

	// While a container is disabled, only the others can be restored, and only from their own backups in a target.
	s, _, _ = s.Apply(state.SetContainer{ID: 102, Values: cluster.Values{"disabled": true}})
	for _, c := range []struct {
		of           int
		target, name string
		allowed      bool
	}{{101, "nas", "", true}, {101, "", "", false}, {101, "nas", "copy", false}, {102, "nas", "plain", false}} {
		err := p.CheckRequest(&state.BeginRestore{
			Operation: cluster.Operation{Backup: &cluster.BackupJob{Target: c.target}},
			Manifest:  cluster.Manifest{Container: s.Container(c.of), Template: &cluster.Template{}},
			Options:   cluster.RestoreOptions{Name: c.name, Replace: true},
		})
		if c.allowed != (err == nil) || err != nil && !strings.Contains(err.Error(), "is disabled") {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
