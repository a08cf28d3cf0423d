package confine

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestRestoreGivesNoMoreThanCreate(t *testing.T) {
	p := &policy{state: cluster.NewState, caller: rpc.Caller{User: "ann", Role: cluster.RoleAdmin, Project: "acme", Confined: true}}
	type restore = cluster.BeginRestore
	volume := func(b *restore, c *cluster.Container, v cluster.Volume) {
		c.Mounts, b.Manifest.Volumes = []cluster.Mount{{Volume: "v", Source: "v.1", Path: "/mnt"}}, []cluster.Volume{v}
	}
	for want, change := range map[string]func(*restore, *cluster.Container){
		"": func(b *restore, c *cluster.Container) {
			volume(b, c, cluster.Volume{Name: "v", Source: "v.1", Size: 1 << 30})
		},
		"directory of a host": func(b *restore, c *cluster.Container) { volume(b, c, cluster.Volume{Name: "v", Source: "/srv"}) },
		"without a size":      func(b *restore, c *cluster.Container) { volume(b, c, cluster.Volume{Name: "v", Source: "v.1"}) },
		"mount a directory":   func(_ *restore, c *cluster.Container) { c.Mounts = []cluster.Mount{{Source: "/srv", Path: "/mnt"}} },
		"action scripts":      func(_ *restore, c *cluster.Container) { c.Scripts = cluster.Scripts{"mount": {Text: "true"}} },
		"device":              func(_ *restore, c *cluster.Container) { c.Features = cluster.Features{"/dev/sda"} },
		"feature nesting":     func(_ *restore, c *cluster.Container) { c.Features = cluster.Features{"nesting"} },
		"placement rules":     func(_ *restore, c *cluster.Container) { c.Rules.Priority = 9 },
		"high availability":   func(_ *restore, c *cluster.Container) { c.HA.RPOMS = 1000 },
		"CPU mask":            func(_ *restore, c *cluster.Container) { c.Limits.CPUMask = "0" },
		"process limit":       func(_ *restore, c *cluster.Container) { c.Limits.PIDs = 1 << 22 },
		"publish port":        func(_ *restore, c *cluster.Container) { c.Ports = []cluster.PublishedPort{{Host: 443}} },
		"choose a host":       func(b *restore, _ *cluster.Container) { b.Options.Host = "host1" },
	} {
		c := &cluster.Container{Name: "web", Project: "acme", Limits: api.DefaultLimits()}
		b := &restore{Operation: cluster.Operation{Backup: &cluster.BackupJob{}}, Manifest: cluster.Manifest{Container: c, Template: &cluster.Template{}}}
		change(b, c)
		if err := p.CheckRequest(b); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
