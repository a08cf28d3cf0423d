package clitest

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func WriteFile(t *testing.T, name, content string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, []byte(content), 0o640); err != nil {
		t.Fatal(err)
	}
}

func Web() api.Container {
	return api.Container{
		ID: 101, Spec: cluster.Spec{
			Name: "web", Template: "debian-12",
			Limits:   cluster.Limits{RAM: 512 << 20, MilliCPU: 1500, CPUUnits: 1024, Disk: 2 << 30},
			Hostname: "web", MAC: "02:76:7a:00:00:65", Addresses: []string{"10.77.0.5/16"},
			Labels: map[string]string{"tier": "front"},
		}, Status: cluster.Status{
			Host: "host2", Generation: 3, Desired: cluster.WantRunning, State: cluster.Running, Digest: "sha256:abc",
			UIDBase: 1 << 20, Created: At(0), Placement: "host2 has the most room",
		},
	}
}

func DB() api.Container {
	return api.Container{
		ID: 102, Spec: cluster.Spec{Name: "db", Template: "busybox", Limits: cluster.Limits{RAM: 2 << 30}},
		Status: cluster.Status{Host: "host1", Generation: 1, State: cluster.Stopped},
	}
}

func Hosts() []api.Host {
	capacity := cluster.Resources{MilliCPU: 4000, RAM: 8 << 30, Disk: 100 << 30}
	return []api.Host{
		{
			Name: "host1", Address: "10.0.0.1:7443", Gossip: "10.0.0.1:7946", State: cluster.HostActive, Voter: true,
			Capacity: capacity,
			Leader:   true, Alive: true, Reserved: cluster.Resources{RAM: 2 << 30}, OfferedCPU: 4000, Containers: 1,
			OfferedRAM: capacity.RAM, OfferedDisk: capacity.Disk, CPUClass: "amd-x86-64-v3-5f0c2a",
			UsedCPU: 254, UsedRAM: 1 << 30, UsableRAM: capacity.RAM, UsedDisk: 5 << 30, UsableDisk: capacity.Disk,
		},
		{
			Name: "host2", Address: "10.0.0.2:7443", State: cluster.HostCordoned, Voter: true, Capacity: capacity,
			Reserved: cluster.Resources{MilliCPU: 1500, RAM: 512 << 20, Disk: 2 << 30}, OfferedCPU: 8000, Containers: 1,
			OfferedRAM: capacity.RAM, OfferedDisk: capacity.Disk, CPUClass: "amd-x86-64-v4-933548",
		},
	}
}

func At(seconds int) time.Time {
	return time.Date(2026, 3, 1, 12, 0, seconds, 0, time.UTC)
}

func MigrationResult() *cluster.MoveResult {
	return &cluster.MoveResult{
		From: "host2", To: "host1", Mode: "live", DowntimeMS: 143.25, TotalMS: 2100, Bytes: 3 << 20,
		Phases: []cluster.Phase{{Name: "preflight", MS: 12}, {Name: "dump", MS: 80.5}},
	}
}

func Plan(status cluster.OperationStatus, steps ...string) api.Operation {
	op := api.Operation{Operation: cluster.Operation{
		ID: "op9", Kind: cluster.OpDrain, Plan: cluster.Plan{Host: "host2"}, Status: status, Started: At(0),
	}}
	for i, s := range steps {
		m := cluster.Move{
			Container: 101 + i, Name: []string{"web", "db"}[i], From: "host2", To: "host1", Why: "room", Status: s,
		}
		if s == "done" {
			m.Operation = "mig"
		}
		op.Steps = append(op.Steps, m)
	}
	return op
}
