package main

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/vzcluster/vzcluster/runtime"
)

// nic is the network interface of a baseline container.
type nic struct {
	Port    string `json:"port"` // the host's end of the veth pair
	Bridge  string `json:"bridge"`
	MAC     string `json:"mac"`
	Address string `json:"address"` // CIDR notation
}

// bundlePaths holds the host paths that a baseline container's spec refers to.
type bundlePaths struct {
	root   string // the mounted root file system
	cgroup string // path in every hierarchy
	hook   string // script that attaches the NIC
	criu   string // CRIU configuration file; empty for the defaults
	uid    uint32 // the first host uid of the container
}

// adaptSpec turns the agent's OCI spec into the baseline's. It keeps the process, namespaces, capabilities, seccomp
// filter and ID mappings. It replaces the root and the cgroup, adds a hook for the NIC, and selects the mounts.
func adaptSpec(ours []byte, at bundlePaths, n nic, mounts mountStyle) ([]byte, error) {
	var s specs.Spec
	if err := json.Unmarshal(ours, &s); err != nil {
		return nil, fmt.Errorf("failed to parse the agent's OCI spec: %w", err)
	}
	if s.Root == nil || s.Linux == nil {
		return nil, fmt.Errorf("the agent's OCI spec has no root")
	}
	oldRoot := s.Root.Path
	oldCgroup := s.Linux.CgroupsPath
	for i, m := range s.Mounts {
		switch {
		case m.Destination == "/dev/pts":
			s.Mounts[i] = terminals()
		case m.Source == runtime.DevMountPoint(oldRoot):
			s.Mounts[i].Source = runtime.DevMountPoint(at.root)
		case m.Source == oldRoot || strings.HasPrefix(m.Source, oldRoot+"/"):
			s.Mounts[i].Source = filepath.Join(at.root, strings.TrimPrefix(m.Source, oldRoot))
		case strings.HasSuffix(m.Source, oldCgroup) && m.Type == "bind":
			s.Mounts[i].Source = strings.TrimSuffix(m.Source, oldCgroup) + at.cgroup
		}
	}
	for i, ns := range s.Linux.Namespaces {
		if ns.Type == specs.UserNamespace && ns.Path != "" { // the agent has created it; here runc does
			ids := []specs.LinuxIDMapping{{HostID: at.uid, Size: runtime.UIDs}}
			s.Linux.Namespaces[i].Path = ""
			s.Linux.UIDMappings = ids
			s.Linux.GIDMappings = ids
		}
	}
	s.Root.Path = at.root
	s.Linux.CgroupsPath = at.cgroup
	switch mounts {
	case systemdStyle:
		s.Mounts = systemdMounts()
	case plainStyle:
		s.Mounts = plainMounts()
	}
	env := []string{
		"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "PORT=" + n.Port, "BRIDGE=" + n.Bridge, "MAC=" + n.MAC,
		"ADDRESS=" + n.Address,
	}
	s.Hooks = &specs.Hooks{CreateRuntime: []specs.Hook{{Path: at.hook, Env: env}}}
	s.Annotations = nil
	if at.criu != "" {
		s.Annotations = map[string]string{"org.criu.config": at.criu}
	}
	return json.Marshal(s)
}

// mountStyle selects the mounts of a baseline container.
type mountStyle string

const (
	agentStyle   mountStyle = ""        // the agent's
	systemdStyle mountStyle = "systemd" // those of `runc spec`, plus the tmpfs that systemd needs
	plainStyle   mountStyle = "plain"   // only those of `runc spec`
)

// plainMounts returns the mounts of `runc spec` for a container with a user namespace.
func plainMounts() []specs.Mount {
	all := systemdMounts()
	return all[:len(all)-2]
}

// systemdMounts returns the mounts of `runc spec`, adapted to a user namespace, plus the tmpfs that systemd needs.
func systemdMounts() []specs.Mount {
	safe := []string{"nosuid", "noexec", "nodev"}
	with := func(more ...string) []string { return append(append([]string{}, safe...), more...) }
	return []specs.Mount{
		{Destination: "/proc", Type: "proc", Source: "proc"},
		{
			Destination: "/dev", Type: "tmpfs", Source: "tmpfs",
			Options: []string{"nosuid", "strictatime", "mode=755", "size=65536k"},
		},
		terminals(),
		{Destination: "/dev/shm", Type: "tmpfs", Source: "shm", Options: with("mode=1777", "size=65536k")},
		{Destination: "/dev/mqueue", Type: "mqueue", Source: "mqueue", Options: safe},
		{Destination: "/sys", Type: "sysfs", Source: "sysfs", Options: with("ro")},
		{Destination: "/sys/fs/cgroup", Type: "cgroup", Source: "cgroup", Options: with("rw")},
		{Destination: "/run", Type: "tmpfs", Source: "tmpfs", Options: []string{"nosuid", "nodev", "mode=755"}},
		{Destination: "/tmp", Type: "tmpfs", Source: "tmpfs", Options: []string{"nosuid", "nodev"}},
	}
}

// terminals returns runc's own mount of /dev/pts.
func terminals() specs.Mount {
	return specs.Mount{
		Destination: "/dev/pts", Type: "devpts", Source: "devpts",
		Options: []string{"nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"},
	}
}
