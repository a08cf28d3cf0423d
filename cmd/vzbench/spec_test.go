package main

import (
	"encoding/json"
	"testing"

	"github.com/google/go-cmp/cmp"
	specs "github.com/opencontainers/runtime-spec/specs-go"
)

// agentSpec returns a minimal version of the agent's OCI spec.
func agentSpec(t *testing.T) []byte {
	t.Helper()
	b, err := json.Marshal(specs.Spec{
		Version: specs.Version, Hostname: "web", Root: &specs.Root{Path: "/data/101/root"},
		Process: &specs.Process{Args: []string{"/sbin/init"}},
		Mounts: []specs.Mount{
			{Destination: "/proc", Type: "proc", Source: "proc"},
			{Destination: "/run", Type: "bind", Source: "/data/101/root/run"},
			{Destination: "/other", Type: "bind", Source: "/data/101/root2"},
			{Destination: "/sys/fs/cgroup/systemd", Type: "bind", Source: "/sys/fs/cgroup/systemd/vz/101"},
		},
		Linux: &specs.Linux{
			CgroupsPath: "/vz/101", Seccomp: &specs.LinuxSeccomp{DefaultAction: specs.ActErrno},
			UIDMappings: []specs.LinuxIDMapping{{HostID: 1 << 20, Size: 65536}},
			Namespaces:  []specs.LinuxNamespace{{Type: specs.UserNamespace}, {Type: specs.NetworkNamespace}},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func adapted(t *testing.T, mounts mountStyle) (ours, baseline specs.Spec) {
	t.Helper()
	raw := agentSpec(t)
	b, err := adaptSpec(raw,
		bundlePaths{root: "/baseline/root", cgroup: "/bench/1", hook: "/baseline/hook.sh", criu: "/baseline/criu.conf"},
		nic{Port: "p0", Bridge: "br0", MAC: "02:00:00:00:00:01", Address: "10.0.0.2/16"}, mounts)
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(raw, &ours); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(b, &baseline); err != nil {
		t.Fatal(err)
	}
	return ours, baseline
}

func TestAdaptKeepsPerformanceSettings(t *testing.T) {
	ours, baseline := adapted(t, agentStyle)
	if d := cmp.Diff(ours.Process, baseline.Process); d != "" {
		t.Error(d)
	}
	for what, pair := range map[string][2]any{
		"seccomp":    {ours.Linux.Seccomp, baseline.Linux.Seccomp},
		"ids":        {ours.Linux.UIDMappings, baseline.Linux.UIDMappings},
		"namespaces": {ours.Linux.Namespaces, baseline.Linux.Namespaces},
	} {
		if d := cmp.Diff(pair[0], pair[1]); d != "" {
			t.Errorf("%s: %s", what, d)
		}
	}
}

func TestAdaptReplacesRootAndCgroup(t *testing.T) {
	_, baseline := adapted(t, agentStyle)
	if baseline.Root.Path != "/baseline/root" || baseline.Linux.CgroupsPath != "/bench/1" {
		t.Errorf("root %s, cgroup %s", baseline.Root.Path, baseline.Linux.CgroupsPath)
	}
	var sources []string
	for _, m := range baseline.Mounts {
		sources = append(sources, m.Source)
	}
	want := []string{"proc", "/baseline/root/run", "/data/101/root2", "/sys/fs/cgroup/systemd/bench/1"}
	if d := cmp.Diff(want, sources); d != "" {
		t.Error(d)
	}
	h := baseline.Hooks.CreateRuntime
	if len(h) != 1 || h[0].Path != "/baseline/hook.sh" || h[0].Env[1] != "PORT=p0" {
		t.Errorf("hooks: %+v", h)
	}
	if baseline.Annotations["org.criu.config"] != "/baseline/criu.conf" {
		t.Errorf("annotations: %v", baseline.Annotations)
	}
}

func TestAdaptSystemdMounts(t *testing.T) {
	_, baseline := adapted(t, systemdStyle)
	tmpfs := 0
	for _, m := range baseline.Mounts {
		if m.Type == "bind" {
			t.Errorf("%s is one of our binds", m.Destination)
		}
		if m.Type == "tmpfs" {
			tmpfs++
		}
	}
	if tmpfs != 4 || baseline.Linux.Seccomp == nil {
		t.Errorf("%d tmpfs, seccomp %v", tmpfs, baseline.Linux.Seccomp)
	}
}

func TestAdaptRefuses(t *testing.T) {
	for _, raw := range []string{"", "{}", `{"root":{"path":"/x"}}`} {
		if _, err := adaptSpec([]byte(raw), bundlePaths{}, nic{}, agentStyle); err == nil {
			t.Errorf("%q was taken for a specification", raw)
		}
	}
}
